import { Code, ConnectError, createClient, type Transport } from "@connectrpc/connect";
import { DataService } from "./gen/naradnode/v1/data_service_pb.js";

// An agent that is slow to answer a produce is probed. A plain timeout would also resend, and so duplicate, the
// records of a merely busy agent.
const probeAfterMs = 200;
const probeTimeoutMs = 800;
const hungForMs = 5000;

/** HungAgents detects and remembers agents that have stopped responding. */
export class HungAgents {
  private readonly until = new Map<string, number>();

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
