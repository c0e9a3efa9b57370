import { cluster, pageSize, paged } from "../api";
import { Badge, Card, Command, Facts, Live, Pager, Table, Title, type Tone } from "../components";
import { bytes, count, duration, plural, rate, words } from "../format";
import {
  ClusterVerdict,
  type GetClusterStatusResponse,
  type StatusFinding,
} from "../gen/naradplane/v1/cluster_service_pb";
import { type Poll, usePoll } from "../poll";
import { numberParam } from "../route";
import { ClusterMap } from "./map";
import { InFlight } from "./moves";

const tones: Partial<Record<ClusterVerdict, Tone>> = {
  [ClusterVerdict.OK]: "ok",
  [ClusterVerdict.MOVING]: "busy",
  [ClusterVerdict.STALLED]: "warn",
};

export function Verdict({ of }: { of: ClusterVerdict }) {
  return <Badge tone={tones[of] ?? "bad"}>{of === ClusterVerdict.OK ? "OK" : words(ClusterVerdict[of])}</Badge>;
}

export function Findings({ findings }: { findings: StatusFinding[] }) {
  if (findings.length === 0) return null;
  const offset = numberParam("findings");
  return (
    <Card title="Status">
      {findings.slice(offset, offset + pageSize).map((f, i) => (
        <div class="finding" key={i}>
          <Verdict of={f.verdict} />
          <p>{f.text}</p>
          <Command text={f.nextCommand} />
        </div>
      ))}
      <Pager name="findings" total={findings.length} />
    </Card>
  );
}

export function Overview({ status }: { status: Poll<GetClusterStatusResponse> }) {
  const layout = usePoll(() =>
    Promise.all([
      cluster.listMembers({}),
      paged({ moves: 0, blocked: 0 }, (o) => cluster.listMoves({}, o)),
      cluster.listControllers({}),
    ]),
  );
  return (
    <>
      <Title text="Cluster" badge={status.data && !status.error && <Verdict of={status.data.verdict} />} />
      <Live poll={status}>
        {(s) => (
          <>
            <Facts
              large
              of={{
                "Nodes alive": `${s.nodesAlive} of ${s.nodesAlive + s.nodesDead}`,
                Partitions: count(s.partitions),
                Data: bytes(s.bytes),
                "Moving / waiting": `${count(s.movesInFlight)} / ${count(s.movesWaiting)}`,
                "Copy rate": rate(s.estimate?.bytesPerSecond),
                "Time left": duration(s.estimate?.eta),
              }}
            />
            <Findings findings={s.findings} />
          </>
        )}
      </Live>
      <Live poll={layout}>
        {([{ members }, moves, { controllers, failureTolerance }]) => (
          <>
            <Card title="Nodes">
              <ClusterMap members={members} moves={moves.moves} findings={status.data?.findings ?? []} />
            </Card>
            {moves.moves.length > 0 && (
              <Card title="Moves in flight" note={plural(moves.total("moves"), "move")}>
                <InFlight moves={moves.moves} />
              </Card>
            )}
            <Card title="Controllers" note={`Quorum tolerates ${plural(failureTolerance, "more failure")}`}>
              <Table
                rows={controllers}
                empty="No controllers."
                columns={{
                  Name: (c) => c.controller?.name,
                  State: (c) => <Badge tone={c.active ? "ok" : "bad"}>{c.active ? "Active" : "Unreachable"}</Badge>,
                  Role: (c) => (c.leader ? <strong>Leader</strong> : c.controller?.learner ? "Learner" : "Voter"),
                  Address: (c) => c.controller?.address,
                  "Lag (entries)": (c) => count(c.lagEntries),
                }}
              />
            </Card>
          </>
        )}
      </Live>
    </>
  );
}
