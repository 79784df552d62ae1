// Every place that holds a dataset: sources, copies, snapshots, caches and mounts.
import { CacheDialog } from '../../actions/cache.tsx';
import { RemoveCopy } from '../../actions/remove-copy.tsx';
import { amount, bytes, count, place } from '../../format.ts';
import { useAttentionOf } from '../../hub/attention.ts';
import type { Dataset, Version } from '../../hub/kinds.ts';
import { useRights } from '../../hub/rights.ts';
import { IS_LOCAL, ofDataset, text, useSql } from '../../hub/sql.ts';
import { Badge, Panel, Time } from '../../parts/basics.tsx';
import { Action } from '../../parts/controls.tsx';
import { SqlTable } from '../../parts/table.tsx';
import { clusterHref } from '../../route.ts';
import { CacheUse, ReportedState } from '../clusters.tsx';
import { RuleTable } from '../rules.tsx';
import { useVersions } from './history.tsx';
import { DeleteCache, usePlacements, WaitingCaches } from './placements.tsx';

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
  seen_at: string | null;
  absent_since: string | null;
  problem: string | null;
  rule: string | null;
}

const KINDS: Partial<Record<string, string>> = { home: 'copy', mirror: 'copy', kept: 'kept version' };

const clusterLink = ({ cluster }: { cluster: string }) => (
  <a class="name" href={clusterHref(cluster)}>
    {cluster}
  </a>
);

/** The versions in a cache that are not the current one, or that only caches have. */
const cachedVersions = (versions: Version[], cluster: string, root: string | null) =>
  versions
    .filter((it) => it.cachedIn?.includes(cluster) || (root && [it.root, ...(it.aliases ?? [])].includes(root)))
    .filter((it) => !it.current || it.onlyCached)
    .map((it) => (
      <small>
        version {it.number}
        {it.onlyCached && ', which only caches have'}
      </small>
    ));

export function Copies({ dataset: { metadata, status } }: { dataset: Dataset }) {
  const { namespace, name } = metadata;
  const rules = (status?.protection?.rules ?? []).flatMap(({ rule }) => (rule ? [rule] : []));
  const mine = ofDataset(namespace, name);
  const placements = usePlacements(metadata);
  const versions = useVersions(metadata).data ?? [];
  // The table `copies` has one row for all sources.
  const sources = useSql<{ uri: string }>(`select distinct uri from sources where ${mine} order by 1`).data ?? [];
  const may = useRights(namespace);
  // The hub leaves out the rows that a user may not list, so an empty table proves nothing then.
  const emptyText = (resource: string, noun: string, none: string) =>
    may({ verb: 'list', resource, namespace }) === false ? `You may not list the ${noun} of this namespace.` : none;
  const compared = useAttentionOf(namespace, name).data?.copies;
  /** The hub's words for a copy that can be read, which the command line shows too. */
  const standing = ({ kind, state, uri }: Copy) =>
    KINDS[kind] === 'copy' && state === 'Ready' ? compared?.find((it) => it.uri === uri)?.standing : undefined;
  const versionOf = (row: Copy) => (
    <>
      {count(row.version)}{' '}
      <span class="dim">{standing(row) ?? (row.current ? 'current' : row.version && 'not current')}</span>
    </>
  );
  return (
    <>
      <Panel title="Sources and copies">
        <SqlTable<Copy>
          label="Sources and copies"
          select={`select c.*, coalesce(c.storage, c.repository, c.cluster) as holder, c.kind = 'source' as is_source,
            coalesce(s.cloud, o.cloud, k.cloud) as cloud, coalesce(s.region, o.region, k.region) as region
            from copies c left join storages s on s.name = c.storage
            left join (select distinct uri, cloud, region, ${IS_LOCAL} as is_local from sources where ${mine}) o on c.kind = 'source' and o.uri = c.uri
            left join clusters k on k.name = c.cluster and o.is_local is not 0
            where c.namespace = ${text(namespace)} and c.dataset = ${text(name)} and c.kind != 'orphan'`}
          keyOf={(row) => [row.kind, row.holder, row.uri ?? row.verified_at, row.kind === 'kept' && row.version].join()}
          order="-is_source"
          ties="c.current desc, c.verified_at desc"
          size={20}
          columns={[
            { title: 'Kind', cell: (row) => KINDS[row.kind] ?? row.kind },
            {
              title: 'Where',
              class: 'fill subject',
              cell: (row) => (
                <>
                  {row.holder}
                  {row.cloud && <span class="dim"> in {place(row)}</span>}
                  {row.rule && (
                    <span class="dim">
                      , {rules.includes(row.rule) ? `by the rule ${row.rule}` : 'left by a rule that no longer applies'}
                    </span>
                  )}{' '}
                  {KINDS[row.kind] === 'copy' && row.holder && (
                    <RemoveCopy {...{ namespace, name }} storage={row.holder} />
                  )}
                  {(row.kind === 'source' && sources.length > 1 ? sources : [row]).map(({ uri }) => (
                    <small class="wide">{uri}</small>
                  ))}
                  {row.version !== null && <span class="narrow">version {versionOf(row)}</span>}
                  {row.problem && (
                    <small>
                      <Time value={row.absent_since} />: {row.problem}
                    </small>
                  )}
                </>
              ),
            },
            {
              title: 'State',
              class: 'subject',
              cell: (row) => (
                <>
                  <Badge state={row.state} />
                  {row.seen_at && row.kind !== 'snapshot' && (
                    <small class="unbroken">
                      seen <Time value={row.seen_at} />
                    </small>
                  )}
                </>
              ),
            },
            { title: 'Version', class: 'wide', cell: versionOf },
            { title: 'Stored', class: 'number wide', cell: (row) => bytes(row.stored_bytes) },
            { title: 'Cost a month', class: 'number wide', cell: (row) => amount(row.cost_per_month) },
            { title: 'Checked', class: 'wide', cell: (row) => <Time value={row.verified_at} /> },
          ]}
        />
      </Panel>
      {rules.length > 0 && (
        <Panel title="Rules">
          <RuleTable condition={`namespace = ${text(namespace)} and name in (${rules.map(text).join()})`} />
        </Panel>
      )}
      <Panel
        title="Caches"
        aside={
          <Action label="Cache…" right={{ verb: 'create', resource: 'placements', namespace }}>
            {(close) => <CacheDialog {...{ namespace, name, close }} />}
          </Action>
        }
      >
        <SqlTable<{
          cluster: string;
          engine: string;
          root: string | null;
          phase: string;
          reported_at: string | null;
          cached_bytes: number;
          total_bytes: number;
        }>
          label="Caches"
          select={`select cluster, engine, root, phase, reported_at, cached_bytes, total_bytes
            from cache_locations l where ${mine}`}
          order="cluster"
          size={20}
          keyOf={(row) => row.cluster}
          empty={emptyText('cachelocations', 'caches', 'No cluster caches it.')}
          columns={[
            {
              title: 'Cluster',
              class: 'fill',
              cell: (row) => (
                <>
                  {clusterLink(row)} <span class="narrow" />
                  <DeleteCache dataset={metadata} cluster={row.cluster} placements={placements.data} />
                </>
              ),
            },
            { title: 'Engine', class: 'wide dim', cell: (row) => row.engine },
            {
              title: 'State',
              class: 'subject',
              cell: (row) => (
                <>
                  <ReportedState {...row} />
                  {cachedVersions(versions, row.cluster, row.root)}
                </>
              ),
            },
            {
              title: 'Cached',
              class: 'number',
              cell: (row) => <CacheUse used={row.cached_bytes} capacity={row.total_bytes} state={row.phase} />,
            },
          ]}
        />
        <WaitingCaches dataset={metadata} live={placements} />
      </Panel>
      <Panel title="Mounts">
        <SqlTable<{
          cluster: string;
          directory: string;
          phase: string;
          reported_at: string | null;
          message: string | null;
        }>
          label="Mounts"
          select={`select cluster, directory, phase, reported_at, message from mounts where ${mine}`}
          order="cluster"
          ties="directory"
          size={20}
          empty={emptyText('datasetmounts', 'mounts', 'It is not mounted on a host.')}
          columns={[
            { title: 'Cluster', cell: clusterLink },
            { title: 'Directory', class: 'path', cell: (row) => row.directory },
            { title: 'State', class: 'subject', cell: (row) => <ReportedState {...row} /> },
            { title: 'Message', class: 'fill prose dim', cell: (row) => row.message },
          ]}
        />
      </Panel>
    </>
  );
}
