// Tables, and the controls that sort, filter and page them. Their state is kept in the URL.
import type { ComponentChildren } from "preact";
import { pageSize } from "./api";
import { count, none } from "./format";
import { numberParam, param, setParams } from "./route";

/** Maps the names of the sortable columns to the API's sort keys. The first is the default. */
export type Orders<O> = Record<string, O>;

/** Returns a column's name in the URL. Nodes and partitions share "disk-use", which bookmarks rely on. */
const slug = (name: string) => name.replace("Owner's ", "").toLowerCase().replaceAll(" ", "-");

/** Returns the order in the URL parameter sort: a column, with a leading minus sign if it is descending. */
export function sorting<O>(orders: Orders<O>) {
  const sort = param("sort");
  const names = Object.keys(orders);
  const chosen = names.find((name) => slug(name) === sort.replace(/^-/, ""));
  const column = chosen ?? names[0] ?? "";
  return { column, order: orders[column], descending: chosen !== undefined && sort.startsWith("-") };
}

const sortParam = (column: string, descending: boolean) => `${descending ? "-" : ""}${slug(column)}`;

/** A list that the server sorts and filters. name is the URL parameter of its offset. */
export interface List {
  name: string;
  orders: Orders<unknown>;
}

const nameColumns = ["Node", "Owner", "Partition", "Topic"];

function Heading({ column, list }: { column: string; list?: List }) {
  if (!list || !(column in list.orders)) return <th>{column}</th>;
  const now = sorting(list.orders);
  const active = now.column === column;
  // Except for names, the first click puts the largest or worst on top.
  const descending = active ? !now.descending : !nameColumns.includes(column);
  return (
    <th aria-sort={active ? (now.descending ? "descending" : "ascending") : undefined}>
      <button onClick={() => setParams({ sort: sortParam(column, descending), [list.name]: 0 })}>
        {column}
        <span aria-hidden="true">{active ? (now.descending ? "↓" : "↑") : "↕"}</span>
      </button>
    </th>
  );
}

interface TableProps<T> {
  rows: T[];
  columns: Record<string, (row: T) => ComponentChildren>;
  empty: ComponentChildren;
  /** Identifies a row, so that it keeps the keyboard focus when the list changes. */
  id?: (row: T) => string | undefined;
  /** The columns that get a line of their own on a phone, where each row is a block of labelled values. */
  wide?: string[];
  list?: List;
}

export function Table<T>({ rows, columns, empty, id, wide = [], list }: TableProps<T>) {
  if (rows.length === 0) return <div class="empty">{empty}</div>;
  return (
    <div class="scroll" tabIndex={0}>
      <table>
        <thead>
          <tr>
            {Object.keys(columns).map((name) => (
              <Heading key={name} column={name} list={list} />
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row, i) => (
            <tr key={id?.(row) ?? i} data-row={id?.(row)}>
              {Object.entries(columns).map(([name, cell]) => {
                const content = cell(row);
                const layout = content === none ? "blank" : wide.includes(name) ? "wide" : undefined;
                return (
                  <td key={name} data-label={name} class={layout}>
                    {content}
                  </td>
                );
              })}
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
        {offset < total ? `${count(offset + 1)}–${count(Math.min(offset + pageSize, total))}` : "None"} of{" "}
        {count(total)}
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

/** Returns the API's filters for the URL parameters size, in MiB, and disk, in percent. */
export function thresholds() {
  const mebibytes = Math.min(Math.max(0, Number(param("size")) || 0), 2 ** 40);
  return { minBytes: BigInt(Math.ceil(mebibytes * 2 ** 20)), minDiskPercent: numberParam("disk") };
}

/** Returns the choice that the URL parameter state names. */
export const chosenState = <S,>(states: Record<string, S>) =>
  Object.entries(states).find(([name]) => slug(name) === param("state"))?.[1];

export const isFiltered = () => ["prefix", "state", "size", "disk"].some(param);

/** The controls of a list. With states, it can also be filtered by size and disk use. */
export function Filters({ list, prefix, states }: { list: List; prefix?: boolean; states?: string[] }) {
  const bind = (name: string) => ({
    value: param(name),
    onInput: (e: { currentTarget: { value: string } }) => setParams({ [name]: e.currentTarget.value, [list.name]: 0 }),
  });
  const { column, descending } = sorting(list.orders);
  return (
    <div class="list-filters">
      {prefix && (
        <label class="field">
          Name starts with
          <input type="search" {...bind("prefix")} />
        </label>
      )}
      {states && (
        <>
          <label class="field">
            State
            <select {...bind("state")}>
              <option value="">All</option>
              {states.map((state) => (
                <option key={state} value={slug(state)}>
                  {state}
                </option>
              ))}
            </select>
          </label>
          <label class="field">
            Min. size (MiB)
            <input type="number" min={0} step="any" {...bind("size")} />
          </label>
          <label class="field">
            Min. disk use {"Owner" in list.orders && "of owner "}(%)
            <input type="number" min={0} max={100} {...bind("disk")} />
          </label>
        </>
      )}
      <label class="field phone-only">
        Sort by
        <select {...bind("sort")} value={sortParam(column, descending)}>
          {Object.keys(list.orders).flatMap((name) =>
            [false, true].map((down) => (
              <option key={sortParam(name, down)} value={sortParam(name, down)}>
                {name} {down ? "↓" : "↑"}
              </option>
            )),
          )}
        </select>
      </label>
    </div>
  );
}

export const olderLeader = "The leader runs an older version: it reports no health, and ignores sorting and filters.";
