import type { Change } from "./gen/naradplane/v1/types_pb.js";

export interface WatchOptions {
  /** Names; none is all topics. */
  topics?: string[];
  /** The revision of the last event that was handled before; 0n begins with a snapshot. */
  after?: bigint;
  /** How long a stream may be silent before another one is opened; 10000 unless it is given. */
  idleMs?: number;
  signal?: AbortSignal;
}

/** One step of a watch. */
export interface WatchEvent {
  /** What the watcher has seen once it has handled the event. */
  revision: bigint;
  /** Whether changes are the whole state at revision: what was folded before is void. */
  reset: boolean;
  /** All that the revision changed; may be empty. */
  changes: Change[];
}
