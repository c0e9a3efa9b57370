// The states of nodes and partitions, as the leader reports them.
import { Badge, Bar, PartitionLink, type Tone } from "./components";
import { Figure, type Reading, exact, staleIf, unknown } from "./figures";
import { percent } from "./format";
import { type Member, MemberState } from "./gen/naradplane/v1/cluster_service_pb";
import {
  type HealthCounts,
  NodeStatus,
  type Partition,
  type PartitionHealth,
  PartitionState,
} from "./gen/naradplane/v1/types_pb";

type Look = [Tone, string];
const unknownLook: Look = ["vague", "Unknown"];

const partitionLooks: Partial<Record<PartitionState, Look>> = {
  [PartitionState.AVAILABLE]: ["ok", "Available"],
  [PartitionState.DEGRADED]: ["warn", "Degraded"],
  [PartitionState.UNAVAILABLE]: ["bad", "Unavailable"],
};

const memberLooks: Partial<Record<MemberState, Look>> = {
  [MemberState.HEALTHY]: ["ok", "Healthy"],
  [MemberState.MAINTENANCE]: ["idle", "Maintenance"],
  [MemberState.DRAINING]: ["busy", "Draining"],
  [MemberState.DEGRADED]: ["warn", "Degraded"],
  [MemberState.DEAD]: ["bad", "Dead"],
};

export const causeText = (cause: string) => cause.replaceAll("_", " ");

export function StateBadge({ of = PartitionState.UNKNOWN }: { of?: PartitionState }) {
  const [tone, text] = partitionLooks[of] ?? unknownLook;
  return (
    <Badge tone={tone}>
      <span data-figure="state">{text}</span>
    </Badge>
  );
}

export function PartitionStatus({ of }: { of?: PartitionHealth }) {
  return (
    <span class="inline">
      <StateBadge of={of?.state} />
      {of?.cause && <span class="muted">{causeText(of.cause)}</span>}
    </span>
  );
}

/** A partition in a list of moves, which reports its health only if something is wrong. */
export function MovingPartition({ of, health }: { of?: Partition; health?: PartitionHealth }) {
  return (
    <span class="inline">
      <PartitionLink of={of} />
      {health && health.state !== PartitionState.AVAILABLE && <StateBadge of={health.state} />}
    </span>
  );
}

export function worstState(counts?: HealthCounts): PartitionState {
  if (counts?.unavailable) return PartitionState.UNAVAILABLE;
  if (!counts || counts.unknown) return PartitionState.UNKNOWN;
  return counts.degraded ? PartitionState.DEGRADED : PartitionState.AVAILABLE;
}

/** Returns a node's states, the most severe first. An older leader reports only the replicated ones. */
export function statesOf({ states, node }: Member): MemberState[] {
  if (states.length > 0) return states;
  return [
    node?.status === NodeStatus.DEAD ? MemberState.DEAD : MemberState.UNKNOWN,
    ...(node?.draining ? [MemberState.DRAINING] : []),
    ...(node?.maintenance ? [MemberState.MAINTENANCE] : []),
  ];
}

const looksOf = (m: Member) => statesOf(m).map((state) => memberLooks[state] ?? unknownLook);
export const toneOf = (m: Member) => looksOf(m)[0]?.[0];

export function NodeBadges({ of }: { of: Member }) {
  return (
    <span class="inline">
      {looksOf(of).map(([tone, text], i) => (
        <Badge key={text} tone={tone}>
          <span data-figure={i === 0 ? "state" : undefined}>{text}</span>
        </Badge>
      ))}
    </span>
  );
}

/** Qualifies a reading that comes from a node's last heartbeat. */
export function reportedBy(m: Member, r: Reading): Reading {
  if (!m.heartbeatAge) return unknown;
  return staleIf(m.node?.status === NodeStatus.DEAD || m.causes.includes("owner_silent"), r);
}

export const diskUse = (used?: number) => (used === undefined ? unknown : exact(used, percent));

export function DiskUse({ of }: { of: Reading }) {
  return (
    <span class="inline meter">
      {of.quality !== "unknown" && <Bar label="Disk use" value={of.value} max={100} />}
      <Figure name="disk" of={of} />
    </span>
  );
}
