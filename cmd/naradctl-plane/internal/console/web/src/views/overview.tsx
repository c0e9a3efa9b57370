import { cluster, paged } from "../api";
import { Badge, Card, Facts, Live, Notices, Title } from "../components";
import { Figure, type Reading, copyRate, exact, size, staleIf, timeLeft, unavailable, unknown } from "../figures";
import { count, perSecond, plural } from "../format";
import { ClusterVerdict, type GetClusterStatusResponse } from "../gen/naradplane/v1/cluster_service_pb";
import { Table } from "../lists";
import { type Poll, usePoll } from "../poll";
import { ClusterMap } from "./map";
import { InFlight } from "./moves";
import { Status, Verdict } from "./status";
import { CopyThroughput } from "./throughput";

const movesShown = 5;

function Identity({ of: s }: { of: GetClusterStatusResponse }) {
  return (
    <p class="identity muted">
      <span>
        ID <code data-figure="cluster-id">{s.clusterId}</code>
      </span>
      <span>
        Leader <strong data-figure="leader">{s.leader || "none"}</strong>
      </span>
      <span>Term {count(s.term)}</span>
      <span>Revision {count(s.revision)}</span>
    </p>
  );
}

function Tiles({ of: s }: { of: GetClusterStatusResponse }) {
  // Without a leader, a controller answers from its own copy of the state, and has no reports of the nodes.
  const leaderless = s.verdict === ClusterVerdict.NO_LEADER;
  const replicated = (r: Reading) => staleIf(leaderless, r);
  const reported = (r: Reading) => (leaderless ? unknown : r);
  const counts = s.partitionHealth;
  const outOfAll = (n: number | bigint) => `${count(n)} of ${count(s.nodesAlive + s.nodesDead)}`;
  const listed = counts?.unavailable ? "?state=unavailable" : "?sort=-state";
  return (
    <Facts
      large
      of={{
        "Nodes alive": (
          <a href="#/nodes?sort=-state">
            <Figure name="nodes-alive" of={replicated(exact(s.nodesAlive, outOfAll))} />
          </a>
        ),
        Partitions: (
          <a href="#/partitions">
            <Figure name="partitions" of={replicated(exact(s.partitions))} />
          </a>
        ),
        Unavailable: (
          <a href={`#/partitions${listed}`}>
            <Figure name="unavailable" of={leaderless && !counts?.unknown ? unknown : unavailable(counts)} alarm />
          </a>
        ),
        Data: <Figure name="data" of={reported(size(s.bytes, counts))} />,
        Moving: (
          <a href="#/moves">
            <Figure name="moving" of={replicated(exact(s.movesInFlight))} />
          </a>
        ),
        Waiting: <Figure name="waiting" of={reported(exact(s.movesWaiting + s.movesDeferred))} />,
        "Copy rate": <Figure name="copy-rate" of={reported(copyRate(s.estimate))} />,
        "Time left": <Figure name="time-left" of={reported(timeLeft(s.estimate, s.movesBlocked + s.movesDeferred))} />,
      }}
    />
  );
}

/** Names the rate limit, if one is set, because a forgotten limit looks like a slow drain. */
function Throttled({ to: limit }: { to?: bigint }) {
  if (!limit) return null;
  return (
    <p class="notice warn">
      Drains and other moves are throttled to {perSecond(limit)} per receiving node by the setting{" "}
      <code>copy_rate_per_node</code>.
    </p>
  );
}

export function Overview({ status }: { status: Poll<GetClusterStatusResponse> }) {
  const layout = usePoll(() =>
    Promise.all([
      cluster.listMembers({}),
      paged({ moves: 0, blocked: 0 }, (o) => cluster.listMoves({}, o)),
      cluster.listControllers({}),
      cluster.getSettings({}),
    ]),
  );
  return (
    <>
      <Title text="Cluster" badge={status.data && !status.error && <Verdict of={status.data.verdict} />} />
      <Live poll={status}>
        {(s) => (
          <>
            <Identity of={s} />
            <Tiles of={s} />
            <Notices texts={[s.estimate?.hint]} />
            <Status of={s} />
          </>
        )}
      </Live>
      <Live poll={layout}>
        {([{ members }, moves, { controllers, failureTolerance }, { settings }]) => (
          <>
            {moves.moves.length > 0 && (
              <Card title="Moves in flight" note={<a href="#/moves">{plural(moves.total("moves"), "move")}</a>}>
                <Throttled to={settings?.copyRatePerNode} />
                <InFlight moves={moves.moves.slice(0, movesShown)} />
                {moves.total("moves") > movesShown && <p class="muted">The first {movesShown} are listed.</p>}
              </Card>
            )}
            <Card title="Nodes">
              <ClusterMap members={members} moves={moves.moves} />
            </Card>
            <div class="split">
              <CopyThroughput />
              <Card
                title="Controllers"
                note={layout.error ? "Quorum unknown" : `Quorum tolerates ${plural(failureTolerance, "more failure")}`}
              >
                <Table
                  rows={controllers}
                  empty="No controllers."
                  id={(c) => c.controller?.name}
                  columns={{
                    Name: (c) => c.controller?.name,
                    State: (c) => <Badge tone={c.active ? "ok" : "bad"}>{c.active ? "Active" : "Unreachable"}</Badge>,
                    Role: (c) => (c.leader ? <strong>Leader</strong> : c.controller?.learner ? "Learner" : "Voter"),
                    "Lag (entries)": (c) => count(c.lagEntries),
                    Address: (c) => c.controller?.address,
                  }}
                />
              </Card>
            </div>
          </>
        )}
      </Live>
    </>
  );
}
