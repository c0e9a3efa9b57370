import { randomUUID } from "node:crypto";
import { setTimeout as wait } from "node:timers/promises";
import { clone, create, isMessage, type DescMessage, type DescMethodStreaming, type DescMethodUnary, type MessageInitShape, type MessageShape } from "@bufbuild/protobuf";
import { reflect } from "@bufbuild/protobuf/reflect";
import { createContextKey, type ContextValues, type StreamResponse, type Transport, type UnaryResponse } from "@connectrpc/connect";
import { allRejected, rejected } from "./denial.js";
import { detailOf, isCancelled, neverSent, OutcomeUnknownError, UnreachableError } from "./errors.js";
import { ConsumeRequestSchema, ProduceRequestSchema } from "./gen/naradnode/v1/data_service_pb.js";
import { ClusterVerdict, GetClusterStatusResponseSchema } from "./gen/naradplane/v1/cluster_service_pb.js";
import { ErrorReason } from "./gen/naradplane/v1/error_pb.js";
import { HungAgents } from "./hung.js";
import type { Duration } from "@bufbuild/protobuf/wkt";

/** Party is a set of daemons of one kind, any of which can serve a call. */
export interface Party {
  what: "controller" | "agent";
  /** addresses returns the addresses to try, in order. The node named by `through` comes first. */
  addresses(request: unknown, signal?: AbortSignal, through?: string): Promise<string[]>;
  /** at returns the transport for one address. */
  at(address: string): Transport;
  /** resolved waits until the host of an address has been looked up once. */
  resolved(address: string, signal?: AbortSignal): Promise<void> | undefined;
  /** answered records the address that responded, and the leader that it named. */
  answered(address: string, leader: string | null): void;
  /** silent records an address that did not respond. */
  silent(address: string): void;
  /** Whether calls are spread over the agents in proportion to the partitions that they own. */
  spread?: boolean;
  /** attemptTimeoutMs bounds one attempt. */
  attemptTimeoutMs: number;
  /** patienceMs is how long a call is retried while no address responds. */
  patienceMs: number;
}

/** pinnedNode is the node that a produce must try first to keep key order; empty for any. */
export const pinnedNode = createContextKey("");

const leaderHeader = "Naradplane-Leader";
const pauseMs = 200;
const maxPauseMs = 2000;

export function milliseconds(d: Duration | undefined): number {
  return d === undefined ? 0 : Number(d.seconds) * 1000 + d.nanos / 1e6;
}

/** Failover is a transport over the addresses of a party. A stream of several messages stays with one address. */
export class Failover implements Transport {
  private readonly hung = new HungAgents();

  constructor(private readonly party: Party) {}

  /** close stops waiting for the answers to timed-out calls. */
  close(): void {
    this.hung.close();
  }

  async unary<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>, signal: AbortSignal | undefined, timeoutMs: number | undefined,
    header: HeadersInit | undefined, input: MessageInitShape<I>, contextValues?: ContextValues,
  ): Promise<UnaryResponse<I, O>> {
    const request = withRequestId(method.input, input);
    if (this.party.spread && isMessage(request, ProduceRequestSchema)) {
      request.near = true;
    }
    const pinned = contextValues?.get(pinnedNode) ?? "";
    const start = Date.now();
    const signals = [signal, timeoutMs === undefined ? undefined : AbortSignal.timeout(timeoutMs)].filter((s) => s !== undefined);
    const end = signals.length > 0 ? AbortSignal.any(signals) : undefined;
    let unknown: unknown; // the first attempt that may have been applied
    for (;;) {
      const addresses = [...(await this.party.addresses(request, end, pinned))];
      if (pinned === "") {
        addresses.sort((a, b) => Number(this.hung.has(a)) - Number(this.hung.has(b)));
      }
      const tried: { address: string; error: unknown }[] = [];
      let passed: unknown;
      let fallback: UnaryResponse<I, O> | undefined; // the result, unless another address does better
      for (let i = 0; i < addresses.length; i++) {
        const address = addresses[i]!;
        try {
          const transport = this.party.at(address);
          await this.party.resolved(address, end);
          const attemptMs = this.attemptTimeout(request);
          const send = (abort: AbortSignal | undefined, ms: number) =>
            transport.unary(method, abort, ms, header, request, contextValues);
          const attempt = (abort?: AbortSignal) => isMessage(request, ConsumeRequestSchema)
            ? this.hung.consume(
              { address, agent: transport, topic: request.topic, timeoutMs: attemptMs, signal: abort }, send)
            : send(abort, attemptMs);
          let mayAbandon = false;
          if (isMessage(request, ProduceRequestSchema)) {
            request.queue ||= addresses.some((a) => this.hung.has(a));
            mayAbandon = i + 1 < addresses.length && (pinned === "" || i > 0);
          }
          const res = await (mayAbandon
            ? this.hung.watch(address, transport, (abandon) => attempt(AbortSignal.any([abandon, ...signals])))
            : attempt(end));
          if (provisional(res.message)) {
            fallback ??= res;
            continue;
          }
          this.party.answered(address, res.header.get(leaderHeader));
          return res;
        } catch (err) {
          const detail = detailOf(err);
          if (detail === undefined) {
            if (isCancelled(end) && fallback === undefined && unknown === undefined && !mutates(this.party, method)) {
              throw err;
            }
            this.party.silent(address);
            tried.push({ address, error: err });
            if (!neverSent(err) && !rejected(err) && mutates(this.party, method)) {
              unknown ??= err;
              if (!hasRequestId(method.input)) {
                throw new OutcomeUnknownError(err);
              }
            }
          } else if (elsewhere(this.party, detail.reason, detail.retryAfter !== undefined)) {
            passed = err;
            if (detail.ownerAddress !== "" && !addresses.includes(detail.ownerAddress)) {
              addresses.push(detail.ownerAddress);
            }
          } else {
            this.party.answered(address, null);
            throw err;
          }
          if (isCancelled(end)) {
            break;
          }
        }
      }
      if (fallback !== undefined) {
        return fallback;
      }
      const over = isCancelled(end) || (passed === undefined && (allRejected(tried) || Date.now() - start >= this.party.patienceMs));
      if (!over) {
        const asked = milliseconds(detailOf(passed)?.retryAfter);
        await wait(Math.min(asked > 0 ? asked : pauseMs, maxPauseMs), undefined, { signal: end }).catch(() => undefined);
      }
      if (over || isCancelled(end)) {
        if (unknown !== undefined) {
          throw new OutcomeUnknownError(unknown);
        }
        const failure: unknown = passed ?? new UnreachableError(this.party.what, tried);
        throw failure;
      }
    }
  }

  async stream<I extends DescMessage, O extends DescMessage>(
    method: DescMethodStreaming<I, O>, signal: AbortSignal | undefined, timeoutMs: number | undefined,
    header: HeadersInit | undefined, input: AsyncIterable<MessageInitShape<I>>, contextValues?: ContextValues,
  ): Promise<StreamResponse<I, O>> {
    const [address] = await this.party.addresses(undefined, signal);
    return this.party.at(address!).stream(method, signal, timeoutMs, header, input, contextValues);
  }

  /** attemptTimeout returns the timeout of one attempt, including a Consume's wait. */
  private attemptTimeout(request: unknown): number {
    return this.party.attemptTimeoutMs + milliseconds((request as { wait?: Duration }).wait);
  }
}

/** elsewhere reports whether a refusal is specific to one address or is temporary. */
function elsewhere(party: Party, reason: ErrorReason, retryAfter: boolean): boolean {
  switch (reason) {
    case ErrorReason.NO_LEADER:
      return true;
    case ErrorReason.LIMIT:
      return retryAfter;
    case ErrorReason.BLOCKED:
    case ErrorReason.NOT_OWNER:
      return party.what === "agent"; // one that drains takes no more records; a controller has none
  }
  return false;
}

/** mutates reports whether repeating a call would apply it twice unless the cluster deduplicates it. */
function mutates(party: Party, method: DescMethodUnary): boolean {
  return party.what === "controller" && !/^(Get|List|Describe)/.test(method.name);
}

function hasRequestId(desc: DescMessage): boolean {
  return desc.field["requestId"] !== undefined;
}

function withRequestId<I extends DescMessage>(desc: I, input: MessageInitShape<I>): MessageShape<I> {
  const message = clone(desc, create(desc, input));
  const field = desc.field["requestId"];
  if (field?.fieldKind === "scalar") {
    const r = reflect(desc, message);
    if (r.get(field) === "") {
      r.set(field, randomUUID());
    }
  }
  return message;
}

/** provisional reports whether a response is from a controller without a leader, which a majority may still have. */
function provisional(response: unknown): boolean {
  return isMessage(response, GetClusterStatusResponseSchema) && response.verdict === ClusterVerdict.NO_LEADER;
}
