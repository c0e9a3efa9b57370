import { request as httpRequest } from "node:http";
import { request as httpsRequest, type RequestOptions } from "node:https";
import { ConnectError, type Interceptor } from "@connectrpc/connect";

/** clusterHeader lists a cluster's ID and the IDs from before each restore, separated by commas. */
const clusterHeader = "naradplane-cluster";
const surveyTimeoutMs = 1000;
/** How long the refusals of one cluster's daemons cause no further survey. */
const resurveyAfterMs = 1000;

/** related reports whether two values of the cluster header have an ID in common. */
export function related(a: string, b: string): boolean {
  const others = b.split(/, */);
  return a.split(/, */).some((id) => id !== "" && others.includes(id));
}

/** StrayError means that a daemon of another cluster has refused a request. Its address counts as unreachable. */
class StrayError extends Error {
  readonly code = "EHOSTUNREACH";

  constructor(cluster: string) {
    super(`the daemon there belongs to another cluster (${cluster.split(",")[0]})`);
    this.name = "StrayError";
  }
}

/**
 * Learner names the client's cluster in each request. It learns the ID from the configured controllers, and changes it
 * only when a majority of them belongs to another cluster, which has then been rebuilt at the same addresses.
 */
export class Learner {
  /** The value of the cluster header; empty while it is unknown. */
  cluster = "";
  private first?: Promise<void>;
  private last?: { stray: string; survey: Promise<void>; until: number };

  constructor(
    private readonly controllers: string[],
    private readonly secure: boolean,
    private readonly optionsFor: (address: string) => RequestOptions,
  ) {}

  /** at returns the interceptor for the requests to an address. */
  at(address: string): Interceptor {
    const toController = this.controllers.includes(address);
    return (next) => async (req) => {
      if (toController && this.controllers.length > 2) {
        // The first controller to be called may be a stray. It takes two others to outvote it.
        await (this.first ??= this.followMajority());
      }
      // A stream's request can be read only once, so it is not sent again. Its watch reconnects instead.
      for (let mayResend = !req.stream; ; mayResend = false) {
        const named = this.cluster;
        if (named !== "") {
          req.header.set(clusterHeader, named);
        }
        try {
          const res = await next(req);
          if (toController) {
            this.cluster ||= res.header.get(clusterHeader) ?? "";
          }
          return res;
        } catch (err) {
          const other = err instanceof ConnectError ? err.metadata.get(clusterHeader) ?? "" : "";
          if (named === "" || other === "" || related(named, other)) {
            throw err;
          }
          await this.relearn(other);
          if (!mayResend || !related(this.cluster, other)) {
            throw new StrayError(other);
          }
        }
      }
    };
  }

  /** relearn surveys the controllers after a refusal. Concurrent callers share one survey. */
  private async relearn(stray: string): Promise<void> {
    if (this.last?.stray !== stray || Date.now() >= this.last.until) {
      const last = { stray, survey: this.followMajority(), until: Infinity };
      this.last = last;
      await last.survey;
      last.until = Date.now() + resurveyAfterMs;
    }
    await this.last.survey;
  }

  /**
   * followMajority adopts the cluster of most controllers. A controller that does not answer counts against a change,
   * because a stray may be the only one that answers during an outage.
   */
  private async followMajority(): Promise<void> {
    const end = new AbortController();
    const timer = setTimeout(() => end.abort(), surveyTimeoutMs);
    const answers: string[] = [];
    await Promise.allSettled(this.controllers.map(async (address) => {
      const cluster = await this.clusterAt(address, end.signal);
      answers.push(cluster);
      if (2 * answers.filter((other) => related(cluster, other)).length > this.controllers.length) {
        this.cluster = cluster;
        end.abort();
      }
    }));
    clearTimeout(timer);
  }

  /** clusterAt returns the cluster header of a controller. Even a refusal has that header, so no token is sent. */
  private clusterAt(address: string, signal: AbortSignal): Promise<string> {
    const [request, scheme] = this.secure ? [httpsRequest, "https"] : [httpRequest, "http"];
    return new Promise((resolve, reject) => {
      request(`${scheme}://${address}/healthz`, { ...this.optionsFor(address), method: "HEAD", signal }, (res) => {
        res.destroy();
        resolve(String(res.headers[clusterHeader] ?? ""));
      }).on("error", reject).end();
    });
  }
}
