// The Placements that ask for a dataset's caches: the caches that are not there yet, and the control that ends a cache.
import { useConsent } from '../../actions/consent.tsx';
import { Delete } from '../../actions/delete.tsx';
import { json, write } from '../../hub/api.ts';
import { pathOf } from '../../hub/discovery.ts';
import type { LabelSelector, Metadata } from '../../hub/kinds.ts';
import { type Live, useLive } from '../../hub/live.ts';
import { ask, ofDataset, text } from '../../hub/sql.ts';
import { Badge, Problem } from '../../parts/basics.tsx';
import { Action, ActionDialog, type Closable } from '../../parts/controls.tsx';
import { Table } from '../../parts/table.tsx';
import { queryString } from '../../route.ts';

/** A Placement's request for a cache of the dataset in one cluster. */
interface Request {
  placement: string;
  /** Empty if the Placement has found no cluster. */
  cluster: string;
  isThere: boolean;
  isExpired: boolean;
  reason?: string;
  /** The list of the Placement that ends this cache alone when it loses a name. */
  list?: 'datasets' | 'clusters';
  /** Everything that the Placement caches, if that is more than this cache. */
  scope?: string;
}

/** A row of `placements`. The texts are JSON. */
type Row = Record<'dataset_names' | 'cluster_names' | 'clusters' | 'reasons' | 'cached', string> & {
  name: string;
  datasets: number;
  count: number | null;
  expired_at: string | null;
  dataset_selector: string | null;
};

function matches({ matchLabels = {}, matchExpressions = [] }: LabelSelector, labels: Map<string, string>) {
  return (
    Object.entries(matchLabels).every(([key, value]) => labels.get(key) === value) &&
    matchExpressions.every(
      ({ key, operator, values }) =>
        (values ? values.some((it) => it === labels.get(key)) : labels.has(key)) !== operator.includes('Not'),
    )
  );
}

function requestsOf(row: Row, { name, labels = {} }: Metadata): Request[] {
  const list = (json: string) => JSON.parse(json) as string[];
  const [datasets, named, chosen] = [list(row.dataset_names), list(row.cluster_names), list(row.clusters)];
  const selector = JSON.parse(row.dataset_selector ?? 'null') as LabelSelector | null;
  if (!datasets.includes(name) && !(selector && matches(selector, new Map(Object.entries(labels))))) return [];
  const clusters = [...new Set([...chosen, ...(row.count && chosen.length >= row.count ? [] : named)])];
  const [hasOneDataset, hasOneCluster] = [!selector && datasets.length === 1, clusters.length <= 1];
  const reasons = new Map(Object.entries(JSON.parse(row.reasons) as Record<string, string>));
  return (clusters.length > 0 ? clusters : ['']).map((cluster) => ({
    placement: row.name,
    cluster,
    isThere: row.cached.split(',').includes(cluster),
    isExpired: !!row.expired_at,
    reason: reasons.get(cluster) ?? reasons.get('*'),
    list:
      hasOneDataset && named.length > 1 && !row.count
        ? 'clusters'
        : hasOneCluster && !selector && !hasOneDataset
          ? 'datasets'
          : undefined,
    scope:
      hasOneDataset && hasOneCluster
        ? undefined
        : `${hasOneDataset ? name : `every dataset that it chooses (${row.datasets})`} in ${clusters.join(', ') || 'no cluster yet'}`,
  }));
}

export function usePlacements(dataset: Metadata): Live<Request[]> {
  const { namespace, name, labels } = dataset;
  const sql = `select *, coalesce((select group_concat(cluster) from cache_locations where ${ofDataset(namespace, name)}), '-') as cached
    from placements where namespace = ${text(namespace)}
    and (instr(dataset_names, ${text(JSON.stringify(name))}) > 0 or dataset_selector is not null) order by name limit 1000`;
  const live = useLive(`${sql} ${JSON.stringify(labels)}`, async (signal) =>
    (await ask<Row[]>(sql, signal)).flatMap((row) => requestsOf(row, dataset)),
  );
  return live.outdated ? {} : live;
}

const FREED = 'The cache is freed, unless a mount or another placement needs it.';

/** Takes the dataset or the cluster out of a Placement that names others too. */
function ShortenDialog({
  dataset,
  request: { placement, cluster },
  list,
  close,
}: Closable & { dataset: Metadata; request: Request; list: 'datasets' | 'clusters' }) {
  const consent = useConsent('Give that up for good');
  const leaving = list === 'clusters' ? cluster : dataset.name;
  const run = async () => {
    const path = pathOf('Placement', dataset.namespace, placement);
    const { metadata, spec } = await json<{
      metadata: { resourceVersion: string };
      spec: Record<typeof list, { names?: string[] }>;
    }>(path);
    const names = spec[list].names?.filter((it) => it !== leaving);
    // A Placement without names would choose every cluster.
    if (!names?.length) throw new Error(`the placement ${placement} has changed: try again`);
    await write('PATCH', `${path}${queryString({ allowLoss: consent.allowLoss })}`, {
      metadata: { resourceVersion: metadata.resourceVersion },
      spec: { [list]: { names } },
    });
  };
  return (
    <ActionDialog
      title={`Take ${leaving} out of the placement ${placement}`}
      verb="Delete it"
      danger
      blocked={consent.isMissing}
      close={close}
      run={() => run().catch(consent.ask)}
    >
      <p>
        {FREED} The placement keeps its other {list}.
      </p>
      {consent.question}
    </ActionDialog>
  );
}

function End({ dataset, request }: { dataset: Metadata; request: Request }) {
  const [{ namespace }, { placement: name, list, scope }] = [dataset, request];
  return list ? (
    <Action label="Delete" style="small" right={{ verb: 'patch', resource: 'placements', namespace, name }}>
      {(close) => <ShortenDialog {...{ dataset, request, list, close }} />}
    </Action>
  ) : (
    <Delete kind="Placement" {...{ namespace, name }} noun="placement" style="small">
      {scope ? `It caches ${scope}. All these caches are freed, unless something else needs them.` : FREED}
    </Delete>
  );
}

/** A button for each Placement that asks for the cache in a cluster. */
export const DeleteCache = ({
  dataset,
  cluster,
  placements = [],
}: {
  dataset: Metadata;
  cluster: string;
  placements?: Request[];
}) => (
  <>
    {placements
      .filter((request) => request.cluster === cluster)
      .map((request) => (
        <span key={`${request.placement} ${cluster}`}>
          <span class="dim">by {request.placement}</span> <End {...{ dataset, request }} />{' '}
        </span>
      ))}
  </>
);

export function WaitingCaches({ dataset, live }: { dataset: Metadata; live: Live<Request[]> }) {
  const rows = live.data?.filter((request) => !request.isThere);
  if (!rows?.length) return <Problem error={live.error} />;
  return (
    <Table
      label="Waiting caches"
      rows={rows}
      keyOf={(row) => `${row.placement} ${row.cluster}`}
      columns={[
        {
          title: 'Cluster',
          class: 'fill subject',
          cell: (row) => (
            <>
              {row.cluster || 'None matches'} <DeleteCache dataset={dataset} cluster={row.cluster} placements={[row]} />
              <small>{row.reason ?? (row.cluster && 'it has not joined the fleet yet')}</small>
            </>
          ),
        },
        { title: 'State', cell: (row) => <Badge state={row.isExpired ? 'Expired' : 'Waiting'} /> },
      ]}
    />
  );
}
