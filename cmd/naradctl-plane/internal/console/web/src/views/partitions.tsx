import { cancelMove, cutOver, move, pin, retry } from "../actions";
import { cluster, inventory, pageSize } from "../api";
import { Badge, Card, Command, Facts, Live, NodeLink, Notices, PartitionLink, Title } from "../components";
import { ActionButton } from "../dialog";
import { Figure, exact, size, staleIf } from "../figures";
import { compareNames, count, none, partitionName, plural, prose, time } from "../format";
import {
  type GetClusterStatusResponse,
  type Member,
  MemberState,
  type StatusFinding,
} from "../gen/naradplane/v1/cluster_service_pb";
import { PartitionOrder, type PartitionSummary } from "../gen/naradplane/v1/inventory_service_pb";
import { type Assignment, type HealthCounts, PartitionState } from "../gen/naradplane/v1/types_pb";
import { DiskUse, PartitionStatus, diskUse, statesOf } from "../health";
import { Filters, Pager, Table, chosenState, isFiltered, olderLeader, sorting, thresholds } from "../lists";
import { usePoll } from "../poll";
import { numberParam } from "../route";
import { KeptCopies, ServiceDetails } from "./service";
import { Status } from "./status";
import { MovesOf } from "./moves";

const list = {
  name: "partitions",
  orders: {
    Partition: PartitionOrder.NAME,
    State: PartitionOrder.STATE,
    Owner: PartitionOrder.OWNER,
    Size: PartitionOrder.SIZE,
    "Owner's disk use": PartitionOrder.DISK_USE,
  },
};

const states: Record<string, { state?: PartitionState; moving?: boolean }> = {
  Unavailable: { state: PartitionState.UNAVAILABLE },
  Unknown: { state: PartitionState.UNKNOWN },
  Degraded: { state: PartitionState.DEGRADED },
  Available: { state: PartitionState.AVAILABLE },
  Moving: { moving: true },
};

function placement(a?: Assignment) {
  if (!a?.target && !a?.pinned && !a?.failure) return none;
  return (
    <span class="inline">
      {a.target && (
        <a href={`#/moves/${a.moveId}`}>
          <Badge tone="busy">Moving to {a.target}</Badge>
        </a>
      )}
      {a.pinned && <Badge tone="idle">Pinned</Badge>}
      {a.failure && <Badge tone="bad">Move failed</Badge>}
    </span>
  );
}

const ownersDisk = ({ diskUsedPercent, health }: PartitionSummary) => (
  <DiskUse of={staleIf(health?.sizeStale, diskUse(diskUsedPercent))} />
);

/** Sums up the problems on all pages. */
function Problems({ of }: { of?: HealthCounts }) {
  return (
    <>
      {of?.unavailable ? <Badge tone="bad">{count(of.unavailable)} unavailable</Badge> : null}
      {of?.unknown ? <Badge tone="vague">{count(of.unknown)} unknown</Badge> : null}
      {of?.degraded ? <Badge tone="warn">{count(of.degraded)} degraded</Badge> : null}
    </>
  );
}

export function Partitions({ topic, nodeId }: { topic?: string; nodeId?: string }) {
  const { order, descending } = sorting(list.orders);
  const { state, moving } = chosenState(states) ?? {};
  const filters = { topic, nodeId, state, moving, ...thresholds() };
  const request = { ...filters, order, descending, offset: numberParam(list.name), limit: pageSize };
  const poll = usePoll(() => inventory.listPartitions(request), Object.values(request));
  const note = poll.data && !poll.error && (
    <span class="inline">
      <Problems of={poll.data.partitionHealth} />
      <span>
        <Figure name="matching" of={exact(poll.data.total)} /> {isFiltered() && "matching "}
        {poll.data.total === 1 ? "partition" : "partitions"}
      </span>
    </span>
  );
  const caveats = (counts?: HealthCounts) => {
    if (!counts) return [olderLeader];
    const omitted = (n: number, what: string) =>
      n > 0 ? `This filter leaves out ${plural(n, "partition")} whose ${what} is unknown.` : "";
    return [
      state && state !== PartitionState.UNKNOWN ? omitted(counts.unknown, "state") : "",
      request.minBytes ? omitted(counts.sizeUnknown, "size") : "",
    ];
  };
  return (
    <Card title="Partitions" untitled={!topic && !nodeId} note={note}>
      <Filters list={list} states={Object.keys(states)} />
      <Live poll={poll}>
        {({ partitions, total, partitionHealth }) => (
          <>
            <Notices texts={caveats(partitionHealth)} />
            <Table
              rows={partitions}
              id={(p) => partitionName(p.assignment?.partition)}
              list={list}
              empty={isFiltered() || total > 0 ? "No matching partitions." : "No partitions."}
              columns={{
                Partition: (p) => <PartitionLink of={p.assignment?.partition} />,
                State: (p) => <PartitionStatus of={p.health} />,
                Owner: (p) => <NodeLink id={p.assignment?.owner} />,
                Size: (p) => <Figure name="size" of={size(p.bytes, p.health)} />,
                "Owner's disk use": ownersDisk,
                Placement: (p) => placement(p.assignment),
                "Last moved": (p) => time(p.assignment?.movedAt),
              }}
            />
            <Pager name={list.name} total={total} />
          </>
        )}
      </Live>
    </Card>
  );
}

export function AllPartitions() {
  return (
    <>
      <Title text="Partitions" />
      <Partitions />
    </>
  );
}

const refusing = [MemberState.DEAD, MemberState.DRAINING, MemberState.MAINTENANCE];
const mayReceive = (m: Member) => !statesOf(m).some((state) => refusing.includes(state));

export function PartitionDetail({
  topic,
  index,
  status,
}: {
  topic: string;
  index: number;
  status?: GetClusterStatusResponse;
}) {
  const poll = usePoll(() => inventory.listPartitions({ topic, offset: index, limit: 1 }));
  const members = usePoll(() => cluster.listMembers({}), [], { intervalMs: 3000 }).data?.members;
  const partition = poll.data?.partitions[0];
  const a = partition?.assignment;
  // An explanation runs the planner, so it is refreshed slowly unless the assignment changes.
  const why = usePoll(() => cluster.explainPartition({ topic, index }), [a?.epoch, a?.pinned], { intervalMs: 5000 });
  const concernsIt = (f: StatusFinding) =>
    f.partition
      ? f.partition === `${topic}/${index}`
      : f.node === a?.owner && f.cause !== "" && f.cause === partition?.health?.cause;
  const others = (members ?? [])
    .filter((m) => mayReceive(m) && m.node?.nodeId !== a?.owner)
    .map((m) => m.node?.nodeId ?? "")
    .sort(compareNames);
  return (
    <>
      <Title text={`${topic}/${index}`}>
        {a?.cutoverHeld && <ActionButton action={cutOver(topic, index, a.moveId)} />}
        {(a?.target || a?.failure) && <ActionButton action={retry(topic, index)} />}
        {a?.target && <ActionButton action={cancelMove(topic, index, a.moveId)} />}
        {a && (
          <>
            <ActionButton action={pin(topic, index, !a.pinned)} />
            {members && <ActionButton action={move(topic, index, others)} />}
          </>
        )}
      </Title>
      <Status of={status} concerning={concernsIt} />
      <Live poll={poll}>
        {() =>
          a && (
            <Card title="Partition">
              <Facts
                of={{
                  State: <PartitionStatus of={partition.health} />,
                  Topic: <a href={`#/topics/${topic}`}>{topic}</a>,
                  Owner: <NodeLink id={a.owner} />,
                  Size: <Figure name="size" of={size(partition.bytes, partition.health)} />,
                  "Owner's disk use": ownersDisk(partition),
                  Placement: placement(a),
                  "Last moved": time(a.movedAt),
                }}
              />
              <Notices texts={[partition.health?.detail === a.failure?.cause ? "" : partition.health?.detail]} />
              <Notices tone="bad" texts={[a.failure?.cause]} />
            </Card>
          )
        }
      </Live>
      <ServiceDetails topic={topic} index={index} />
      <Card title={a?.target ? "Why does this move?" : "Why does this not move?"}>
        <Live poll={why}>
          {({ reasons, nextCommand }) => (
            <>
              {reasons.map((text) => (
                <p key={text}>{prose(text)}</p>
              ))}
              <Command text={nextCommand} />
            </>
          )}
        </Live>
      </Card>
      <MovesOf partition={`${topic}/${index}`} />
      <KeptCopies partition={`${topic}/${index}`} />
    </>
  );
}
