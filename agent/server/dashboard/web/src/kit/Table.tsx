import { ArrowDown, ArrowUp } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";

export interface Column<T> {
  title: string;
  cell: (row: T) => ComponentChildren;
  /** Appears in place of the title. */
  header?: ComponentChildren;
  /** Makes the column sortable by this value. */
  sort?: (row: T) => string | number;
  /** The first click sorts the largest value to the top. */
  descending?: boolean;
  /** A CSS width. */
  width?: string;
  align?: "right";
  /** Hides the column on that device and on smaller ones. */
  hide?: "phone" | "tablet" | "laptop";
  /** Lets long text wrap. It has no effect in a virtual table. */
  wrap?: boolean;
  /** The column holds buttons. Only screen readers get its title. */
  actions?: boolean;
}

interface TableProps<T> {
  /** The accessible name. */
  label: string;
  rows: T[];
  rowKey: (row: T) => string | number;
  /** Entries that are false are left out. */
  columns: (Column<T> | false)[];
  /** The title of the column that sorts the rows at first. */
  sortBy?: string;
  /** Appears in place of a table without rows. */
  empty?: ComponentChildren;
  /** Renders only the rows near the viewport. All rows get one height, and columns should have a width. */
  virtual?: boolean;
  /** On a phone, shows each row as a list of its values. For a table whose columns are all needed. */
  stacked?: boolean;
}

const rowHeight = 40; // as in kit.css
const overscan = 10;
const collator = new Intl.Collator("en", { numeric: true });

function compare(a: string | number, b: string | number): number {
  return typeof a === "number" && typeof b === "number" ? a - b : collator.compare(String(a), String(b));
}

const classOf = <T,>({ align, hide, wrap, actions }: Column<T>) =>
  [align, hide && `hide-${hide}`, wrap && "wrap", actions && "actions"].filter(Boolean).join(" ");

export function Table<T>({ label, rows, rowKey, sortBy, empty, virtual, stacked, ...props }: TableProps<T>) {
  const columns = props.columns.filter((column) => column !== false);
  const [order, setOrder] = useState({ title: sortBy, descending: false });
  const sorted = useMemo(() => {
    const key = columns.find((column) => column.title === order.title)?.sort;
    return key ? [...rows].sort((a, b) => (order.descending ? -1 : 1) * compare(key(a), key(b))) : rows;
  }, [rows, order, props.columns]);
  if (rows.length === 0 && empty) return <>{empty}</>;

  const header = (column: Column<T>) => {
    const { title, sort, width, actions } = column;
    const current = order.title === title;
    const Arrow = order.descending ? ArrowDown : ArrowUp;
    const direction = order.descending ? "descending" : "ascending";
    return (
      <th key={title} scope="col" class={classOf(column)} style={{ width }} aria-sort={current ? direction : undefined}>
        {sort ? (
          <button
            type="button"
            onClick={() => setOrder({ title, descending: current ? !order.descending : !!column.descending })}
          >
            {title}
            {current && <Arrow aria-hidden />}
          </button>
        ) : (
          (column.header ?? <span class={actions ? "visually-hidden" : undefined}>{title}</span>)
        )}
      </th>
    );
  };
  const row = (item: T, index: number) => (
    <tr key={rowKey(item)} aria-rowindex={virtual ? index + 2 : undefined}>
      {columns.map((column) => (
        <td key={column.title} class={classOf(column)} data-title={stacked ? column.title : undefined}>
          {column.cell(item)}
        </td>
      ))}
    </tr>
  );
  return (
    <div
      class={virtual ? "table virtual" : stacked ? "table stacked" : "table"}
      role="group"
      aria-label={label}
      tabIndex={virtual ? undefined : 0}
    >
      <table aria-label={label} aria-rowcount={virtual ? rows.length + 1 : undefined}>
        <thead>
          <tr aria-rowindex={virtual ? 1 : undefined}>{columns.map(header)}</tr>
        </thead>
        {virtual ? <VirtualBody rows={sorted} row={row} /> : <tbody>{sorted.map(row)}</tbody>}
      </table>
    </div>
  );
}

/** Renders the rows near the viewport, between two spacers that stand for the others. */
function VirtualBody<T>({ rows, row }: { rows: T[]; row: (item: T, index: number) => ComponentChildren }) {
  const body = useRef<HTMLTableSectionElement>(null);
  const [scrolledRows, setScrolledRows] = useState(0);
  const [visibleRows, setVisibleRows] = useState(0);
  useLayoutEffect(() => {
    const measure = () => {
      setScrolledRows(Math.floor(-body.current!.getBoundingClientRect().top / rowHeight));
      setVisibleRows(Math.ceil(innerHeight / rowHeight));
    };
    measure();
    addEventListener("scroll", measure, { passive: true });
    addEventListener("resize", measure);
    return () => {
      removeEventListener("scroll", measure);
      removeEventListener("resize", measure);
    };
  }, [rows.length]);
  const first = Math.max(0, Math.min(scrolledRows, rows.length - visibleRows) - overscan);
  const end = Math.min(rows.length, first + visibleRows + 2 * overscan);
  // Preact skips an element that it has seen before, so scrolling renders only the rows that appear.
  const rendered = useMemo<ComponentChildren[]>(() => [], [rows, row]);
  const spacer = (count: number) =>
    count > 0 && (
      <tr class="spacer" aria-hidden style={{ height: `${count * rowHeight}px` }}>
        <td />
      </tr>
    );
  return (
    <tbody ref={body}>
      {spacer(first)}
      {rows.slice(first, end).map((item, index) => (rendered[first + index] ??= row(item, first + index)))}
      {spacer(rows.length - end)}
    </tbody>
  );
}
