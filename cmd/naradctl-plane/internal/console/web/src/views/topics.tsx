import { groups, inventory, pageSize, paged } from "../api";
import { Card, Command, Facts, Live, Notices, Title } from "../components";
import { Figure, atLeastIf, exact, size, unavailable } from "../figures";
import { count, duration, none, plural } from "../format";
import { TopicOrder } from "../gen/naradplane/v1/inventory_service_pb";
import type { Topic } from "../gen/naradplane/v1/types_pb";
import { StateBadge, worstState } from "../health";
import { Filters, Pager, Table, olderLeader, sorting } from "../lists";
import { usePoll } from "../poll";
import { numberParam, param } from "../route";
import { Partitions } from "./partitions";

const topicList = {
  name: "topics",
  orders: { Topic: TopicOrder.NAME, State: TopicOrder.STATE, Size: TopicOrder.SIZE },
};
const reasonsShown = 3;

const TopicLink = ({ name }: { name?: string }) => <a href={`#/topics/${name}`}>{name}</a>;

function rules(t?: Topic): string {
  const all = [
    t?.require && `requires ${t.require}`,
    t?.balanceOff && "balancing off",
    t?.maxPause && `max downtime ${duration(t.maxPause)}`,
    t?.manualCutover && "manual cutover",
    t?.emptyUnlogged && "unlogged tables arrive empty",
    t?.parent && `${t.follows ? "follows" : "avoids"} ${t.parent}`,
  ];
  return all.filter(Boolean).join("; ") || none;
}

export function Topics() {
  const prefix = param("prefix");
  const { order, descending } = sorting(topicList.orders);
  const request = { prefix, order, descending, offset: numberParam(topicList.name), limit: pageSize };
  const poll = usePoll(() => inventory.listTopicSummaries(request), Object.values(request));
  const empty =
    prefix || poll.data?.total ? (
      "No matching topics."
    ) : (
      <>
        No topics yet. Create one:
        <Command text="naradctl-plane topic create orders --partitions 6" />
      </>
    );
  return (
    <>
      <Title text="Topics" />
      <Card
        title="Topics"
        untitled
        note={poll.data && !poll.error && plural(poll.data.total, prefix ? "matching topic" : "topic")}
      >
        <Filters list={topicList} prefix />
        <Live poll={poll}>
          {({ topics, total }) => (
            <>
              <Notices texts={[topics.some((t) => !t.partitionHealth) ? olderLeader : ""]} />
              <Table
                rows={topics}
                id={(t) => t.topic?.name}
                list={topicList}
                empty={empty}
                wide={["Placement rules"]}
                columns={{
                  Topic: (t) => <TopicLink name={t.topic?.name} />,
                  State: (t) => <StateBadge of={worstState(t.partitionHealth)} />,
                  Partitions: (t) => count(t.topic?.partitions ?? 0),
                  Unavailable: (t) => <Figure name="unavailable" of={unavailable(t.partitionHealth)} alarm />,
                  Size: (t) => <Figure name="size" of={size(t.bytes, t.partitionHealth)} />,
                  Owners: (t) => plural(t.owners, "node"),
                  Moving: (t) => t.moving || none,
                  Store: (t) => t.topic?.store || "log",
                  "Placement rules": (t) => rules(t.topic),
                }}
              />
              <Pager name={topicList.name} total={total} />
            </>
          )}
        </Live>
      </Card>
    </>
  );
}

export function TopicDetail({ name }: { name: string }) {
  const poll = usePoll(() => inventory.listTopicSummaries({ prefix: name, limit: 1 }));
  return (
    <>
      <Title text={name} />
      <Live poll={poll}>
        {({ topics: [t] }) =>
          t?.topic?.name !== name ? (
            <Notices texts={[`There is no topic named ${name}.`]} />
          ) : (
            <>
              <Card title="Topic">
                <Facts
                  of={{
                    Partitions: count(t.topic.partitions),
                    Unavailable: <Figure name="unavailable" of={unavailable(t.partitionHealth)} alarm />,
                    Size: <Figure name="data" of={size(t.bytes, t.partitionHealth)} />,
                    Store: t.topic.store || "log",
                    Owners: plural(t.owners, "node"),
                    Retention: t.topic.retention ? duration(t.topic.retention) : "Unlimited",
                    "Placement rules": rules(t.topic),
                  }}
                />
              </Card>
              {t.replication.length > 0 && (
                <Card title="Replication">
                  <Table
                    rows={t.replication}
                    id={(f) => `follower:${f.topic}`}
                    empty="No followers."
                    wide={["Problem"]}
                    columns={{
                      Follower: (f) => <TopicLink name={f.topic} />,
                      Source: (f) => <TopicLink name={f.parent} />,
                      "Lag (records)": (f) => <Figure name="lag" of={atLeastIf(f.stalled, exact(f.behind))} />,
                      Missed: (f) => <Figure name="missed" of={atLeastIf(f.stalled, exact(f.missed))} />,
                      "Stalled partitions": (f) => count(f.stalled),
                      Problem: (f) => f.problem || none,
                    }}
                  />
                </Card>
              )}
              {!t.topic.store && <Groups topic={name} />}
              <Partitions topic={name} />
            </>
          )
        }
      </Live>
    </>
  );
}

function Groups({ topic }: { topic: string }) {
  const offset = numberParam("groups");
  // This call fans out to every owner, so it is refreshed less often.
  const poll = usePoll(() => paged({ groups: offset }, (o) => groups.listGroups({ topic }, o)), [offset], {
    intervalMs: 3000,
  });
  return (
    <Card title="Consumer groups">
      <Live poll={poll}>
        {(list) => (
          <>
            <Notices texts={list.unavailable.slice(0, reasonsShown).map((why) => `Not counted: ${why}`)} />
            {list.unavailable.length > reasonsShown && (
              <Notices texts={[`Not counted: ${plural(list.unavailable.length - reasonsShown, "more node")}`]} />
            )}
            <Table
              rows={list.groups}
              id={(g) => `group:${g.group}`}
              empty={
                list.unavailable.length > 0
                  ? "No consumer group was found on the nodes that answered."
                  : "No consumer group has read this topic."
              }
              columns={{
                Group: (g) => g.group,
                "Lag (records)": (g) => <Figure name="lag" of={atLeastIf(list.unavailable.length, exact(g.left))} />,
                "Partitions read": (g) => (
                  <Figure name="read" of={atLeastIf(list.unavailable.length, exact(g.partitions))} />
                ),
                Idle: (g) => (g.idle?.seconds ? duration(g.idle) : none),
              }}
            />
            {list.queued > 0 && list.groups.length > 0 && (
              <p class="muted">The lag includes {plural(list.queued, "record")} in ingress queues.</p>
            )}
            <Pager name="groups" total={list.total("groups")} />
          </>
        )}
      </Live>
    </Card>
  );
}
