import { useRef } from "preact/hooks";
import { cluster, pageSize } from "../api";
import { Card, Live, Title } from "../components";
import { compareNames, none, plural, time, words } from "../format";
import { ActorKind, type Event, EventKind, EventKindSchema } from "../gen/naradplane/v1/event_pb";
import { Pager, Table } from "../lists";
import { usePoll } from "../poll";
import { numberParam, param, setParams } from "../route";

const limit = 10_000;

function actor({ actor: a }: Event): string {
  if (!a) return none;
  const unverified = a.kind === ActorKind.OPERATOR && a.name && !a.verified;
  return `${words(ActorKind[a.kind])} ${a.name || a.address}${unverified ? " (unverified)" : ""}`;
}

export function EventTable({ events }: { events: Event[] }) {
  return (
    <Table
      rows={events}
      empty="No matching events."
      wide={["Reason", "Result"]}
      columns={{
        Time: (e) => <span class="nowrap">{time(e.at)}</span>,
        Event: (e) => words(EventKind[e.kind]),
        Subject: (e) => e.subject || none,
        Actor: actor,
        Reason: (e) => e.reason || none,
        Result: (e) => e.result || none,
      }}
    />
  );
}

function Filter({ name, label, choices }: { name: string; label: string; choices: string[] }) {
  return (
    <select
      aria-label={label}
      value={param(name)}
      onInput={(e) => setParams({ [name]: e.currentTarget.value, events: 0 })}
    >
      <option value="">{label}: all</option>
      {choices.toSorted(compareNames).map((c) => (
        <option key={c}>{c}</option>
      ))}
    </select>
  );
}

export function Events() {
  // The audit log is bounded and append-only, so it is loaded once and then extended.
  const newestFirst = useRef<Event[]>([]);
  const poll = usePoll(async () => {
    const { events } = await cluster.listEvents({ afterId: newestFirst.current[0]?.id, limit });
    newestFirst.current = [...events.reverse(), ...newestFirst.current].slice(0, limit);
    return newestFirst.current;
  });
  const [kind, node, text, offset] = [param("kind"), param("node"), param("text"), numberParam("events")];
  const matching = (poll.data ?? [])
    .filter((e) => !kind || words(EventKind[e.kind]) === kind)
    .filter((e) => !node || e.nodes.includes(node))
    .filter(
      (e) => !text || [e.subject, e.reason, e.result, actor(e)].join("\n").toLowerCase().includes(text.toLowerCase()),
    );
  return (
    <>
      <Title text="Events">
        <Filter
          name="kind"
          label="Event type"
          choices={EventKindSchema.values.slice(1).map((v) => words(v.localName))}
        />
        <Filter name="node" label="Node" choices={[...new Set(poll.data?.flatMap((e) => e.nodes))]} />
        <input
          type="search"
          aria-label="Search"
          placeholder="Search"
          value={text}
          onInput={(e) => setParams({ text: e.currentTarget.value, events: 0 })}
        />
      </Title>
      <Live poll={poll}>
        {() => (
          <Card title={plural(matching.length, "event")}>
            <EventTable events={matching.slice(offset, offset + pageSize)} />
            <Pager name="events" total={matching.length} />
          </Card>
        )}
      </Live>
    </>
  );
}
