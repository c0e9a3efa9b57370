import { timestampMs } from "@bufbuild/protobuf/wkt";
import { useState } from "preact/hooks";
import { cluster, paged } from "../api";
import { Card, Live } from "../components";
import { Figure, atLeastIf, exact } from "../figures";
import { bytes, elapsed, milliseconds, perSecond } from "../format";
import type { Throughput } from "../gen/naradplane/v1/cluster_service_pb";
import { usePoll } from "../poll";

const minSpanMs = 10 * 60_000;
const clock = (ms: number) => new Date(ms).toLocaleTimeString("sv");

export function CopyThroughput() {
  const load = () => paged({ moves: 0, blocked: 0 }, (o) => cluster.listMoves({ throughput: true }, o));
  const poll = usePoll(load, [], { intervalMs: 2500 });
  return (
    <Card title="Copy throughput" note="All nodes">
      <Live poll={poll} quiet>
        {({ throughput }) =>
          throughput ? <Chart of={throughput} /> : <p class="empty">Unknown: the leader runs an older version.</p>
        }
      </Live>
    </Card>
  );
}

function Chart({ of: t }: { of: Throughput }) {
  const [pointer, setPointer] = useState<number>();
  const all = t.bytesPerSecond.map(Number);
  if (!t.start || !t.step || all.length === 0) return <p class="empty">The leader has only just begun to measure.</p>;
  const step = milliseconds(t.step);
  const firstCopy = all.findIndex(Boolean);
  if (firstCopy < 0) {
    const text = t.incomplete
      ? "Unknown: older agents do not report it."
      : `Nothing was copied in the last ${elapsed(all.length * step)}.`;
    return <p class="empty">{text}</p>;
  }
  // Idle time before the first copy is cut off, so that a short drain is not squeezed into a corner.
  const skipped = Math.max(0, Math.min(firstCopy - 1, all.length - Math.ceil(minSpanMs / step)));
  const rates = all.slice(skipped);
  const start = timestampMs(t.start) + skipped * step;
  const peak = Math.max(...rates);
  const top = 2 ** Math.ceil(Math.log2(peak * 1.05));
  const line = rates.map((rate, i) => `${i ? "V" : "M0 "}${(100 * (1 - rate / top)).toFixed(1)}h1`).join("");
  const total = rates.reduce((sum, rate) => sum + rate, 0) * (step / 1000);
  const span = elapsed(rates.length * step);
  const at = pointer === undefined ? undefined : Math.min(rates.length - 1, Math.floor(pointer * rates.length));
  const point = (e: PointerEvent & { currentTarget: Element }) => {
    const box = e.currentTarget.getBoundingClientRect();
    setPointer(Math.max(0, (e.clientX - box.left) / box.width));
  };
  return (
    <div class="chart">
      <div class="chart-scale">
        {[top, top / 2, 0].map((rate) => (
          <span key={rate}>{perSecond(rate)}</span>
        ))}
      </div>
      <svg
        role="img"
        aria-label={`Copy throughput in the last ${span}, most recently ${perSecond(rates.at(-1) ?? 0)}`}
        viewBox={`0 0 ${rates.length} 100`}
        preserveAspectRatio="none"
        onPointerMove={point}
        onPointerLeave={() => setPointer(undefined)}
      >
        <path class="grid" d={[0, 50, 100].map((y) => `M0 ${y}h${rates.length}`).join("")} />
        <path class="area" d={`${line}V100H0Z`} />
        <path class="line" d={line} />
        {at !== undefined && <path class="line" d={`M${at + 0.5} 0V100`} />}
      </svg>
      <div class="chart-foot">
        <span>{clock(start)}</span>
        <span>{clock(start + rates.length * step)}</span>
      </div>
      <p>
        {at === undefined ? (
          <>
            Peak <Figure name="throughput-peak" of={atLeastIf(t.incomplete, exact(peak, perSecond))} />;{" "}
            <Figure name="throughput-total" of={atLeastIf(t.incomplete, exact(total, bytes))} /> copied in {span}
          </>
        ) : (
          <>
            {clock(start + at * step)}:{" "}
            <Figure name="throughput" of={atLeastIf(t.incomplete, exact(rates[at] ?? 0, perSecond))} />
          </>
        )}
      </p>
    </div>
  );
}
