// Every number that may be incomplete, stale or estimated is a Reading, so that it cannot be shown without saying so.
import type { Duration } from "@bufbuild/protobuf/wkt";
import { type Format, bytes, count, elapsed, milliseconds, none, perSecond } from "./format";
import type { Estimate } from "./gen/naradplane/v1/cluster_service_pb";
import type { HealthCounts, PartitionHealth } from "./gen/naradplane/v1/types_pb";

export type Reading =
  | { quality: "unknown" }
  | { quality: "exact" | "at-least" | "stale" | "estimate"; value: number | bigint; format: Format };

export const unknown: Reading = { quality: "unknown" };
export const exact = (value: number | bigint, format: Format = count): Reading => ({ quality: "exact", value, format });

/** Marks a reading as a lower bound if incomplete is set. A lower bound of zero says nothing. */
export function atLeastIf(incomplete: unknown, r: Reading): Reading {
  if (!incomplete || r.quality === "unknown") return r;
  return r.value ? { ...r, quality: "at-least" } : unknown;
}

export const staleIf = (stale: unknown, r: Reading): Reading =>
  stale && r.quality === "exact" ? { ...r, quality: "stale" } : r;

/** The size of one partition, or the total of several. A stale zero may only mean that the first report was missed. */
export function size(n: bigint, health?: PartitionHealth | HealthCounts): Reading {
  const incomplete = health?.sizeUnknown || (health?.sizeStale && !n);
  return staleIf(health?.sizeStale, atLeastIf(incomplete, exact(n, bytes)));
}

export const unavailable = (counts?: HealthCounts) =>
  counts ? atLeastIf(counts.unknown, exact(counts.unavailable)) : unknown;

const seconds: Format = (n, round) => elapsed(Number(n) * 1000, round);
export const measured = (d?: Duration) => (d && milliseconds(d) > 0 ? exact(milliseconds(d) / 1000, seconds) : unknown);
export const estimated = (d?: Duration): Reading =>
  d ? { quality: "estimate", value: milliseconds(d) / 1000, format: seconds } : unknown;

const isIdle = (e?: Estimate) => !e?.movesInFlight && !e?.movesWaiting;

/** blocked says that some moves cannot start, which an estimate leaves out. */
export function timeLeft(e: Estimate | undefined, blocked: unknown): Reading {
  const idle = exact(0, () => none);
  return atLeastIf(blocked || e?.etaAtLeast, isIdle(e) ? idle : estimated(e?.eta));
}

export const leftToCopy = (e: Estimate | undefined, blocked: unknown) =>
  atLeastIf(blocked || e?.sizeUnknown, exact(e?.remainingBytes ?? 0, bytes));

/** The API reports zero for a rate that has not been measured yet. */
export const copyRate = (e?: Estimate) =>
  e?.movesInFlight && !e.bytesPerSecond ? unknown : exact(e?.bytesPerSecond ?? 0, perSecond);

const prefixes = { exact: "", stale: "", "at-least": "at least ", estimate: "about " };

/** Shows a reading. The data attributes let tests compare it with what really happened. */
export function Figure({ name, of: r, alarm }: { name: string; of: Reading; alarm?: boolean }) {
  if (r.quality === "unknown") {
    return (
      <span class="figure muted" data-figure={name} data-quality={r.quality}>
        Unknown
      </span>
    );
  }
  const prefix = prefixes[r.quality];
  return (
    <span
      class={alarm && r.value ? "figure alarm bad" : "figure"}
      data-figure={name}
      data-quality={r.quality}
      data-value={String(r.value)}
    >
      {prefix && <small>{prefix}</small>}
      <span class="nowrap">{r.format(r.value, r.quality === "at-least" ? Math.floor : Math.round)}</span>
      {r.quality === "stale" && <small> last known</small>}
    </span>
  );
}
