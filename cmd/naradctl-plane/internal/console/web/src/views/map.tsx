// The nodes by zone, with an arrow for each pair of nodes that a partition is moving between.
import { useLayoutEffect, useState } from "preact/hooks";
import { Bar, Command } from "../components";
import { Figure, size, unavailable } from "../figures";
import { compareNames, plural } from "../format";
import type { Member, Move } from "../gen/naradplane/v1/cluster_service_pb";
import { NodeBadges, diskUse, reportedBy, toneOf } from "../health";

const denseFrom = 25;

export const traffic = (m: Member) =>
  [m.inbound && `${m.inbound} in`, m.outbound && `${m.outbound} out`].filter(Boolean).join(", ");

export function NoNodes() {
  return (
    <>
      No nodes yet. Start an agent on each storage host:
      <Command text="naradctl-plane agent --controllers HOST:7400" />
    </>
  );
}

function Tile({ member: m }: { member: Member }) {
  const id = m.node?.nodeId;
  const disk = reportedBy(m, diskUse(m.diskUsedPercent));
  return (
    <a id={`node:${id}`} data-row={id} class={`tile ${toneOf(m)}`} href={`#/nodes/${id}`}>
      <span class="spread">
        <strong>{id}</strong>
        <NodeBadges of={m} />
      </span>
      <span class="spread">
        <span>{plural(m.owned, "partition")}</span>
        <Figure name="size" of={size(m.bytes, m.partitionHealth)} />
      </span>
      {disk.quality !== "unknown" && <Bar label="Disk use" value={disk.value} max={100} />}
      <span class="spread muted">
        <span>
          Disk <Figure name="disk" of={disk} />
        </span>
        <span>{traffic(m)}</span>
        {Boolean(m.partitionHealth?.unavailable) && (
          <span class="alarm bad">
            <Figure name="node-unavailable" of={unavailable(m.partitionHealth)} /> unavailable
          </span>
        )}
      </span>
    </a>
  );
}

/** Returns an SVG path from one tile to another. It runs through the gaps between tiles, so that it hides no text. */
function connector(from: HTMLElement, to: HTMLElement): string {
  const gap = 14;
  const rightward = to.offsetLeft > from.offsetLeft;
  const edge = from.offsetLeft + (rightward ? from.offsetWidth : 0);
  const lane = edge + (rightward ? gap : -gap);
  const start = `M${edge} ${from.offsetTop + from.offsetHeight / 2}`;
  return `${start}H${lane}V${to.offsetTop - gap}H${to.offsetLeft + to.offsetWidth / 2}v${gap - 2}`;
}

export function ClusterMap({ members, moves }: { members: Member[]; moves: Move[] }) {
  const [paths, setPaths] = useState<string[]>([]);
  useLayoutEffect(() => {
    const all = moves.flatMap(({ assignment }) => {
      const from = document.getElementById(`node:${assignment?.owner}`);
      const to = document.getElementById(`node:${assignment?.target}`);
      return from && to ? [connector(from, to)] : [];
    });
    setPaths([...new Set(all)]);
  }, [moves]);
  if (members.length === 0) {
    return (
      <div class="empty">
        <NoNodes />
      </div>
    );
  }
  const sorted = members.toSorted((a, b) => compareNames(a.node?.nodeId ?? "", b.node?.nodeId ?? ""));
  const zones = [...new Set(members.map((m) => m.node?.zone ?? ""))].sort(compareNames);
  return (
    <div class={members.length < denseFrom ? "map" : "map dense"}>
      {zones.map((zone) => (
        <div class="zone" key={zone}>
          <h3>{zone || "No zone"}</h3>
          <div class="tiles">
            {sorted
              .filter((m) => m.node?.zone === zone)
              .map((m) => (
                <Tile key={m.node?.nodeId} member={m} />
              ))}
          </div>
        </div>
      ))}
      <svg class="flows" aria-hidden="true">
        <marker id="arrow" viewBox="0 0 8 8" refX="7" refY="4" markerWidth="4.5" markerHeight="4.5" orient="auto">
          <polygon points="0,0 8,4 0,8" />
        </marker>
        {paths.map((d) => (
          <path key={d} d={d} marker-end="url(#arrow)" />
        ))}
      </svg>
    </div>
  );
}
