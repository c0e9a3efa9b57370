import { render } from "preact";
import { useEffect, useState } from "preact/hooks";
import { access, cluster, session, signIn } from "./api";
import { Badge, Command, Title } from "./components";
import { Forbidden } from "./dialog";
import { ClusterVerdict, type GetClusterStatusResponse } from "./gen/naradplane/v1/cluster_service_pb";
import { Access } from "./gen/naradplane/v1/needs_pb";
import { Leaderless, type Poll, usePoll } from "./poll";
import { useRoute } from "./route";
import "./style.css";
import { Events } from "./views/events";
import { MoveDetail, Moves } from "./views/moves";
import { NodeDetail } from "./views/node";
import { Nodes } from "./views/nodes";
import { Overview } from "./views/overview";
import { AllPartitions, PartitionDetail } from "./views/partitions";
import { Plan } from "./views/plan";
import { Verdict } from "./views/status";
import { TopicDetail, Topics } from "./views/topics";

const tabs = {
  "": "Overview",
  nodes: "Nodes",
  topics: "Topics",
  partitions: "Partitions",
  moves: "Moves",
  plan: "Plan",
  events: "Events",
};

function View({ path: [section, name, index], status }: { path: string[]; status: Poll<GetClusterStatusResponse> }) {
  if (!section) return <Overview status={status} />;
  if (section === "nodes" && name) return <NodeDetail id={name} status={status.data} />;
  if (section === "nodes") return <Nodes />;
  if (section === "partitions") return <AllPartitions />;
  if (section === "moves") return name ? <MoveDetail id={name} /> : <Moves />;
  if (section === "topics" && name && index)
    return <PartitionDetail topic={name} index={Number(index)} status={status.data} />;
  if (section === "topics") return name ? <TopicDetail name={name} /> : <Topics />;
  if (section === "plan") return <Plan />;
  if (section === "events") return <Events />;
  return <Title text="Page not found" />;
}

function ThemePicker() {
  const [scheme, setScheme] = useState(localStorage.getItem("theme") ?? "light dark");
  useEffect(() => {
    document.documentElement.style.colorScheme = scheme;
    localStorage.setItem("theme", scheme);
  }, [scheme]);
  return (
    <select aria-label="Theme" value={scheme} onInput={(e) => setScheme(e.currentTarget.value)}>
      <option value="light dark">System theme</option>
      <option value="light">Light</option>
      <option value="dark">Dark</option>
    </select>
  );
}

function App() {
  const path = useRoute();
  const page = path.join("/");
  // Without a leader, a controller waits for an election before it answers.
  const status = usePoll(() => cluster.getClusterStatus({}), [], { staleAfterMs: 8000 });
  const id = status.data?.clusterId;
  // A grant can change while the page is open. Older controllers report no role, and refuse an action when it is taken.
  const viewer = usePoll(() => access.listAccess({}), [], { intervalMs: 5000 }).data?.callerRole === Access.VIEWER;
  useEffect(() => {
    document.title = `${page || "overview"} · naradctl-plane`;
    scrollTo(0, 0);
  }, [page]);
  return (
    <>
      <header>
        <span class="brand">
          <img src="icon.svg" alt="" />
          <span class="product">naradctl-plane</span>
          {id && (
            <code class="muted" title={`Cluster ${id}`}>
              {id.slice(0, 8)}
            </code>
          )}
        </span>
        <nav>
          {Object.entries(tabs).map(([to, name]) => (
            <a key={to} href={`#/${to}`} aria-current={path[0] === to ? "page" : undefined}>
              {name}
            </a>
          ))}
        </nav>
        <div class="actions">
          {session.readOnly && <Badge tone="idle">Read-only</Badge>}
          {viewer && !session.readOnly && <Badge tone="idle">Viewer: actions need the operator role</Badge>}
          <span role="status">
            {status.error ? (
              <Badge tone="warn">Disconnected</Badge>
            ) : (
              status.data && <Verdict of={status.data.verdict} name="verdict" />
            )}
          </span>
          <ThemePicker />
        </div>
      </header>
      <main class="stack" key={page}>
        <Leaderless.Provider value={!status.error && status.data?.verdict === ClusterVerdict.NO_LEADER}>
          <Forbidden.Provider value={viewer ? "This action needs the operator role, and you are a viewer." : ""}>
            <View path={path} status={status} />
          </Forbidden.Provider>
        </Leaderless.Provider>
      </main>
    </>
  );
}

function SignedOut() {
  return (
    <main class="stack">
      <Title text="Sign in from the terminal" />
      <p>Each sign-in link works once. Open the newest link that this command printed:</p>
      <Command text="naradctl-plane ui" />
    </main>
  );
}

const signedIn = await signIn().catch(() => false);
render(signedIn ? <App /> : <SignedOut />, document.body);
