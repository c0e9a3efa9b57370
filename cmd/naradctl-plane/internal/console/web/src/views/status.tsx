// The entries of the cluster status, as "cluster status" prints them.
import { create } from "@bufbuild/protobuf";
import { pageSize } from "../api";
import { Badge, Card, Command, type Tone } from "../components";
import { prose, words } from "../format";
import {
  ClusterVerdict,
  type GetClusterStatusResponse,
  type StatusFinding,
  type StatusGroup,
  StatusGroupSchema,
} from "../gen/naradplane/v1/cluster_service_pb";
import { Pager } from "../lists";
import { numberParam } from "../route";

const manual = "https://github.com/naradctl/naradctl-plane/blob/main/";

const tones: Partial<Record<ClusterVerdict, Tone>> = {
  [ClusterVerdict.OK]: "ok",
  [ClusterVerdict.MOVING]: "busy",
  [ClusterVerdict.STALLED]: "warn",
};

export function Verdict({ of, name }: { of: ClusterVerdict; name?: string }) {
  return (
    <Badge tone={tones[of] ?? "bad"}>
      <span data-figure={name}>{of === ClusterVerdict.OK ? "OK" : words(ClusterVerdict[of])}</span>
    </Badge>
  );
}

/** Labels an entry. If its verdict is OK, the label is Warning or Note, because the entry still needs attention. */
function Severity({ of: g }: { of: StatusGroup }) {
  if (g.verdict !== ClusterVerdict.OK) return <Verdict of={g.verdict} />;
  return g.summary.startsWith("warning:") ? <Badge tone="warn">Warning</Badge> : <Badge tone="note">Note</Badge>;
}

/** Older controllers send no groups, so each of their findings is an entry of its own. */
function groupsOf(s: GetClusterStatusResponse): StatusGroup[] {
  if (s.groups.length > 0) return s.groups;
  return s.findings.map(({ verdict, text, nextCommand }, i) =>
    create(StatusGroupSchema, { verdict, summary: text, nextCommand, findings: [i] }),
  );
}

function Entry({ of: g }: { of: StatusGroup }) {
  return (
    <div class="finding">
      <Severity of={g} />
      <div class="entry">
        <p>{prose(g.summary)}</p>
        {g.also.map((line) => (
          <p class="muted" key={line}>
            Also: {prose(line)}
          </p>
        ))}
        {g.nextStep && <p>Next: {prose(g.nextStep)}</p>}
        <Command text={g.nextCommand} />
        {g.runbook && (
          <a href={manual + g.runbook} target="_blank" rel="noreferrer">
            {g.runbook}
          </a>
        )}
      </div>
    </div>
  );
}

/** Shows all entries, or those with a finding that concerns the page. */
export function Status({
  of: s,
  concerning = () => true,
}: {
  of?: GetClusterStatusResponse;
  concerning?: (f: StatusFinding) => boolean;
}) {
  if (!s) return null;
  const selected = s.findings.map(concerning);
  const groups = groupsOf(s).filter((g) => g.findings.some((i) => selected[i]));
  if (groups.length === 0) return null;
  const offset = numberParam("findings");
  return (
    <Card title="Status">
      {groups.slice(offset, offset + pageSize).map((g, i) => (
        <Entry of={g} key={i} />
      ))}
      <Pager name="findings" total={groups.length} />
    </Card>
  );
}
