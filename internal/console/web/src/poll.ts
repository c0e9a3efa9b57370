import { Code, ConnectError } from "@connectrpc/connect";
import { useEffect, useState } from "preact/hooks";

export interface Poll<T> {
  /** The last successful result. It is kept after a failure, unless the object is gone. */
  data?: T;
  updated?: Date;
  error?: ConnectError;
}

const staleAfterMs = 3000;

/** Calls load repeatedly, one call at a time, while the tab is visible. It restarts when a key changes. */
export function usePoll<T>(load: () => Promise<T>, keys: unknown[] = [], intervalMs = 500): Poll<T> {
  const [state, setState] = useState<Poll<T>>({});
  useEffect(() => {
    let active = true;
    let timer = 0;
    const fail = (error: ConnectError) => {
      const gone = error.code === Code.NotFound || error.code === Code.InvalidArgument;
      if (active) setState((old) => (gone ? { error } : { ...old, error }));
    };
    const refresh = async () => {
      const slow = setTimeout(fail, staleAfterMs, new ConnectError("Waiting for a response from the cluster"));
      try {
        const data = await load();
        if (active) setState({ data, updated: new Date() });
      } catch (error) {
        fail(ConnectError.from(error));
      }
      clearTimeout(slow);
    };
    const tick = async () => {
      if (!document.hidden) await refresh();
      if (active) timer = window.setTimeout(() => void tick(), intervalMs);
    };
    void tick();
    return () => {
      active = false;
      clearTimeout(timer);
    };
  }, keys);
  return state;
}
