// Tables: of given rows, of a query that the hub sorts and pages, and of plain cells.
import type { ComponentChildren } from 'preact';
import { useState } from 'preact/hooks';
import { count } from '../format.ts';
import { type Cell, useSql, withSqliteRules } from '../hub/sql.ts';
import { href, setFilter, useRoute } from '../route.ts';
import { Empty, Loaded } from './basics.tsx';

export interface Column<Row> {
  title: string;
  /** A second line of the heading. */
  subtitle?: string;
  cell: (row: Row, rows: Row[]) => ComponentChildren;
  /** `number` aligns right, `fill` takes the spare width, `wide` is hidden on a phone. */
  class?: string;
  /** The SQL column that it sorts by. */
  sort?: string;
}

interface Order {
  by: string;
  descending: boolean;
}

export function Table<Row>({
  label,
  rows,
  columns,
  empty,
  order,
  isSelected,
  keyOf,
  keepsHead,
}: {
  label: string;
  rows: Row[];
  columns: Column<Row>[];
  empty?: ComponentChildren;
  order?: Order;
  isSelected?: (row: Row) => boolean;
  /** Keeps a row's open dialog with that row when others are added. */
  keyOf?: (row: Row) => string | number;
  /** Shows the headings even without rows. */
  keepsHead?: boolean;
}) {
  const none = rows.length === 0 && <Empty>{empty ?? 'None.'}</Empty>;
  if (none && !keepsHead) return none;
  const heading = ({ title, subtitle, sort, class: style }: Column<Row>) => {
    if (!order || !sort)
      return (
        <th class={style}>
          {title}
          {subtitle && <small>{subtitle}</small>}
        </th>
      );
    const isCurrent = order.by === sort;
    const descending = isCurrent ? !order.descending : /number/.test(style ?? '') || sort.endsWith('_at');
    return (
      <th class={style} aria-sort={isCurrent ? (order.descending ? 'descending' : 'ascending') : undefined}>
        <button onClick={() => setFilter({ sort: (descending ? '-' : '') + sort })}>{title}</button>
      </th>
    );
  };
  return (
    <div class="scroll" tabIndex={0} role="group" aria-label={label}>
      <table aria-label={label}>
        <thead>
          <tr>{columns.map(heading)}</tr>
        </thead>
        <tbody>
          {rows.map((row) => (
            <tr key={keyOf?.(row)} class={isSelected?.(row) ? 'selected' : undefined}>
              {columns.map((column) => (
                <td class={column.class}>{column.cell(row, rows)}</td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
      {none}
    </div>
  );
}

export function Pager({
  page,
  hasMore,
  turn,
  children,
}: {
  page: number;
  hasMore: boolean;
  turn: (page: number) => void;
  children?: ComponentChildren;
}) {
  const isPaged = page > 0 || hasMore;
  if (!isPaged && !children) return null;
  return (
    <div class="pager">
      <span>{children}</span>
      {isPaged && (
        <button type="button" disabled={page === 0} onClick={() => turn(page - 1)}>
          Previous
        </button>
      )}
      {isPaged && (
        <button type="button" disabled={!hasMore} onClick={() => turn(page + 1)}>
          Next
        </button>
      )}
    </div>
  );
}

/** One page of the items, and the pager for the others. */
export function usePage<Item>(items: Item[], size: number) {
  const [chosen, turn] = useState(0);
  // The list may have become shorter.
  const page = Math.min(chosen, Math.max(0, Math.ceil(items.length / size) - 1));
  const [start, end] = [page * size, Math.min(items.length, (page + 1) * size)];
  const pager = (
    <Pager page={page} hasMore={end < items.length} turn={turn}>
      {items.length > size && `${count(start + 1)}–${count(end)} of ${count(items.length)}`}
    </Pager>
  );
  return [items.slice(start, end), pager] as const;
}

const PAGE = 50;

/** The rows of `select`, a page at a time. A screen's `main` table keeps its page and order in the address. */
export function SqlTable<Row>({
  select,
  order,
  ties,
  main,
  every,
  size = PAGE,
  ...table
}: {
  label: string;
  select: string;
  /** The default order: a column, after `-` for descending. */
  order: string;
  /** The columns that make the order total. */
  ties?: string;
  columns: Column<Row>[];
  empty?: ComponentChildren;
  keyOf?: (row: Row) => string;
  main?: boolean;
  every?: number;
  size?: number;
}) {
  const { query } = useRoute();
  const [ownPage, setOwnPage] = useState(0);
  const page = main ? (/^\d{1,6}$/.test(query.page ?? '') ? Number(query.page) : 0) : ownPage;
  const isKnown = table.columns.some(({ sort }) => sort && sort === query.sort?.replace(/^-/, ''));
  const chosen = (main && isKnown && query.sort) || order;
  const [by, descending] = [chosen.replace(/^-/, ''), chosen.startsWith('-')];
  const sorted = `${select} order by ${by}${descending ? ' desc' : ''}${ties ? `, ${ties}` : ''}`;
  const statement = withSqliteRules(`${sorted} limit 1000`.replace(/\s*\n\s*/g, '\n'));
  const live = useSql<Row>(`${sorted} limit ${size + 1} offset ${page * size}`, every);
  return (
    <Loaded live={live}>
      {(rows) => (
        <>
          <Table {...table} rows={rows.slice(0, size)} order={main ? { by, descending } : undefined} />
          <Pager
            page={page}
            hasMore={rows.length > size}
            turn={main ? (page) => setFilter({ page: page || null }) : setOwnPage}
          >
            {main && rows.length > 0 && (
              <>
                {count(page * size + 1)}–{count(page * size + Math.min(size, rows.length))} ·{' '}
                <a href={href(['sql'], { sql: statement })}>Open as SQL</a>
              </>
            )}
          </Pager>
        </>
      )}
    </Loaded>
  );
}

const GRID_PAGE = 100;
const MAX_CELL = 2000;
const shorten = (text: string) => (text.length > MAX_CELL ? `${text.slice(0, MAX_CELL)}…` : text);

/** Cells as they are: the result of a query, or the rows of a file. */
export function Grid({
  label,
  columns,
  types,
  rows,
}: {
  label: string;
  columns: string[];
  types?: string[];
  rows: Cell[][];
}) {
  const [page, setPage] = useState(0);
  const shown = rows.slice(page * GRID_PAGE, (page + 1) * GRID_PAGE);
  const isNumeric = (at: number) =>
    types
      ? /^(u?int\d|float|double|decimal)/.test(types[at] ?? '')
      : shown.length > 0 && shown.every((row) => row[at] == null || /^-?\d+(\.\d+)?$/.test(String(row[at])));
  const column = (title: string, at: number): Column<Cell[]> => ({
    title: title || `(${at + 1})`,
    subtitle: types?.[at],
    class: isNumeric(at) ? 'number' : 'cell',
    cell: (row) => (row[at] == null ? <span class="dim">null</span> : shorten(String(row[at]))),
  });
  return (
    <div class="grid">
      <Table label={label} rows={shown} columns={columns.map(column)} empty="No rows." keepsHead />
      <Pager page={page} hasMore={rows.length > (page + 1) * GRID_PAGE} turn={setPage} />
    </div>
  );
}
