// The tables of a version with their columns. There can be a thousand tables, and thousands of columns in one.
import { useMemo, useState } from 'preact/hooks';
import { bytes, count, plural, sentence } from '../../format.ts';
import type { Contents, DescribedColumn, DescribedTable } from '../../hub/about.ts';
import type { DatasetName } from '../../hub/kinds.ts';
import { Empty, Panel } from '../../parts/basics.tsx';
import { Search, useSettled } from '../../parts/controls.tsx';
import { Table, usePage } from '../../parts/table.tsx';
import { fileHref, useRoute } from '../../route.ts';
import { hasWords } from '../../words.ts';

export const tableName = (path: string) => path || 'The whole dataset';

function partitionText({ partition }: DescribedColumn): string {
  if (!partition) return '';
  const { first, last } = partition;
  if (first == null) return 'partition';
  return last == null || last === first ? `partition: ${first}` : `partitions from ${first} to ${last}`;
}

function Columns({ table, columns }: { table: DescribedTable; columns: DescribedColumn[] }) {
  const [rows, pager] = usePage(columns, 25);
  return (
    <>
      <Table
        label={`Columns of ${tableName(table.path)}`}
        rows={rows}
        empty="Its columns are not known."
        columns={[
          {
            title: table.format === 'safetensors' ? 'Tensor' : 'Column',
            class: 'path',
            cell: (column) => column.name || <span class="dim">without a name</span>,
          },
          {
            title: 'Type',
            class: 'prose',
            cell: (column) => (
              <>
                <code>{column.type}</code> <span class="dim">{partitionText(column)}</span>
              </>
            ),
          },
        ]}
      />
      {pager}
    </>
  );
}

function OneTable({ table, columns, opens }: { table: DescribedTable; columns: DescribedColumn[]; opens: boolean }) {
  const [isOpen, setOpen] = useState(opens);
  const { format, rows, rowsEstimated, partitions, files, note, unreadFiles, columnsUncertain } = table;
  const figures = [
    rows != null && (rowsEstimated ? `about ${plural(rows, 'row')} (an estimate)` : plural(rows, 'row')),
    plural(table.columns.length, format === 'safetensors' ? 'tensor' : 'column') +
      (columnsUncertain ? ' (uncertain)' : ''),
    partitions != null && plural(partitions, 'partition'),
    files != null && plural(files, 'file') + (unreadFiles ? ` (${count(unreadFiles)} not read)` : ''),
    table.bytes != null && bytes(table.bytes),
  ];
  return (
    <details class="described" open={isOpen} onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary>
        <strong>{tableName(table.path)}</strong> <span class="tag">{format}</span>{' '}
        <span class="figures">{figures.map((figure) => figure && <span>{figure} </span>)}</span>
      </summary>
      {note && <p class="dim">{sentence(note)}</p>}
      {isOpen && <Columns table={table} columns={columns} />}
    </details>
  );
}

/** A column's name, and those of the fields in a type such as `struct<email: string>`, as a search finds them. */
function namesIn({ name, type }: DescribedColumn): string {
  const members = type.split(/[<,]/).flatMap((member) => (member.includes(': ') ? member.split(': ', 1) : []));
  const fields = members.map((member) => member.trim()).filter((field) => field !== 'item' && field !== 'element');
  return [name, ...fields.map((field) => `${name}.${field}`)].join('\n');
}

/** With more tables than this, only the first starts open. */
const MAX_OPEN = 3;

function TableList({ tables, words }: { tables: DescribedTable[]; words: string }) {
  const found = useMemo(() => {
    const matches = hasWords(words);
    return tables.flatMap((table) => {
      if (matches(table.path)) return [{ table, columns: table.columns }];
      const columns = table.columns.filter((column) => matches(namesIn(column)));
      return columns.length > 0 ? [{ table, columns }] : [];
    });
  }, [tables, words]);
  const [shown, pager] = usePage(found, 10);
  if (found.length === 0) return <Empty>No table or column has such a name.</Empty>;
  return (
    <>
      {shown.map((it) => (
        <OneTable key={it.table.path} {...it} opens={found.length <= MAX_OPEN || it === found[0]} />
      ))}
      {pager}
    </>
  );
}

export function Tables({ tables, omittedTables }: Contents) {
  const words = useSettled(useRoute().query.column?.trim() ?? '');
  return (
    <Panel title="Tables" aside={<Search name="column" label="Table or column" />}>
      <TableList key={words} tables={tables} words={words} />
      {omittedTables > 0 && (
        <p class="padded dim">The description has no room for {plural(omittedTables, 'more table')}.</p>
      )}
    </Panel>
  );
}

export function SkippedFiles({
  namespace,
  name,
  version,
  contents: { skipped, skippedFiles, omittedTables },
}: DatasetName & { version?: number; contents: Contents }) {
  const [rows, pager] = usePage(skipped, 10);
  const total = skippedFiles + omittedTables;
  return (
    <Panel
      title="Skipped files"
      aside={total > skipped.length && `The first ${count(skipped.length)} of ${count(total)}`}
    >
      <Table
        label="Skipped files"
        rows={rows}
        columns={[
          {
            title: 'File',
            class: 'path',
            // The path of an omitted table can be a pattern, which no file has.
            cell: ({ path }) =>
              path && !path.includes('*') ? (
                <a href={fileHref(namespace, name, path, version)}>{path}</a>
              ) : (
                tableName(path)
              ),
          },
          { title: 'Why it was not read', class: 'fill prose', cell: ({ reason }) => reason },
        ]}
      />
      {pager}
    </Panel>
  );
}
