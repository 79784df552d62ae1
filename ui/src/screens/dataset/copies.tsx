// Every place that holds a dataset: sources, copies, snapshots, caches and mounts.
import { amount, bytes, count, place } from '../../format.ts';
import type { DatasetName } from '../../hub/kinds.ts';
import { ofDataset, text } from '../../hub/sql.ts';
import { Badge, Panel, Time } from '../../parts/basics.tsx';
import { SqlTable } from '../../parts/table.tsx';
import { clusterHref } from '../../route.ts';
import { CacheUse } from '../clusters.tsx';

interface Copy {
  kind: string;
  holder: string | null;
  uri: string | null;
  cloud: string | null;
  region: string | null;
  state: string;
  version: number | null;
  current: number;
  stored_bytes: number | null;
  cost_per_month: number | null;
  verified_at: string | null;
}

const clusterLink = ({ cluster }: { cluster: string }) => (
  <a class="name" href={clusterHref(cluster)}>
    {cluster}
  </a>
);

export function Copies({ namespace, name }: DatasetName) {
  const mine = ofDataset(namespace, name);
  return (
    <>
      <Panel title="Sources and copies">
        <SqlTable<Copy>
          label="Sources and copies"
          select={`select c.*, coalesce(c.storage, c.repository, c.cluster) as holder, c.kind = 'source' as is_source,
            coalesce(s.cloud, o.cloud, k.cloud) as cloud, coalesce(s.region, o.region, k.region) as region
            from copies c left join storages s on s.name = c.storage left join clusters k on k.name = c.cluster
            left join (select distinct uri, cloud, region from sources where ${mine}) o on c.kind = 'source' and o.uri = c.uri
            where c.namespace = ${text(namespace)} and c.dataset = ${text(name)}`}
          order="-is_source"
          ties="c.current desc, c.verified_at desc"
          size={20}
          columns={[
            { title: 'Kind', cell: (row) => row.kind },
            {
              title: 'Where',
              class: 'fill subject',
              cell: (row) => (
                <>
                  {row.holder} {row.cloud && <span class="dim">in {place(row)}</span>}
                  <small class="wide">{row.uri}</small>
                </>
              ),
            },
            { title: 'State', cell: (row) => <Badge state={row.state} /> },
            {
              title: 'Version',
              class: 'wide',
              cell: (row) => (
                <>
                  {count(row.version)} <span class="dim">{row.current ? 'current' : row.version && 'not current'}</span>
                </>
              ),
            },
            { title: 'Stored', class: 'number wide', cell: (row) => bytes(row.stored_bytes) },
            { title: 'Cost a month', class: 'number wide', cell: (row) => amount(row.cost_per_month) },
            { title: 'Checked', class: 'wide', cell: (row) => <Time value={row.verified_at} /> },
          ]}
        />
      </Panel>
      <Panel title="Caches">
        <SqlTable<{ cluster: string; engine: string; phase: string; cached_bytes: number; total_bytes: number }>
          label="Caches"
          select={`select cluster, engine, phase, cached_bytes, total_bytes from cache_locations where ${mine}`}
          order="cluster"
          size={20}
          empty="No cluster caches it."
          columns={[
            { title: 'Cluster', class: 'fill', cell: clusterLink },
            { title: 'Engine', class: 'wide dim', cell: (row) => row.engine },
            { title: 'State', cell: (row) => <Badge state={row.phase} /> },
            {
              title: 'Cached',
              class: 'number',
              cell: (row) => <CacheUse used={row.cached_bytes} capacity={row.total_bytes} />,
            },
          ]}
        />
      </Panel>
      <Panel title="Mounts">
        <SqlTable<{ cluster: string; directory: string; phase: string; message: string | null }>
          label="Mounts"
          select={`select cluster, directory, phase, message from mounts where ${mine}`}
          order="cluster"
          ties="directory"
          size={20}
          empty="It is not mounted on a host."
          columns={[
            { title: 'Cluster', cell: clusterLink },
            { title: 'Directory', class: 'path', cell: (row) => row.directory },
            { title: 'State', cell: (row) => <Badge state={row.phase} /> },
            { title: 'Message', class: 'fill prose dim', cell: (row) => row.message },
          ]}
        />
      </Panel>
    </>
  );
}
