import { cancelDecommission, decommission, endMaintenance, evacuate, maintenance } from "../actions";
import { cluster, directories, pageSize, paged } from "../api";
import { Badge, Card, Facts, Live, Notices, PartitionLink, Title } from "../components";
import { ActionButton } from "../dialog";
import { Figure, copyRate, exact, leftToCopy, size, timeLeft, unknown } from "../figures";
import { ago, bytes, none, prose, time } from "../format";
import { EvacuationState, type GetClusterStatusResponse, type Member } from "../gen/naradplane/v1/cluster_service_pb";
import { EventKind } from "../gen/naradplane/v1/event_pb";
import { NodeBadges, reportedBy } from "../health";
import { Pager, Table } from "../lists";
import { usePoll } from "../poll";
import { numberParam } from "../route";
import { EventTable } from "./events";
import { InFlight } from "./moves";
import { Status } from "./status";
import { Partitions } from "./partitions";

export function NodeDetail({ id, status }: { id: string; status?: GetClusterStatusResponse }) {
  const poll = usePoll(async () => {
    // Of the IDs with this prefix, the ID itself sorts first.
    const { members } = await cluster.listMembers({ prefix: id, limit: 1 });
    const { events } = await cluster.listEvents({ node: id, limit: 10 });
    return { member: members.find((m) => m.node?.nodeId === id), events };
  });
  const node = poll.data?.member?.node;
  return (
    <>
      <Title text={id} badge={poll.data?.member && !poll.error && <NodeBadges of={poll.data.member} />}>
        {node && (
          <>
            <ActionButton action={node.maintenance ? endMaintenance(id, node.evacuating) : maintenance(id)} />
            {!node.draining && <ActionButton action={evacuate(id)} />}
            <ActionButton action={node.draining && !node.evacuating ? cancelDecommission(id) : decommission(id)} />
          </>
        )}
      </Title>
      <Live poll={poll}>
        {({ member, events }) => (
          <>
            <Status of={status} concerning={(f) => f.node === id} />
            {member ? (
              <>
                {node?.draining && member.evacuation !== EvacuationState.SAFE_TO_STOP && <Drain member={member} />}
                <Evacuation member={member} />
                <Summary member={member} />
                <Partitions nodeId={id} />
                <Quarantine id={id} />
              </>
            ) : events.at(-1)?.kind === EventKind.NODE_REMOVED ? (
              <Notices tone="ok" texts={[`Decommission complete: ${id} has left the cluster.`]} />
            ) : events.at(-1)?.kind === EventKind.NODE_FORGOTTEN ? (
              <Notices tone="bad" texts={[`${id} was forgotten, with any data that it still held.`]} />
            ) : (
              <Notices texts={[`${id} is not a member of the cluster.`]} />
            )}
            <Card title="Recent events">
              <EventTable events={events.toReversed()} />
            </Card>
          </>
        )}
      </Live>
    </>
  );
}

function Summary({ member: m }: { member: Member }) {
  const labels = Object.entries({ ...m.node?.agentLabels, ...m.node?.labels }).map(([key, value]) => `${key}=${value}`);
  const free = (name: string, bytesFree: bigint, total: bigint) => {
    const outOfTotal = (n: number | bigint) => `${bytes(n)} of ${bytes(total)}`;
    return <Figure name={name} of={total ? reportedBy(m, exact(bytesFree, outOfTotal)) : unknown} />;
  };
  return (
    <Card title="Node">
      <Notices tone="idle" texts={[m.node?.maintenanceReason && `Maintenance: ${m.node.maintenanceReason}`]} />
      <Facts
        of={{
          Address: m.node?.address,
          Zone: m.node?.zone,
          Labels: labels.sort().join(", "),
          Stores: ["log", ...(m.node?.stores.map((s) => s.name) ?? [])].join(", "),
          Data: <Figure name="data" of={size(m.bytes, m.partitionHealth)} />,
          "Free disk space": free("free", m.diskFreeBytes, m.diskTotalBytes),
          ...Object.fromEntries(
            m.disks.slice(1).map((d) => [`Free on ${d.path}`, free(`free:${d.path}`, d.freeBytes, d.totalBytes)]),
          ),
          "Queued records": <Figure name="queued" of={reportedBy(m, exact(m.ingressRecords))} />,
          "Last heartbeat": m.heartbeatAge ? ago(m.heartbeatAge) : "None to this leader",
        }}
      />
    </Card>
  );
}

function Evacuation({ member: m }: { member: Member }) {
  const away = `${m.away} ${m.away === 1 ? "partition" : "partitions"}`;
  if (m.evacuation === EvacuationState.SAFE_TO_STOP)
    return <Notices tone="ok" texts={[`Safe to stop. ${away} will return when the maintenance ends.`]} />;
  if (m.evacuation !== EvacuationState.RETURNING) return null;
  return (
    <>
      <Notices tone="idle" texts={[`${away} left to return.`]} />
      <Notices texts={m.blockers} />
    </>
  );
}

function Drain({ member: m }: { member: Member }) {
  const poll = usePoll(() => paged({ blocked: 0 }, (o) => cluster.listMoves({}, o)));
  const moves = poll.data?.moves.filter((move) => move.assignment?.owner === m.node?.nodeId) ?? [];
  const blocked = m.drainBlockers.some((b) => b.act);
  return (
    <Card title={m.node?.evacuating ? "Evacuation: not safe to stop yet" : "Drain"} note={m.node?.drainReason}>
      <Facts
        of={{
          "Partitions left": <Figure name="partitions-left" of={exact(m.owned)} />,
          "Left to copy": <Figure name="left" of={leftToCopy(m.drain, false)} />,
          "Copy rate": <Figure name="copy-rate" of={copyRate(m.drain)} />,
          "Time left": <Figure name="time-left" of={blocked ? unknown : timeLeft(m.drain, false)} />,
        }}
      />
      {moves.length > 0 && <InFlight moves={moves} />}
      <Table
        rows={m.drainBlockers}
        empty="No blockers remain."
        wide={["Cannot leave because"]}
        columns={{
          State: (b) =>
            b.reason === "cutover" ? (
              <Badge tone="ok">Ready to cut over</Badge>
            ) : (
              <Badge tone={b.act ? "bad" : "busy"}>{b.act ? "Needs action" : "In progress"}</Badge>
            ),
          Partition: (b) => (b.partition ? <PartitionLink of={b.partition} /> : none),
          "Cannot leave because": (b) => prose(b.text),
        }}
      />
      {m.drainBlockers.length >= pageSize && <p class="muted">Only the first {pageSize} blockers are listed.</p>}
    </Card>
  );
}

function Quarantine({ id }: { id: string }) {
  const copies = numberParam("copies");
  const poll = usePoll(() => paged({ copies }, (o) => directories.listCopies({ nodeId: id }, o)), [copies], {
    intervalMs: 3000,
  });
  return (
    <Card title="Kept copies">
      <Live poll={poll}>
        {(list) => (
          <>
            <Table
              rows={list.copies}
              wide={["Reason"]}
              empty={list.unheard.length > 0 ? "Unknown: the node is unreachable." : "No kept copies."}
              columns={{
                Partition: (c) => <PartitionLink of={c.partition} />,
                Size: (c) => bytes(c.bytes),
                "Last changed": (c) => <span class="nowrap">{time(c.since)}</span>,
                Kind: (c) => c.kind || none,
                Reason: (c) => [c.reason, c.advice].filter(Boolean).join("; "),
                Deletion: (c) => (c.kept ? "Manual" : "Automatic"),
              }}
            />
            <Pager name="copies" total={list.total("copies")} />
          </>
        )}
      </Live>
    </Card>
  );
}
