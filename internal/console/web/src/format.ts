import { type Duration, type Timestamp, timestampDate } from "@bufbuild/protobuf/wkt";
import type { Partition } from "./gen/naradplane/v1/types_pb";

export const none = "–";
const numbers = new Intl.NumberFormat("en");
export const count = (n: number | bigint) => numbers.format(n);
export const plural = (n: number | bigint, noun: string) => `${count(n)} ${noun}${Number(n) === 1 ? "" : "s"}`;
export const partitionName = (p?: Partition) => `${p?.topic || "(deleted)"}/${p?.index}`;
export const time = (t?: Timestamp) => (t ? timestampDate(t).toLocaleString("sv") : none);
export const milliseconds = (d: Duration) => Number(d.seconds) * 1000 + d.nanos / 1e6;
export const duration = (d?: Duration) => (d ? elapsed(milliseconds(d)) : none);
export const rate = (n?: bigint) => (n ? `${bytes(n)}/s` : none);

/** Turns an enum name such as CATCHING_UP into "Catching up". */
export const words = (name = "UNKNOWN") => name.charAt(0) + name.slice(1).toLowerCase().replaceAll("_", " ");

const rounded = (n: number) => Number(n.toFixed(n < 10 ? 1 : 0));

export function bytes(size: bigint = 0n): string {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
  const power = Math.floor(Math.log2(Math.max(1, Number(size))) / 10);
  return `${rounded(Number(size) / 1024 ** power)} ${units[power]}`;
}

export function elapsed(ms: number): string {
  if (ms < 1000) return `${rounded(ms)} ms`;
  if (ms < 120_000) return `${rounded(ms / 1000)} s`;
  if (ms < 3_600_000) return `${rounded(ms / 60_000)} min`;
  if (ms < 172_800_000) return `${rounded(ms / 3_600_000)} h`;
  return `${rounded(ms / 86_400_000)} days`;
}

/** Quotes the arguments of a command for a POSIX shell. */
export function commandLine(args: string[]): string {
  const quote = (arg: string) => (/^[\w./=-]+$/.test(arg) ? arg : `'${arg.replaceAll("'", "'\\''")}'`);
  return args.map(quote).join(" ");
}
