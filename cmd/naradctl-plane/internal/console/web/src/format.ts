import { type Duration, type Timestamp, timestampDate } from "@bufbuild/protobuf/wkt";
import type { Partition } from "./gen/naradplane/v1/types_pb";

/** Formats a number. A lower bound passes Math.floor, so that rounding does not overstate it. */
export type Format = (n: number | bigint, round?: (x: number) => number) => string;

export const none = "–";
const numbers = new Intl.NumberFormat("en");
export const count = (n: number | bigint) => numbers.format(n);
export const plural = (n: number | bigint, noun: string) => `${count(n)} ${noun}${Number(n) === 1 ? "" : "s"}`;
export const partitionName = (p?: Partition) => `${p?.topic || "(deleted)"}/${p?.index}`;
export const time = (t?: Timestamp) => (t ? timestampDate(t).toLocaleString("sv") : none);
export const milliseconds = (d: Duration) => Number(d.seconds) * 1000 + d.nanos / 1e6;
export const duration = (d?: Duration) => (d ? elapsed(milliseconds(d)) : none);
/** Omits fractions of a second, which would change with every refresh. */
export const ago = (d: Duration) => (d.seconds < 1n ? "< 1 s ago" : `${elapsed(Number(d.seconds) * 1000)} ago`);
export const perSecond: Format = (n, round) => `${bytes(n, round)}/s`;
/** Rounds down, so that only a full disk shows 100%, and the filter for a minimum agrees with the figure. */
export const percent: Format = (n) => `${Math.floor(Number(n))}%`;

/** Compares digits as numbers, so that node-2 precedes node-10. */
export const compareNames = new Intl.Collator("en", { numeric: true }).compare;

/** Turns an enum name such as CATCHING_UP into "Catching up". */
export const words = (name = "UNKNOWN") => name.charAt(0) + name.slice(1).toLowerCase().replaceAll("_", " ");

/** Shortens "node node-3" to "node-3" in a sentence from the cluster. The flag in "--node node-3" stays. */
export const prose = (text = "") => text.replace(/(?<=^|[\s(])node (?=node[-_.\d])/gi, "");

const rounded = (n: number, round = Math.round) => (n < 10 ? round(n * 10) / 10 : round(n));

export const bytes: Format = (size, round) => {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
  const power = Math.floor(Math.log2(Math.max(1, Number(size))) / 10);
  return `${rounded(Number(size) / 1024 ** power, round)} ${units[power]}`;
};

export function elapsed(ms: number, round = Math.round): string {
  if (ms < 1000) return `${rounded(ms, round)} ms`;
  if (ms < 120_000) return `${rounded(ms / 1000, round)} s`;
  if (ms < 3_600_000) return `${rounded(ms / 60_000, round)} min`;
  if (ms < 172_800_000) return `${rounded(ms / 3_600_000, round)} h`;
  return `${rounded(ms / 86_400_000, round)} days`;
}

/** Quotes the arguments of a command for a POSIX shell. */
export function commandLine(args: string[]): string {
  const quote = (arg: string) => (/^[\w./=-]+$/.test(arg) ? arg : `'${arg.replaceAll("'", "'\\''")}'`);
  return args.map(quote).join(" ");
}
