// Presentational building blocks shared by all views.
import { Code } from "@connectrpc/connect";
import type { ComponentChildren } from "preact";
import { none, partitionName, prose } from "./format";
import type { Partition } from "./gen/naradplane/v1/types_pb";
import type { Poll } from "./poll";

type Children = { children?: ComponentChildren };

// Each tone has its own symbol, so that no state depends on color alone.
const symbols = { ok: "✓", busy: "→", warn: "▲", bad: "✕", idle: "■", vague: "?", note: "i" };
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

interface CardProps extends Children {
  title: string;
  note?: ComponentChildren;
  /** The page has no other card, so the page's title serves as the card's title. */
  untitled?: boolean;
}

export function Card({ title, note, untitled, children }: CardProps) {
  return (
    <section class="card" aria-label={title}>
      <div class="card-head">
        {!untitled && <h2>{title}</h2>}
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
          {prose(text)}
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

interface LiveProps<T> {
  poll: Poll<T>;
  /** Another part of the page raises the alert. */
  quiet?: boolean;
  children: (data: T) => ComponentChildren;
}

/** Renders the latest result of a poll, and says so if it is stale. */
export function Live<T>({ poll: { data, error, updated, outdated }, quiet, children }: LiveProps<T>) {
  const disconnected = error?.code === Code.Unknown && error.cause instanceof TypeError;
  const problem = disconnected ? "The console server is unreachable. Is naradctl-plane ui running?" : error?.rawMessage;
  const since = updated && `Stale data from ${updated.toLocaleTimeString("sv")}`;
  return (
    <>
      {error &&
        (quiet ? (
          <p class="muted">{since ? `${since}.` : `Unknown. ${problem}`}</p>
        ) : (
          <p role="alert" class="notice warn">
            {since && <strong>{since}, retrying. </strong>}
            {problem}
          </p>
        ))}
      {data ? (
        <div class={error ? "stack stale" : "stack"} data-loading={outdated ? "" : undefined}>
          {children(data)}
        </div>
      ) : (
        !error && (
          <p class="empty" data-loading="">
            Loading…
          </p>
        )
      )}
    </>
  );
}
