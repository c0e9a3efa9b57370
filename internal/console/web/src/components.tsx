// Presentational building blocks shared by all views.
import { Code } from "@connectrpc/connect";
import type { ComponentChildren } from "preact";
import { pageSize } from "./api";
import { count, none, partitionName } from "./format";
import type { Partition } from "./gen/naradplane/v1/types_pb";
import type { Poll } from "./poll";
import { numberParam, setParams } from "./route";

type Children = { children?: ComponentChildren };

// Each tone has its own symbol, so that no state depends on color alone.
const symbols = { ok: "✓", busy: "→", warn: "▲", bad: "✕", idle: "■" };
export type Tone = keyof typeof symbols;

export function Badge({ tone, children }: Children & { tone: Tone }) {
  return (
    <span class={`badge ${tone}`}>
      <span aria-hidden="true">{symbols[tone]}</span>
      {children}
    </span>
  );
}

export function Title({ text, badge, children }: Children & { text: string; badge?: ComponentChildren }) {
  return (
    <div class="title">
      <h1>{text}</h1>
      {badge}
      <div class="actions">{children}</div>
    </div>
  );
}

export function Card({ title, note, children }: Children & { title: string; note?: string }) {
  return (
    <section class="card" aria-label={title}>
      <div class="card-head">
        <h2>{title}</h2>
        <span class="muted">{note}</span>
      </div>
      {children}
    </section>
  );
}

export function Facts({ of, large }: { of: Record<string, ComponentChildren>; large?: boolean }) {
  return (
    <dl class={large ? "stats" : "facts"}>
      {Object.entries(of).map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value === "" ? none : (value ?? none)}</dd>
        </div>
      ))}
    </dl>
  );
}

export function Bar({ value = 0, max, label }: { value?: number | bigint; max?: number | bigint; label: string }) {
  return <progress aria-label={label} value={Number(value)} max={Number(max) || 1} />;
}

export function Command({ text }: { text?: string }) {
  if (!text) return null;
  return (
    <div class="command">
      <code>{text}</code>
      <button type="button" onClick={() => void navigator.clipboard.writeText(text)}>
        Copy
      </button>
    </div>
  );
}

export function Notices({ texts, tone = "warn" }: { texts: (string | undefined)[]; tone?: Tone }) {
  return (
    <>
      {texts.filter(Boolean).map((text, i) => (
        <p key={i} class={`notice ${tone}`}>
          {text}
        </p>
      ))}
    </>
  );
}

export const NodeLink = ({ id }: { id?: string }) => (id ? <a href={`#/nodes/${id}`}>{id}</a> : <>{none}</>);
export const Route = ({ from, to }: { from?: string; to?: string }) => (
  <span class="nowrap">
    <NodeLink id={from} /> → <NodeLink id={to} />
  </span>
);
export const PartitionLink = ({ of }: { of?: Partition }) => (
  <a href={`#/topics/${partitionName(of)}`}>{partitionName(of)}</a>
);

interface TableProps<T> {
  rows: T[];
  columns: Record<string, (row: T) => ComponentChildren>;
  empty: ComponentChildren;
}

export function Table<T>({ rows, columns, empty }: TableProps<T>) {
  if (rows.length === 0) return <div class="empty">{empty}</div>;
  return (
    <div class="scroll" tabIndex={0}>
      <table>
        <thead>
          <tr>
            {Object.keys(columns).map((name) => (
              <th key={name}>{name}</th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row, i) => (
            <tr key={i}>
              {Object.entries(columns).map(([name, cell]) => (
                <td key={name}>{cell(row)}</td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

/** Pages through a list whose offset is the URL parameter name. */
export function Pager({ name, total }: { name: string; total: number }) {
  const offset = numberParam(name);
  if (offset === 0 && total <= pageSize) return null;
  const previous = Math.max(0, Math.min(offset, total) - pageSize);
  return (
    <div class="actions pager">
      <span class="muted">
        {count(Math.min(offset + 1, total))}–{count(Math.min(offset + pageSize, total))} of {count(total)}
      </span>
      <button disabled={offset === 0} onClick={() => setParams({ [name]: previous })}>
        Previous
      </button>
      <button disabled={offset + pageSize >= total} onClick={() => setParams({ [name]: offset + pageSize })}>
        Next
      </button>
    </div>
  );
}

/** Renders the latest result of a poll, and says so if it is stale. */
export function Live<T>({ poll, children }: { poll: Poll<T>; children: (data: T) => ComponentChildren }) {
  const { data, error, updated } = poll;
  const disconnected = error?.code === Code.Unknown && error.cause instanceof TypeError;
  return (
    <>
      {error && (
        <p role="alert" class="notice warn">
          {updated && <strong>Stale data from {updated.toLocaleTimeString("sv")}, retrying. </strong>}
          {disconnected ? "The console server is unreachable. Is naradctl-plane ui running?" : error.rawMessage}
        </p>
      )}
      {data ? (
        <div class={error ? "stack stale" : "stack"}>{children(data)}</div>
      ) : (
        !error && <p class="empty">Loading…</p>
      )}
    </>
  );
}
