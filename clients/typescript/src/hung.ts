import { isMessage } from "@bufbuild/protobuf";
import { Code, ConnectError, createClient, type Transport } from "@connectrpc/connect";
import { ConsumeResponseSchema, DataService } from "./gen/naradnode/v1/data_service_pb.js";

// An agent that is slow to answer a produce is probed. A plain timeout would also resend, and so duplicate, the
// records of a merely busy agent.
const probeAfterMs = 200;
const probeTimeoutMs = 800;
const hungForMs = 5000;
/** How long the answer to a timed-out consume is still awaited. */
const lateAnswerMs = 60_000;

/** HungAgents detects and remembers agents that have stopped responding. */
export class HungAgents {
  private readonly until = new Map<string, number>();
  /** The timed-out consumes whose answers are still awaited. */
  private readonly late = new Set<AbortController>();

  close(): void {
    this.late.forEach((call) => call.abort());
  }

  /**
   * consume runs a consume and rejects after timeoutMs. It does not cancel the call then, because a hung agent may
   * still reserve records for it. It awaits the answer in the background and releases them.
   */
  async consume<T extends { message: unknown }>(
    o: { address: string; agent: Transport; topic: string; timeoutMs: number; signal?: AbortSignal },
    call: (signal: AbortSignal, timeoutMs: number) => Promise<T>,
  ): Promise<T> {
    const detached = new AbortController();
    const cancel = () => detached.abort(o.signal?.reason);
    if (o.signal?.aborted) {
      cancel();
    }
    o.signal?.addEventListener("abort", cancel);
    const answer = call(detached.signal, o.timeoutMs + lateAnswerMs);
    let timer: NodeJS.Timeout | undefined;
    const timeout = new Promise<never>((_, reject) => {
      timer = setTimeout(() => {
        this.until.set(o.address, Date.now() + hungForMs);
        this.late.add(detached);
        void answer
          .then(({ message }) => release(o.agent, o.topic, message, detached.signal))
          .catch(() => undefined) // the reservations expire as usual
          .finally(() => this.late.delete(detached));
        reject(new ConnectError("the agent does not respond", Code.DeadlineExceeded));
      }, o.timeoutMs);
    });
    try {
      return await Promise.race([answer, timeout]);
    } finally {
      clearTimeout(timer);
      o.signal?.removeEventListener("abort", cancel);
    }
  }

  has(address: string): boolean {
    return (this.until.get(address) ?? 0) > Date.now();
  }

  /** watch runs a call, and aborts it if the agent turns out to be hung. */
  async watch<T>(address: string, agent: Transport, call: (signal: AbortSignal) => Promise<T>): Promise<T> {
    const abandon = new AbortController();
    const timer = setTimeout(() => {
      // An empty request is refused without side effects, and any response shows that the agent is alive.
      createClient(DataService, agent).ack({}, { timeoutMs: probeTimeoutMs }).catch((err: unknown) => {
        if (ConnectError.from(err).code === Code.DeadlineExceeded) {
          this.until.set(address, Date.now() + hungForMs);
          abandon.abort(new Error("the agent does not respond"));
        }
      });
    }, probeAfterMs);
    try {
      return await call(abandon.signal);
    } finally {
      clearTimeout(timer);
    }
  }
}

/** release shortens the reservations of a consume's response to the minimum. */
async function release(agent: Transport, topic: string, response: unknown, signal: AbortSignal): Promise<void> {
  if (isMessage(response, ConsumeResponseSchema) && response.records.length > 0) {
    const request = { topic, receipts: response.records.map((r) => r.receipt), visibilityTimeout: { seconds: 1n } };
    await createClient(DataService, agent).extend(request, { signal, timeoutMs: lateAnswerMs });
  }
}
