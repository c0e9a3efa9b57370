import { Code, ConnectError } from "@connectrpc/connect";
import { ErrorDetailSchema, ErrorReason, type ErrorDetail } from "./gen/naradplane/v1/error_pb.js";

/**
 * OutcomeUnknownError marks a mutation that could not be retried and may have been applied, or may be applied later.
 */
export class OutcomeUnknownError extends Error {
  constructor(cause: unknown) {
    super(`the outcome is unknown: ${cause instanceof Error ? cause.message : String(cause)}`, { cause });
    this.name = "OutcomeUnknownError";
  }
}

/** UnreachableError means that no address responded. It lists the error of each. */
export class UnreachableError extends Error {
  constructor(
    readonly party: string,
    readonly attempts: ReadonlyArray<{ address: string; error: unknown }>,
  ) {
    super(
      `no ${party} answers: ` +
        attempts.map((a) => `${a.address}: ${a.error instanceof Error ? a.error.message : String(a.error)}`).join("; "),
    );
    this.name = "UnreachableError";
  }
}

/** ClosedError means that the producer or consumer is closed. */
export class ClosedError extends Error {
  constructor() {
    super("closed");
    this.name = "ClosedError";
  }
}

/** detailOf returns the cluster's error detail; undefined if no response arrived. */
export function detailOf(err: unknown): ErrorDetail | undefined {
  return err instanceof ConnectError ? err.findDetails(ErrorDetailSchema)[0] : undefined;
}

/** reasonOf returns the reason of a refusal, for callers to branch on. It is UNSPECIFIED if there is no detail. */
export function reasonOf(err: unknown): ErrorReason {
  return detailOf(err)?.reason ?? ErrorReason.UNSPECIFIED;
}

const unsent = new Set(["ECONNREFUSED", "ENOTFOUND", "EAI_AGAIN", "EHOSTUNREACH", "ENETUNREACH"]);

/** neverSent reports whether a request was definitely not sent. */
export function neverSent(err: unknown): boolean {
  for (let e: unknown = err; e instanceof Error; e = e.cause) {
    if (unsent.has((e as NodeJS.ErrnoException).code as string)) {
      return true;
    }
  }
  return false;
}

/** isCancelled reports whether the caller cancelled the call. */
export function isCancelled(signal: AbortSignal | undefined): boolean {
  return signal?.aborted === true;
}

export { Code };
