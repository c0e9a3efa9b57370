import { type Paged, cluster, paged } from "../api";
import { Badge, Bar, Card, Command, Facts, Live, NodeLink, Notices, Title } from "../components";
import { Figure, atLeastIf, exact, leftToCopy, size, timeLeft, unknown } from "../figures";
import { bytes, commandLine, compareNames, count, duration, partitionName, percent, plural, prose } from "../format";
import type { BlockedMove, NodeForesight, PlannedMove } from "../gen/naradplane/v1/cluster_service_pb";
import { MovingPartition } from "../health";
import { Pager, Table } from "../lists";
import { usePoll } from "../poll";
import { numberParam, param, setParams } from "../route";

function details({ reason, waits, forecast: f }: PlannedMove): string {
  const method = f?.pause && `${f.warm ? "warm" : "file"} move, expected downtime ${duration(f.pause)}`;
  return [reason, waits && `waits: ${waits}`, method, f?.fallbackReason, f?.unchecked].filter(Boolean).join("; ");
}

export function PlannedMoves({ moves }: { moves: PlannedMove[] }) {
  return (
    <Table
      rows={moves}
      id={(m) => partitionName(m.partition)}
      empty="No new move would start."
      wide={["Details"]}
      columns={{
        Partition: (m) => <MovingPartition of={m.partition} health={m.health} />,
        Route: (m) => (
          <span class="nowrap">
            {m.from} → {m.to || "stays"}
          </span>
        ),
        Size: (m) => <Figure name="size" of={size(m.bytes, m.health)} />,
        Details: (m) => (
          <>
            {details(m)}
            <Notices tone="bad" texts={m.forecast?.blockers ?? []} />
          </>
        ),
      }}
    />
  );
}

export function Blocked({ list }: { list: Paged<{ blocked: BlockedMove[] }> }) {
  if (list.total("blocked") === 0) return null;
  return (
    <Card title="Blocked">
      <Table
        rows={list.blocked}
        empty="Nothing on this page."
        wide={["Reason"]}
        columns={{
          Partition: (b) => <MovingPartition of={b.partition} health={b.health} />,
          Owner: (b) => <NodeLink id={b.owner} />,
          Size: (b) => <Figure name="size" of={size(b.bytes, b.health)} />,
          Reason: (b) => prose(b.reason),
        }}
      />
      <Pager name="blocked" total={list.total("blocked")} />
    </Card>
  );
}

function BeforeAndAfter({ nodes }: { nodes: NodeForesight[] }) {
  const max = Math.max(...nodes.flatMap((n) => [n.ownedBefore, n.ownedAfter]));
  const used = (usedBytes: bigint, n: NodeForesight) => percent((100n * usedBytes) / n.diskTotalBytes);
  const data = (when: string, total: bigint, n: NodeForesight) => (
    <Figure name={`data-${when}`} of={atLeastIf(n.sizeUnknown, exact(total, bytes))} />
  );
  const share = (when: string, owned: number) => (
    <span class={`share ${when}`}>
      <Bar label={`Partitions ${when}`} value={owned} max={max} />
      <Figure name={when} of={exact(owned)} />
    </span>
  );
  return (
    <Table
      rows={nodes.toSorted((a, b) => Number(a.added) - Number(b.added) || compareNames(a.nodeId, b.nodeId))}
      id={(n) => n.nodeId}
      wide={["Node"]}
      empty="No nodes yet."
      columns={{
        Node: (n) => (
          <span class="inline">
            {n.nodeId} {n.added && <Badge tone="ok">New</Badge>}
            {n.draining && <Badge tone="busy">Draining</Badge>}
            {!n.alive && <Badge tone="bad">Dead</Badge>}
          </span>
        ),
        "Partitions before": (n) => share("before", n.ownedBefore),
        "Partitions after": (n) => share("after", n.ownedAfter),
        Data: (n) => (
          <>
            {data("before", n.bytesBefore, n)} → {data("after", n.bytesAfter, n)}
          </>
        ),
        "Fullest disk": (n) =>
          n.diskTotalBytes ? (
            `${used(n.diskUsedBeforeBytes, n)} → ${used(n.diskUsedAfterBytes, n)}`
          ) : (
            <Figure name="disk" of={unknown} />
          ),
      }}
    />
  );
}

export function Plan() {
  const drain = param("drain").split(",").filter(Boolean);
  const addNodes = numberParam("add");
  const offsets = { moves: numberParam("moves"), blocked: numberParam("blocked") };
  const members = usePoll(() => cluster.listMembers({}), [], { intervalMs: 5000 });
  const poll = usePoll(() => paged(offsets, (o) => cluster.planMoves({ drain, addNodes }, o)), [location.hash], {
    intervalMs: 5000,
    staleAfterMs: 10_000,
  });
  const ids = new Set([...(members.data?.members.map((m) => m.node?.nodeId ?? "") ?? []), ...drain]);
  const change = (values: Record<string, string>) => setParams({ ...values, moves: 0, blocked: 0 });
  const toggle = (id: string) =>
    change({ drain: (drain.includes(id) ? drain.filter((d) => d !== id) : [...drain, id]).join() });
  const flags = [...drain.flatMap((id) => ["--drain", id]), ...(addNodes ? ["--add", String(addNodes)] : [])];
  return (
    <>
      <Title text="Plan" />
      <Card title="Simulate" note="Nothing is changed">
        <div class="filters">
          <label class="field">
            Add nodes
            <input
              type="number"
              min={0}
              max={1000}
              placeholder="0"
              value={param("add")}
              onInput={(e) => change({ add: e.currentTarget.value })}
            />
          </label>
          <fieldset>
            <legend>Drain nodes</legend>
            {[...ids].sort(compareNames).map((id) => (
              <label key={id}>
                <input type="checkbox" checked={drain.includes(id)} onChange={() => toggle(id)} /> {id}
              </label>
            ))}
          </fieldset>
        </div>
        <Command text={commandLine(["naradctl-plane", "cluster", "plan", ...flags])} />
      </Card>
      <Live poll={poll}>
        {(plan) => (
          <>
            <Facts
              large
              of={{
                "New moves": <Figure name="moves" of={exact(plan.total("moves"))} />,
                "Already in flight": <Figure name="moving" of={exact(plan.estimate?.movesInFlight ?? 0)} />,
                Blocked: <Figure name="blocked" of={exact(plan.total("blocked"))} alarm />,
                "Data to copy": <Figure name="left" of={leftToCopy(plan.estimate, plan.total("blocked"))} />,
                "Time needed": <Figure name="time-left" of={timeLeft(plan.estimate, plan.total("blocked"))} />,
              }}
            />
            <Notices texts={[...plan.notes, plan.estimate?.hint]} />
            <Card
              title="Before and after"
              note={`After ${plural(plan.total("moves"), "new move")} and ${count(plan.estimate?.movesInFlight ?? 0)} in flight`}
            >
              <BeforeAndAfter nodes={plan.nodes} />
            </Card>
            <Blocked list={plan} />
            <Card title="New moves">
              <PlannedMoves moves={plan.moves} />
              <Pager name="moves" total={plan.total("moves")} />
            </Card>
          </>
        )}
      </Live>
    </>
  );
}
