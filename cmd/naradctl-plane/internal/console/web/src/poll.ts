import { Code, ConnectError } from "@connectrpc/connect";
import { createContext } from "preact";
import { useContext, useEffect, useState } from "preact/hooks";

export interface Poll<T> {
  /** The last successful result. It is kept after a failure, unless the object is gone. */
  data?: T;
  updated?: Date;
  error?: ConnectError;
  /** The data answers an earlier request, such as another filter. */
  outdated?: boolean;
}

/** Whether the cluster status says that there is no leader. Other calls then hang, so their data is stale. */
export const Leaderless = createContext(false);
const noLeader = new ConnectError("The controllers have no leader.", Code.Unavailable);

const maxBackoffMs = 5000;

/**
 * Calls load repeatedly, one call at a time, while the tab is visible. It restarts when a key changes. The data counts
 * as stale once a call has taken staleAfterMs.
 */
export function usePoll<T>(
  load: () => Promise<T>,
  keys: (string | number | bigint | boolean | undefined)[] = [],
  { intervalMs = 500, staleAfterMs = 3000 } = {},
): Poll<T> {
  const [state, setState] = useState<Poll<T> & { key?: string }>({});
  const key = JSON.stringify(keys.map(String));
  useEffect(() => {
    let active = true;
    let timer = 0;
    const fail = (error: ConnectError) => {
      const gone = error.code === Code.NotFound || error.code === Code.InvalidArgument;
      if (active) setState((old) => (gone || old.key !== key ? { error, key } : { ...old, error }));
    };
    const refresh = async () => {
      const slow = setTimeout(fail, staleAfterMs, new ConnectError("Waiting for a response from the cluster"));
      try {
        const data = await load();
        if (active) setState({ data, updated: new Date(), key });
      } catch (error) {
        fail(ConnectError.from(error));
      }
      clearTimeout(slow);
    };
    const tick = async () => {
      const start = performance.now();
      if (!document.hidden) await refresh();
      // Slow calls are repeated less often, so that an open console does not keep the leader of a large cluster busy.
      const backoff = Math.min(4 * (performance.now() - start), maxBackoffMs);
      if (active) timer = window.setTimeout(() => void tick(), Math.max(intervalMs, backoff));
    };
    void tick();
    return () => {
      active = false;
      clearTimeout(timer);
    };
  }, [key]);
  const leaderless = useContext(Leaderless);
  return { ...state, error: leaderless ? noLeader : state.error, outdated: !leaderless && state.key !== key };
}
