import { render } from "preact";
import { useEffect, useState } from "preact/hooks";
import { cluster, session, signIn } from "./api";
import { Badge, Command, Title } from "./components";
import type { GetClusterStatusResponse } from "./gen/naradplane/v1/cluster_service_pb";
import { type Poll, usePoll } from "./poll";
import { useRoute } from "./route";
import "./style.css";
import { Events } from "./views/events";
import { MoveDetail, Moves } from "./views/moves";
import { NodeDetail } from "./views/node";
import { Overview, Verdict } from "./views/overview";
import { PartitionDetail } from "./views/partitions";
import { Plan } from "./views/plan";
import { TopicDetail, Topics } from "./views/topics";

const tabs = { "": "Overview", moves: "Moves", topics: "Topics", plan: "Plan", events: "Events" };

function View({ path: [section, name, index], status }: { path: string[]; status: Poll<GetClusterStatusResponse> }) {
  if (!section) return <Overview status={status} />;
  if (section === "nodes" && name) return <NodeDetail id={name} findings={status.data?.findings ?? []} />;
  if (section === "moves") return name ? <MoveDetail id={name} /> : <Moves />;
  if (section === "topics" && name && index) return <PartitionDetail topic={name} index={Number(index)} />;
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
  const status = usePoll(() => cluster.getClusterStatus({}));
  useEffect(() => {
    document.title = `${page || "overview"} · naradctl-plane`;
    scrollTo(0, 0);
  }, [page]);
  return (
    <>
      <header>
        <span class="brand">
          <img src="icon.svg" alt="" />
          naradctl-plane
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
          <span role="status">
            {status.error ? (
              <Badge tone="warn">Disconnected</Badge>
            ) : (
              status.data && <Verdict of={status.data.verdict} />
            )}
          </span>
          <ThemePicker />
        </div>
      </header>
      <main class="stack" key={page}>
        <View path={path} status={status} />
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
