// Where the data is: a column for each cloud and a tile for each region, with bars on one scale.
import { bytes, count, plural, rate } from '../../format.ts';
import type { DatasetName, Operation, Site } from '../../hub/kinds.ts';
import { useLive } from '../../hub/live.ts';
import { ask, IS_LOCAL, text, useSql, where } from '../../hub/sql.ts';
import { Empty, Loaded, Panel, Problem } from '../../parts/basics.tsx';
import { href } from '../../route.ts';
import { endsOf } from './moving.tsx';

const LAYERS = ['sources', 'copies', 'caches'] as const;
const SUMS = [...LAYERS, 'datasets', 'clusters', 'unwell'] as const;
type Region = { cloud: string; region: string } & Record<(typeof SUMS)[number], number>;
type Row = Pick<Region, 'cloud' | 'region'> & Partial<Region>;

const PLACE = `coalesce(cloud, '') as cloud, coalesce(region, '') as region`;
const OF_FLEET = `select ${PLACE}, count(*) as clusters, sum(state in ('Suspect', 'NeedsUpgrade', 'Unreachable')) as unwell, total(used_bytes) as caches, 0 as copies
  from clusters group by 1, 2
  union all select ${PLACE}, 0, 0, 0, total(used_bytes) from storages group by 1, 2`;
/** Stands for the cloud of a server whose place is not known. No label can have this value. */
const UNKNOWN = '?';
const UNKNOWN_SOURCES = `select namespace, dataset, uri from sources where cloud is null and not ${IS_LOCAL} limit 1000`;
/** A dataset counts where its first source is. A folder is where the cluster that scans it is, but a bucket may be anywhere. */
const ofSources = (range: string) => `select coalesce(s.cloud, iif(s.is_local, c.cloud, '${UNKNOWN}'), '') as cloud,
  coalesce(iif(s.cloud is null, c.region, s.region), '') as region, sum(datasets) as datasets, sum(size) as sources
  from (select cloud, region, cluster, is_local, count(*) as datasets, total(total_bytes) as size from (
    select s.cloud, s.region, s.cluster, ${IS_LOCAL} as is_local, d.total_bytes
    from sources s join datasets d on d.namespace = s.namespace and d.name = s.dataset
    ${range} group by s.namespace, s.dataset) group by 1, 2, 3, 4) s
  left join clusters c on c.name = s.cluster and s.is_local group by 1, 2`;

/** Datasets for each query. A million at once would exceed the hub's time limit. */
const BATCH = 50_000;

async function sumSources(signal: AbortSignal): Promise<Row[]> {
  let sums: Row[] = [];
  for (let after = `('', '')`; ;) {
    const next = `select namespace, name from datasets where (namespace, name) > ${after} order by 1, 2 limit 1 offset ${BATCH - 1}`;
    const [last] = await ask<DatasetName[]>(next, signal);
    const end = last && `(${text(last.namespace)}, ${text(last.name)})`;
    const range = where(`(s.namespace, s.dataset) > ${after}`, end && `(s.namespace, s.dataset) <= ${end}`);
    sums = merge([...sums, ...(await ask<Row[]>(ofSources(range), signal))]);
    if (!end) return sums;
    after = end;
  }
}

const [MAX_CLOUDS, MAX_REGIONS] = [12, 4];
const sizeOf = (region: Region) => region.sources + region.copies + region.caches;
const totalOf = (regions: Region[]) => regions.reduce((sum, region) => sum + sizeOf(region), 0);

function merge(rows: Row[]): Region[] {
  const groups = Map.groupBy(rows, (row) => `${row.cloud}/${row.region}`).values();
  return [...groups].map((group) => {
    const sums = SUMS.map((name) => [name, group.reduce((sum, row) => sum + (row[name] ?? 0), 0)]);
    return { ...group[0], ...Object.fromEntries(sums) } as Region;
  });
}

function Tile({ region, scale, active }: { region: Region; scale: number; active: Operation[] }) {
  const isHere = (site?: Site) => site && (site.cloud ?? '') === region.cloud && (site.region ?? '') === region.region;
  const speed = (end: 'from' | 'to') =>
    active
      .filter((it) => it.status?.phase === 'Executing' && isHere(endsOf(it)?.[end]))
      .reduce((sum, it) => sum + (it.status?.progress?.bytesPerSecond ?? 0), 0);
  const [leaving, arriving] = [speed('from'), speed('to')];
  const isUnknown = region.cloud === UNKNOWN;
  const layers = LAYERS.filter((layer) => region[layer] > 0);
  return (
    <a
      class={region.unwell ? 'tile unwell' : 'tile'}
      href={
        isUnknown
          ? href(['sql'], { sql: UNKNOWN_SOURCES })
          : href(['clusters'], { cloud: region.cloud, region: region.region })
      }
    >
      <span class="line">
        <strong>{isUnknown ? 'unknown' : region.region || 'no region'}</strong>
        <span>{bytes(sizeOf(region))}</span>
      </span>
      <span
        class="stack"
        role="img"
        aria-label={layers.map((layer) => `${layer} ${bytes(region[layer])}`).join(', ') || 'empty'}
      >
        {layers.map((layer) => (
          <span
            class={layer}
            title={`${layer}: ${bytes(region[layer])}`}
            style={{ width: `${(100 * region[layer]) / scale}%` }}
          />
        ))}
      </span>
      <small class="figures">
        {region.datasets > 0 && <span>{plural(region.datasets, 'dataset')}</span>}
        {region.clusters > region.unwell && <span>{plural(region.clusters, 'cluster')}</span>}
        {region.unwell > 0 && <span class="bad">{plural(region.unwell, 'cluster')} not answering</span>}
        {leaving > 0 && <span class="busy">↑ {rate(leaving)} out</span>}
        {arriving > 0 && <span class="busy">↓ {rate(arriving)} in</span>}
      </small>
    </a>
  );
}

export function DataMap({ active }: { active: Operation[] }) {
  const [fleet, sources] = [useSql<Row>(OF_FLEET), useLive('sources by region', sumSources)];
  const legend = (
    <span class="legend">
      {!sources.data && !sources.error && (
        <span class="loading" aria-busy="true">
          Adding up the sources…
        </span>
      )}
      {LAYERS.map((layer) => (
        <span>
          <i class={layer} />
          {layer}
        </span>
      ))}
    </span>
  );
  return (
    <Panel title="Where the data is" aside={legend}>
      <Problem error={sources.error} />

      <Loaded live={fleet}>
        {(rows) => {
          const regions = merge([...rows, ...(sources.data ?? [])])
            .filter((region) => region.clusters + sizeOf(region) > 0)
            .sort((a, b) => sizeOf(b) - sizeOf(a));
          const scale = Math.max(1, ...regions.slice(0, 1).map(sizeOf));
          const clouds = [...Map.groupBy(regions, (region) => region.cloud)].sort(
            ([, a], [, b]) => totalOf(b) - totalOf(a),
          );
          if (clouds.length === 0)
            return (
              <Empty>
                No cluster has joined yet. <a href="#/clusters">Add one.</a>
              </Empty>
            );
          return (
            <div class="map">
              {clouds.slice(0, MAX_CLOUDS).map(([cloud, ofCloud]) => (
                <div key={cloud} class="cloud">
                  <h3 class="line">
                    {cloud === UNKNOWN ? 'Unknown location' : cloud || 'No cloud label'}
                    <span>{bytes(totalOf(ofCloud))}</span>
                  </h3>
                  {ofCloud.slice(0, MAX_REGIONS).map((region) => (
                    <Tile key={region.region} region={region} scale={scale} active={active} />
                  ))}
                  {ofCloud.length > MAX_REGIONS && (
                    <a href={href(['clusters'], { cloud })}>{count(ofCloud.length - MAX_REGIONS)} more regions</a>
                  )}
                </div>
              ))}
              {clouds.length > MAX_CLOUDS && <a href="#/clusters">{count(clouds.length - MAX_CLOUDS)} more clouds</a>}
            </div>
          );
        }}
      </Loaded>
    </Panel>
  );
}
