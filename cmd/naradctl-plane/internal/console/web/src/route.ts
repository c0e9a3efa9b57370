// The view, its filters and its page are kept in the URL fragment, so that every screen has a link.
import { useEffect, useState } from "preact/hooks";

function current() {
  const [path = "", query] = location.hash.slice(2).split("?");
  return { path, query: new URLSearchParams(query) };
}

/** Returns the path's segments, and renders again whenever the fragment changes. */
export function useRoute(): string[] {
  const [, setHash] = useState(location.hash);
  useEffect(() => {
    const update = () => setHash(location.hash);
    addEventListener("hashchange", update);
    update();
    return () => removeEventListener("hashchange", update);
  }, []);
  return current().path.split("/");
}

export const param = (name: string) => current().query.get(name) ?? "";
/** Returns a parameter as an unsigned 32-bit integer, which is what the API takes. */
export const numberParam = (name: string) => Math.min(Math.max(0, Math.trunc(Number(param(name))) || 0), 2 ** 32 - 1);

export function setParams(values: Record<string, string | number>) {
  const { path, query } = current();
  for (const [name, value] of Object.entries(values)) {
    if (value) query.set(name, String(value));
    else query.delete(name);
  }
  location.replace(`#/${path}${query.size ? "?" : ""}${query}`);
}
