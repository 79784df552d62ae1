// The first screen: what is wrong, what moves, where the data is, and what has changed.
import { amount, bytes, count, plural, rate } from '../format.ts';
import { FLEET, FLEET_GROUP } from '../hub/kinds.ts';
import { SLOW, useObject } from '../hub/live.ts';
import { useRight } from '../hub/rights.ts';
import { useSql } from '../hub/sql.ts';
import { Header, Loaded, Meter, Name, Notice, Panel, Time } from '../parts/basics.tsx';
import { Table } from '../parts/table.tsx';
import { datasetHref, href } from '../route.ts';
import { Attention } from './overview/attention.tsx';
import { DataMap } from './overview/map.tsx';
import { Moving, useActive } from './overview/moving.tsx';

/** Users who may not list Storages see the total of their own copies. */
const FLEET_TOTALS = `select
  (select count(*) from clusters) as clusters,
  (select count(*) from clusters where state = 'Ready') as ready,
  coalesce((select sum(used_bytes) from storages), (select sum(bytes) from homes)) as copied,
  (select sum(used_bytes / 1e9 * price_per_gb_month) from storages) as monthly,
  count(*) as running, sum(bytes_per_second) as speed from operations where phase = 'Executing' and kind != 'DataFlow'`;

type Totals = Record<'clusters' | 'ready' | 'copied' | 'monthly' | 'running' | 'speed', number | null>;

function Figure({
  title,
  value,
  detail,
  to,
}: {
  title: string;
  value: string;
  detail: string | false | undefined;
  to: string;
}) {
  return (
    <a class="figure" href={to}>
      <span>{title}</span>
      <strong>{value}</strong>
      <small>{detail || '\u00a0'}</small>
    </a>
  );
}

function Figures({ seesClusters }: { seesClusters: boolean }) {
  const fleet = useSql<Totals>(FLEET_TOTALS).data?.[0];
  const data = useSql<{ datasets: number; size: number | null; at_risk: number }>(
    `select count(*) as datasets, sum(total_bytes) as size, (select count(*) from datasets where at_risk = 1) as at_risk
    from datasets`,
  ).data?.[0];
  const mayCreate = useRight({ verb: 'create', resource: 'datasets', namespace: 'default' });
  return (
    <>
      {data?.datasets === 0 && mayCreate && (
        <Notice tone="busy" title="Start here">
          <p>
            <a href="#/datasets">Create a dataset</a> from a folder or bucket. Then protect it, and Fluvial keeps
            verified copies.
          </p>
        </Notice>
      )}
      <div class="figures-row">
        <Figure
          title="Data"
          value={bytes(data && (data.size ?? 0))}
          detail={
            data && `in ${plural(data.datasets, 'dataset')}${data.at_risk ? `, ${count(data.at_risk)} at risk` : ''}`
          }
          to="#/datasets"
        />
        <Figure
          title="Copies"
          value={bytes(fleet?.copied)}
          detail={fleet?.monthly != null && `cost ${amount(fleet.monthly)} a month`}
          to="#/protection"
        />
        {seesClusters && (
          <Figure
            title="Clusters ready"
            value={count(fleet?.ready)}
            detail={fleet && `of ${count(fleet.clusters)}`}
            to="#/clusters"
          />
        )}
        <Figure
          title="Throughput"
          value={rate(fleet?.speed)}
          detail={fleet && `${plural(fleet.running ?? 0, 'operation')} running`}
          to={href(['operations'], { phase: 'active' })}
        />
      </div>
    </>
  );
}

function RecentlyChanged() {
  const live = useSql<{ namespace: string; name: string; version: number; changed_at: string }>(
    'select namespace, name, version, changed_at from datasets where changed_at is not null order by changed_at desc limit 6',
  );
  return (
    <Panel
      title="Recently changed"
      aside={<a href={href(['datasets'], { sort: '-changed_at' })}>All by last change</a>}
    >
      <Loaded live={live}>
        {(rows) => (
          <Table
            label="Recently changed"
            rows={rows}
            empty="No data yet."
            columns={[
              {
                title: 'Dataset',
                class: 'fill prose',
                cell: (row) => <Name {...row} href={datasetHref(row.namespace, row.name)} />,
              },
              {
                title: 'Version',
                cell: (row) => <a href={datasetHref(row.namespace, row.name, 'versions')}>Version {row.version}</a>,
              },
              { title: 'Changed', cell: (row) => <Time value={row.changed_at} /> },
            ]}
          />
        )}
      </Loaded>
    </Panel>
  );
}

function Largest() {
  const live = useSql<{ namespace: string; name: string; total_bytes: number }>(
    'select namespace, name, total_bytes from datasets where total_bytes > 0 order by total_bytes desc limit 6',
  );
  return (
    <Panel title="Largest datasets" aside={<a href="#/datasets">All datasets</a>}>
      <Loaded live={live}>
        {(rows) => (
          <Table
            label="Largest datasets"
            rows={rows}
            empty="No data yet."
            columns={[
              { title: 'Dataset', cell: (row) => <Name {...row} href={datasetHref(row.namespace, row.name)} /> },
              {
                title: 'Size',
                class: 'number fill',
                cell: (row) => (
                  <span class="sized">
                    <Meter part={row.total_bytes} whole={rows[0]?.total_bytes} />
                    <span>{bytes(row.total_bytes)}</span>
                  </span>
                ),
              },
            ]}
          />
        )}
      </Loaded>
    </Panel>
  );
}

function Hubs() {
  const mayList = useRight({ verb: 'list', group: FLEET_GROUP, resource: 'hubs' });
  const hubs = useObject<{ items: { name: string; leader: boolean }[] }>(mayList ? `${FLEET}/hubs` : null, SLOW).data
    ?.items;
  const leader = hubs?.find((hub) => hub.leader)?.name;
  return hubs ? (
    <span class="dim">
      {plural(hubs.length, 'hub')}, {leader ? `led by ${leader}` : 'without a leader'}
    </span>
  ) : null;
}

export function Overview() {
  const active = useActive();
  const seesClusters = useRight({ verb: 'list', resource: 'clusters' }) !== false;
  return (
    <>
      <Header title="Overview" actions={<Hubs />} />
      <Figures seesClusters={seesClusters} />
      <div class="columns">
        <Attention />
        <Moving active={active} />
      </div>
      {seesClusters && <DataMap active={active.data ?? []} />}
      <div class="columns">
        <RecentlyChanged />
        <Largest />
      </div>
    </>
  );
}
