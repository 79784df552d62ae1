// What a dataset's caches did over time, as small plots.
import { bytes, count, duration, NONE, plural } from '../../format.ts';
import type { Metadata } from '../../hub/kinds.ts';
import { ofDataset, text, useSql, where } from '../../hub/sql.ts';
import { Empty, Loaded, Notice, Panel, Time } from '../../parts/basics.tsx';
import { Chart, type Point } from '../../parts/chart.tsx';
import { Filter, type Option } from '../../parts/controls.tsx';
import { Table } from '../../parts/table.tsx';
import { useRoute } from '../../route.ts';

const COLUMNS = ['hits', 'misses', 'source_bytes', 'peer_bytes', 'saved_bytes', 'waited_seconds'] as const;
type Sum = (column: (typeof COLUMNS)[number]) => number | null;
/** The sums of one step. Its `start` and `now` are seconds since 1970, by the hub's clock. */
type Row = Record<(typeof COLUMNS)[number], number | null> & { start: number; now: number };

const [MINUTE, HOUR, DAY] = [60, 3600, 86_400];

function hitPercent(sum: Sum) {
  const opens = (sum('hits') ?? 0) + (sum('misses') ?? 0);
  return opens ? (100 * (sum('hits') ?? 0)) / opens : null;
}

const FIGURES: [
  title: string,
  value: (sum: Sum) => number | null,
  format: (value: number) => string,
  meaning: string,
][] = [
  // 100% means no miss.
  [
    'Hits',
    hitPercent,
    (value) => `${value < 100 ? Math.min(99, Math.round(value)) : 100}%`,
    'Opens of files that were cached on the reader’s machine, or being fetched.',
  ],
  [
    'From the store',
    (sum) => sum('source_bytes'),
    bytes,
    'Fetched from a source or copy, also by loads and prefetching.',
  ],
  ['From other nodes', (sum) => sum('peer_bytes'), bytes, 'Fetched from other caches of the same cluster.'],
  [
    'Saved',
    (sum) => sum('saved_bytes'),
    bytes,
    'Bytes read, less those from the store; negative while a cache fills. An open with passthrough counts as the whole file.',
  ],
  [
    'Waited',
    (sum) => sum('waited_seconds'),
    (value) => (value > 0 && value < 1 ? `${Math.ceil(value * 1000)} ms` : duration(value)),
    'Time in opens and reads of files that were not wholly cached, summed over readers.',
  ],
];

/** Sums a column over rows. It is null if no row has a value. */
const sumOf =
  (rows: Row[]): Sum =>
  (column) =>
    rows.reduce<number | null>((sum, row) => (row[column] === null ? sum : (sum ?? 0) + row[column]), null);

function Plots({ rows, step, length }: { rows: Row[]; step: number; length: number }) {
  if (!rows[0]) return <Empty>No cache has reported any work in this period.</Empty>;
  const last = Math.floor(rows[0].now / step);
  const starts = Array.from({ length }, (_, at) => (last - length + 1 + at) * step);
  const label = (start: number) => {
    const time = new Date(start * 1000);
    if (step === DAY) return time.toISOString().slice(5, 10);
    const weekday = step === HOUR ? 'short' : undefined;
    return time.toLocaleTimeString('en-GB', { weekday, hour: '2-digit', minute: '2-digit' });
  };
  const shown = ([, value, format]: (typeof FIGURES)[number], of: Row[]) => {
    const found = value(sumOf(of));
    return found === null ? NONE : format(found);
  };
  const total = sumOf(rows);
  return (
    <>
      <div class="plots">
        {FIGURES.map((figure) => {
          const [title, value, format, meaning] = figure;
          const points = starts.map((start): Point => [
            label(start),
            value(sumOf(rows.filter((row) => row.start === start))),
          ]);
          return (
            <div role="group" aria-label={title}>
              <p class="line">
                {title}
                <strong>
                  {value === hitPercent &&
                    `${count(total('hits'))} of ${plural((total('hits') ?? 0) + (total('misses') ?? 0), 'open')}, `}
                  {shown(figure, rows)}
                </strong>
              </p>
              <Chart label={title} points={points} format={format} />
              <small class="dim">{meaning}</small>
            </div>
          );
        })}
      </div>
      <details>
        <summary class="padded">Grey is no report: the cache was idle or out of reach. Show the values</summary>
        <Table<Row>
          label="Values of the plots"
          rows={rows}
          columns={[
            { title: 'From', cell: (row) => label(row.start) },
            ...FIGURES.map((figure) => ({
              title: figure[0],
              class: 'number',
              cell: (row: Row) => shown(figure, [row]),
            })),
          ]}
        />
      </details>
    </>
  );
}

export function Cache({ namespace, name }: Metadata) {
  const { period, cluster } = useRoute().query;
  const [step, length] = period === 'days' ? [DAY, 30] : period === 'hours' ? [HOUR, 72] : [MINUTE, 60];
  const [table, time] = step === DAY ? ['cache_usage', 'day'] : ['cache_history', 'started_at'];
  const mine = ofDataset(namespace, name);
  const chosen = !!cluster && `cluster = ${text(cluster)}`;
  const inPeriod = `unixepoch() / ${step} - unixepoch(${time}) / ${step} between 0 and ${length - 1}`;
  const live = useSql<Row>(
    `select unixepoch(${time}) / ${step} * ${step} as start, unixepoch() as now, ${COLUMNS.map((it) => `sum(${it}) as ${it}`).join()} from ${table}${where(mine, chosen, inPeriod, step === MINUTE && 'seconds = 60')} group by 1 order by 1 desc`,
  );
  const clusters = useSql<{ cluster: string }>(
    `select distinct cluster from cache_usage where ${mine} order by 1`,
  ).data;
  const silent = useSql<{ name: string; last_seen: string; total: number }>(
    `select name, last_seen, count(*) over () as total from clusters where state <> 'Ready' and last_seen is not null and name in (select cluster from cache_locations${where(mine, chosen)}) order by last_seen limit 1`,
  ).data?.[0];
  const filters = (
    <>
      <Filter
        name="cluster"
        label="Cluster"
        options={[['', 'All clusters'], ...(clusters ?? []).map((row): Option => [row.cluster, row.cluster])]}
      />
      <Filter
        name="period"
        label="Period of the cache"
        options={[
          ['', 'Last hour, by minute'],
          ['hours', '3 days, by hour'],
          ['days', '30 days (UTC)'],
        ]}
      />
    </>
  );
  return (
    <Panel title="Cache" aside={filters}>
      {silent && (
        <Notice tone="warn">
          Recent figures lack {silent.name}, last seen <Time value={silent.last_seen} exact />
          {silent.total > 1 && `, and ${plural(silent.total - 1, 'other cluster')}`}.
        </Notice>
      )}
      <Loaded live={live}>{(rows) => !live.outdated && <Plots rows={rows} step={step} length={length} />}</Loaded>
    </Panel>
  );
}
