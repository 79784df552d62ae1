// How much of a dataset was read, by day, by cluster and by reader.
import { bytes, count } from '../../format.ts';
import type { Metadata } from '../../hub/kinds.ts';
import { ofDataset, useSql } from '../../hub/sql.ts';
import { Empty, Loaded, Panel, Time } from '../../parts/basics.tsx';
import { Chart, type Point } from '../../parts/chart.tsx';
import { Filter } from '../../parts/controls.tsx';
import { SqlTable } from '../../parts/table.tsx';
import { clusterHref, useRoute } from '../../route.ts';
import { Cache } from './cache.tsx';
import { Readers } from './readers.tsx';

export function Usage({ dataset }: { dataset: Metadata }) {
  const { namespace, name } = dataset;
  const length = useRoute().query.days === '90' ? 90 : 30;
  const days = Array.from({ length }, (_, at) =>
    new Date(Date.now() - (length - 1 - at) * 86_400_000).toISOString().slice(0, 10),
  );
  const mine = ofDataset(namespace, name);
  const live = useSql<{ day: string; bytes: number }>(
    `select day, sum(bytes_read) as bytes from usage where ${mine} group by day order by day desc limit ${length}`,
  );
  return (
    <>
      <Cache {...dataset} />
      <Panel
        title="Bytes read a day (UTC)"
        aside={
          <Filter
            name="days"
            label="Period"
            options={[
              ['', '30 days'],
              ['90', '90 days'],
            ]}
          />
        }
      >
        <Loaded live={live}>
          {(rows) => {
            const points = days.map((day): Point => [day.slice(5), rows.find((row) => row.day === day)?.bytes ?? 0]);
            return points.some(([, read]) => read) ? (
              <Chart label="Bytes read a day" points={points} format={bytes} />
            ) : (
              <Empty>Nothing was read in these days.</Empty>
            );
          }}
        </Loaded>
      </Panel>
      <Panel title="By cluster">
        <SqlTable<{ cluster: string; bytes: number; opens: number; last: string }>
          label="Reads by cluster"
          select={`select cluster, sum(bytes_read) as bytes, sum(opens) as opens, max(last_used_at) as last from usage where ${mine} group by cluster`}
          order="-bytes"
          ties="cluster"
          size={20}
          columns={[
            {
              title: 'Cluster',
              class: 'fill',
              cell: (row) => (
                <a class="name" href={clusterHref(row.cluster)}>
                  {row.cluster}
                </a>
              ),
            },
            { title: 'Read', class: 'number', cell: (row) => bytes(row.bytes) },
            { title: 'Files opened', class: 'number wide', cell: (row) => count(row.opens) },
            { title: 'Last use', cell: (row) => <Time value={row.last} /> },
          ]}
        />
      </Panel>
      <Readers {...dataset} />
    </>
  );
}
