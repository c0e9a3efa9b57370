import type { Change } from "./gen/naradplane/v1/types_pb.js";

export interface WatchOptions {
  /** The names of the topics to watch; all by default. */
  topics?: string[];
  /** Resume after this revision, that of the last event handled. 0n starts with a snapshot. */
  after?: bigint;
  /** How long a stream may be silent before it is reopened; 10000 by default. */
  idleMs?: number;
  signal?: AbortSignal;
}

/** One step of a watch. */
export interface WatchEvent {
  /** The watcher's position after this event. */
  revision: bigint;
  /** Whether changes hold the whole state at revision. If so, discard the state built from earlier events. */
  reset: boolean;
  /** The revision's changes; may be empty. */
  changes: Change[];
}
