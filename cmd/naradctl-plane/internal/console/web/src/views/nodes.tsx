import { cluster, pageSize } from "../api";
import { Card, Live, NodeLink, Notices, Title } from "../components";
import { Figure, exact, size, unavailable } from "../figures";
import { ago, none } from "../format";
import { MemberOrder, MemberState } from "../gen/naradplane/v1/cluster_service_pb";
import { DiskUse, NodeBadges, causeText, diskUse, reportedBy } from "../health";
import { Filters, Pager, Table, chosenState, isFiltered, olderLeader, sorting, thresholds } from "../lists";
import { usePoll } from "../poll";
import { numberParam, param } from "../route";
import { NoNodes, traffic } from "./map";

const list = {
  name: "nodes",
  orders: {
    Node: MemberOrder.NAME,
    State: MemberOrder.STATE,
    Partitions: MemberOrder.PARTITIONS,
    Size: MemberOrder.SIZE,
    "Disk use": MemberOrder.DISK_USE,
  },
};

const states = {
  Dead: MemberState.DEAD,
  Degraded: MemberState.DEGRADED,
  Unknown: MemberState.UNKNOWN,
  Draining: MemberState.DRAINING,
  Maintenance: MemberState.MAINTENANCE,
  Healthy: MemberState.HEALTHY,
};

export function Nodes() {
  const { order, descending } = sorting(list.orders);
  const filters = { prefix: param("prefix"), state: chosenState(states), ...thresholds() };
  const request = { ...filters, order, descending, offset: numberParam(list.name), limit: pageSize };
  const poll = usePoll(() => cluster.listMembers(request), Object.values(request));
  const total = Math.max(poll.data?.total ?? 0, poll.data?.members.length ?? 0);
  const note = poll.data && !poll.error && (
    <>
      <Figure name="matching" of={exact(total)} /> {isFiltered() && "matching "}
      {total === 1 ? "node" : "nodes"}
    </>
  );
  return (
    <>
      <Title text="Nodes" />
      <Card title="Nodes" untitled note={note}>
        <Filters list={list} prefix states={Object.keys(states)} />
        <Live poll={poll}>
          {({ members, total }) => (
            <>
              <Notices texts={[members.length > total ? olderLeader : ""]} />
              <Table
                rows={members}
                id={(m) => m.node?.nodeId}
                list={list}
                empty={isFiltered() || total > 0 ? "No matching nodes." : <NoNodes />}
                columns={{
                  Node: (m) => <NodeLink id={m.node?.nodeId} />,
                  State: (m) => (
                    <span class="inline">
                      <NodeBadges of={m} />
                      <span class="muted">{m.causes.map(causeText).join(", ")}</span>
                    </span>
                  ),
                  Zone: (m) => m.node?.zone || none,
                  Partitions: (m) => <Figure name="partitions" of={exact(m.owned)} />,
                  Unavailable: (m) => <Figure name="unavailable" of={unavailable(m.partitionHealth)} alarm />,
                  Size: (m) => <Figure name="size" of={size(m.bytes, m.partitionHealth)} />,
                  "Disk use": (m) => <DiskUse of={reportedBy(m, diskUse(m.diskUsedPercent))} />,
                  Moves: (m) => traffic(m) || none,
                  Heartbeat: (m) => (m.heartbeatAge ? ago(m.heartbeatAge) : none),
                }}
              />
              <Pager name={list.name} total={total} />
            </>
          )}
        </Live>
      </Card>
    </>
  );
}
