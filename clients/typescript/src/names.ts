import { lookup, type LookupAddress } from "node:dns";
import { isIP, type LookupFunction } from "node:net";
import { setTimeout as wait } from "node:timers/promises";

/** firstLookupMs lets the resolver try three nameservers, for its default of 5 s each. */
const firstLookupMs = 15_000;
/** laterLookupMs is how long a connection waits for a lookup before it uses the previous result. */
const laterLookupMs = 250;

/** Name resolves one host outside the timeout of an attempt, which a dead first nameserver would use up. */
export class Name {
  private known: LookupAddress[] = [];
  private failure: NodeJS.ErrnoException | null = null;
  private pending?: Promise<void>;
  private first?: Promise<void>;

  constructor(private readonly host: string, private readonly resolve: LookupFunction = lookup) {}

  /** ready waits for the first lookup. The attempt that follows reports its failure. */
  async ready(signal?: AbortSignal): Promise<void> {
    if (isIP(this.host) === 0 && this.known.length === 0) {
      await within(this.first ??= this.refresh(), firstLookupMs, signal);
    }
  }

  /** lookup is the socket option of that name. */
  readonly lookup: LookupFunction = (_host, options, callback) => {
    const fresh = this.refresh();
    void (this.known.length > 0 ? within(fresh, laterLookupMs) : fresh).then(() => {
      const [first] = this.known;
      if (first === undefined) {
        callback(this.failure, []);
      } else if (options.all === true) {
        callback(null, this.known);
      } else {
        callback(null, first.address, first.family);
      }
    });
  };

  private refresh(): Promise<void> {
    return this.pending ??= new Promise<void>((done) => {
      this.resolve(this.host, { all: true }, (err, addresses) => {
        this.failure = err;
        this.known = err === null && typeof addresses !== "string" ? addresses : [];
        done();
      });
    }).finally(() => {
      this.pending = undefined;
    });
  }
}

/** within waits for a promise, but no longer than ms or until the signal aborts. */
async function within(promise: Promise<void>, ms: number, signal?: AbortSignal): Promise<void> {
  const over = new AbortController();
  const end = signal === undefined ? over.signal : AbortSignal.any([over.signal, signal]);
  await Promise.race([promise, wait(ms, undefined, { signal: end }).catch(() => undefined)]);
  over.abort();
}
