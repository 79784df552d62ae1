// The SQL console. The statement is in the address, and every statement only reads.
import { useLayoutEffect, useState } from 'preact/hooks';
import { download } from '../download.ts';
import { bytes, command, csvField, plural } from '../format.ts';
import { FLEET } from '../hub/kinds.ts';
import { ONCE, useLive, useObject } from '../hub/live.ts';
import { askAsPostgres, type Cell } from '../hub/sql.ts';
import { Command, Header, Loaded, Panel, Warnings } from '../parts/basics.tsx';
import { Chart, type Point } from '../parts/chart.tsx';
import { type Option, Select } from '../parts/controls.tsx';
import { Grid } from '../parts/table.tsx';
import { go, href, setFilter, useRoute } from '../route.ts';

const LARGEST = 'select name, total_bytes, files\nfrom datasets\norder by total_bytes desc nulls last limit 12';
const EXAMPLES: Option[] = [
  [LARGEST, 'Largest datasets'],
  [
    `select d.name, d.total_bytes, d.namespace\nfrom datasets d\nleft join copies c on c.namespace = d.namespace and c.dataset = d.name and c.current and c.state = 'Ready'\ngroup by d.namespace, d.name, d.total_bytes having count(c.kind) <= 1\norder by d.total_bytes desc nulls last limit 100`,
    'What has one copy only',
  ],
  [
    `select name, total_bytes, namespace from datasets\nwhere (namespace, name) not in (\n  select namespace, dataset from usage where last_used_at > now() - interval '30 days')\norder by total_bytes desc nulls last limit 100`,
    'What nobody has read for 30 days',
  ],
  [
    'select dataset, sum(cost_per_month) as cost, namespace from copies\ngroup by namespace, dataset having sum(cost_per_month) is not null\norder by cost desc limit 12',
    'What costs most to keep',
  ],
  ['select day, sum(bytes_read) as bytes_read from usage\ngroup by day order by day', 'Reads by day'],
];

interface Result {
  columns: string[];
  rows: Cell[][];
  warnings: string[];
  milliseconds: number;
}

interface Schema {
  tables: { name: string; description: string; columns: { name: string; type: string; description: string }[] }[];
}

const MAX_POINTS = 500;
/** The names of columns whose numbers identify something, and measure nothing. */
const IDENTIFIER = /(^|_)(id|number|sequence|revision|version|generation|code|port|position|mode|year)$/;

function ResultChart({ columns, rows }: Result) {
  const { chart = 'bars', y } = useRoute().query;
  const first = rows.slice(0, MAX_POINTS);
  const isNumeric = (at: number) =>
    first.some((row) => row[at] != null) && first.every((row) => typeof row[at] !== 'string');
  const numeric = columns.filter((_, at) => at > 0 && isNumeric(at));
  // The first column names the points, unless it repeats: then `name` does, or the text that tells them apart best.
  const variety = columns.map((_, at) => (at > 0 && isNumeric(at) ? 0 : new Set(first.map((row) => row[at])).size));
  const label =
    variety[0] !== first.length && columns.includes('name')
      ? columns.indexOf('name')
      : variety.indexOf(Math.max(...variety));
  const isWorthPlotting = (name: string) => {
    const values = new Set(first.map((row) => row[columns.lastIndexOf(name)]));
    const isFlag = values.has(0) && [...values].every((it) => it === 0 || it === 1 || it == null);
    return values.size > 1 && !isFlag && !IDENTIFIER.test(name);
  };
  const value = numeric.find((name) => name === y) ?? numeric.find(isWorthPlotting);
  if (value === undefined || rows.length < 2) return null;
  const points = first.map((row): Point => [String(row[label]), Number(row[columns.lastIndexOf(value)])]);
  const format = /bytes|size/.test(value)
    ? bytes
    : (number: number) => number.toLocaleString('en-US', { maximumSignificantDigits: 4 });
  const choices = (
    <>
      {rows.length > MAX_POINTS && `The first ${MAX_POINTS} rows`}
      <Select
        label="Value"
        value={value}
        options={numeric.map((name): Option => [name, name])}
        change={(y) => setFilter({ y })}
      />
      <Select
        label="Type of chart"
        value={chart}
        options={[
          ['bars', 'Bars'],
          ['line', 'Line'],
        ]}
        change={(chart) => setFilter({ chart })}
      />
    </>
  );
  return (
    <Panel title="Chart" aside={choices}>
      <Chart label={value} points={points} format={format} line={chart === 'line'} />
    </Panel>
  );
}

function Answer({ sql }: { sql: string }) {
  const live = useLive(
    sql,
    async (signal): Promise<Result> => {
      const started = performance.now();
      const { columns, rows, warnings } = await askAsPostgres(sql, signal);
      const shown = (cell: Cell, at: number) =>
        typeof cell === 'number' && columns[at]?.logicalType === 'boolean' ? String(cell !== 0) : cell;
      return {
        columns: columns.map(({ name }) => name),
        rows: rows.map((row) => row.map(shown)),
        warnings,
        milliseconds: Math.round(performance.now() - started),
      };
    },
    ONCE,
  );
  const save = ({ columns, rows }: Result) => {
    const field = (cell: Cell) => (typeof cell === 'string' ? csvField(cell) : (cell ?? ''));
    download('query.csv', [columns, ...rows].map((row) => `${row.map(field).join(',')}\n`).join(''));
  };
  return (
    <Loaded live={live}>
      {(result) => (
        <>
          <Warnings {...result} />
          <ResultChart {...result} />
          <Panel
            title="Result"
            aside={
              <>
                {plural(result.rows.length, 'row')} in {result.milliseconds} ms
                <button onClick={() => save(result)}>Save as CSV</button>
              </>
            }
          >
            <Grid label="Result" {...result} />
          </Panel>
          <Command text={command('query', sql)} />
        </>
      )}
    </Loaded>
  );
}

const SUBJECTS = Object.entries({
  Datasets: 'datasets sources versions lineage',
  Contents: 'files directories file_changes tables columns skipped_paths',
  Use: 'usage readers mounts',
  Copies: 'copies homes copy_rules copy_accounts copy_entries syncs storages',
  Caches: 'placements cache_locations cache_nodes cache_usage cache_history engines',
  Fleet: 'clusters links outside_grants hub_snapshots',
  Activity: 'operations events audit',
});

/** The tables by subject and name. Those that this page does not know come last. */
function bySubject(tables: Schema['tables']) {
  const groups = Map.groupBy(
    tables.toSorted((a, b) => a.name.localeCompare(b.name)),
    ({ name }) => SUBJECTS.find(([, names]) => names.split(' ').includes(name))?.[0] ?? 'Other',
  );
  const subjects = [...SUBJECTS.map(([subject]) => subject), 'Other'];
  return [...groups].sort(([a], [b]) => subjects.indexOf(a) - subjects.indexOf(b));
}

function Tables() {
  const live = useObject<Schema>(`${FLEET}/query/schema`, ONCE);
  return (
    <Panel title="Tables">
      <Loaded live={live}>
        {({ tables }) => (
          <div class="schema">
            {bySubject(tables).map(([subject, group]) => (
              <div key={subject}>
                <h3>{subject}</h3>
                {group.map(({ name, description, columns }) => (
                  <details key={name} name="table">
                    <summary>{name}</summary>
                    <p class="dim">
                      {description.replaceAll('`', '')}{' '}
                      <a href={href(['sql'], { sql: `select * from ${name} limit 100` })}>Show rows</a>
                    </p>
                    <dl>
                      {columns.map((column) => (
                        <div class="line" title={column.description}>
                          <dt>{column.name}</dt>
                          <dd class="dim">{column.type}</dd>
                        </div>
                      ))}
                    </dl>
                  </details>
                ))}
              </div>
            ))}
          </div>
        )}
      </Loaded>
    </Panel>
  );
}

export function Console() {
  const { sql = LARGEST } = useRoute().query;
  const [draft, setDraft] = useState(sql);
  const [runs, setRuns] = useState(0);
  useLayoutEffect(() => setDraft(sql), [sql]);
  const run = (event: Event) => {
    event.preventDefault();
    if (draft === sql) setRuns(runs + 1);
    else go(href(['sql'], { sql: draft }));
  };
  const press = (event: KeyboardEvent) => {
    if (event.key === 'Enter' && (event.ctrlKey || event.metaKey)) run(event);
  };
  return (
    <>
      <Header title="SQL">PostgreSQL’s SELECT, on the catalog.</Header>
      <div class="console">
        <div class="stacked">
          <form class="panel editor" onSubmit={run}>
            <textarea
              aria-label="Statement"
              spellcheck={false}
              rows={Math.min(16, Math.max(4, draft.split('\n').length))}
              value={draft}
              onKeyDown={press}
              onInput={(event) => setDraft(event.currentTarget.value)}
            />
            <div class="line">
              <Select
                label="Examples"
                value=""
                options={[['', 'Examples'], ...EXAMPLES]}
                change={(sql) => go(href(['sql'], { sql }))}
              />
              <button class="primary">
                Run{' '}
                <kbd class="wide" aria-hidden="true">
                  Ctrl Enter
                </kbd>
              </button>
            </div>
          </form>
          <Answer key={`${runs} ${sql}`} sql={sql} />
        </div>
        <Tables />
      </div>
    </>
  );
}
