import { directories, topics } from "../api";
import { Card, Facts, Live, NodeLink, Notices } from "../components";
import { bytes, none, partitionName } from "../format";
import { Table } from "../lists";
import { usePoll } from "../poll";

// Both requests make the leader call agents.
const slowly = { intervalMs: 5000 };

/** Shows the server of a store's partition, and nothing for a log. */
export function ServiceDetails({ topic, index }: { topic: string; index: number }) {
  const poll = usePoll(() => topics.describeTopic({ name: topic }), [], slowly);
  const s = poll.data?.services.find((s) => s.partition?.index === index);
  if (!s) return null;
  return (
    <Card title="Service" note={s.lastKnownAt && "Last known"}>
      <Live poll={poll}>
        {() => (
          <>
            <Facts of={{ Address: s.address, Directory: s.directory, Version: s.version, Log: s.log }} />
            <Notices texts={[s.problem]} />
          </>
        )}
      </Live>
    </Card>
  );
}

export function KeptCopies({ partition }: { partition: string }) {
  const poll = usePoll(() => directories.listCopies({}), [], slowly);
  return (
    <Card title="Kept copies">
      <Live poll={poll}>
        {({ copies, unheard }) => (
          <>
            <Notices texts={[unheard.length > 0 ? `No answer from ${unheard.join(", ")}.` : ""]} />
            <Table
              rows={copies.filter((c) => partitionName(c.partition) === partition)}
              wide={["Directory", "Reason", "Advice"]}
              empty="No kept copies."
              columns={{
                Node: (c) => <NodeLink id={c.nodeId} />,
                Kind: (c) => c.kind || none,
                Size: (c) => bytes(c.bytes),
                Directory: (c) => c.directory,
                Reason: (c) => c.reason,
                Advice: (c) => c.advice || none,
              }}
            />
          </>
        )}
      </Live>
    </Card>
  );
}
