// The datasets, largest first, or what a search has found.
import { CreateDataset } from '../actions/create.tsx';
import { SyncLocations } from '../actions/sync-locations.tsx';
import { bytes, count, NONE } from '../format.ts';
import { SLOW } from '../hub/live.ts';
import { text, useSql, where } from '../hub/sql.ts';
import { Badge, Header, labelTexts, Name, Tags, Time } from '../parts/basics.tsx';
import { Filter, type Option, Search, useSettled } from '../parts/controls.tsx';
import { SqlTable } from '../parts/table.tsx';
import { datasetHref, useRoute } from '../route.ts';
import { SearchResults } from './datasets/found.tsx';

interface Row {
  namespace: string;
  name: string;
  description: string | null;
  phase: string;
  labels: string | null;
  owner: string | null;
  total_bytes: number | null;
  files: number | null;
  places: number;
  copies: number;
  risk: string | null;
  changed_at: string | null;
  read_at: string | null;
}

/** A risk, or else the phase, with `Bound` and `NotBound` in plain words. */
export function DatasetBadge({ phase, risk, places }: { phase?: string; risk?: string | null; places?: number }) {
  if (risk && phase !== 'Failed') return <Badge state={places ? 'At risk' : 'Unavailable'} />;
  return <Badge state={phase === 'Bound' ? 'Ready' : phase === 'NotBound' ? 'Pending' : phase} />;
}

const SELECT = `select namespace, name, description, labels, owner, phase, total_bytes, files, places, copies, risk, changed_at,
  (select max(last_used_at) from usage u where u.namespace = d.namespace and u.dataset = d.name) as read_at
  from datasets d`;
const MAX_LABELS = 3;

/** A dataset that is ready has no badge, so that the others stand out. */
function Subject(row: Row) {
  const labels = labelTexts(JSON.parse(row.labels ?? '{}') as Record<string, string>);
  const more = labels.length > MAX_LABELS ? [`+${labels.length - MAX_LABELS}`] : [];
  return (
    <>
      <span class="named">
        <Name {...row} href={datasetHref(row.namespace, row.name)} />
        {(row.risk || row.phase !== 'Bound') && <DatasetBadge {...row} />}
        <span class="wide" title={labels.join('\n')}>
          <Tags values={[...labels.slice(0, MAX_LABELS), ...more]} />
        </span>
      </span>
      <small title={row.risk ?? undefined}>
        <span class="clamp one">{row.risk ?? row.description}</span>
      </small>
    </>
  );
}

function List({ namespace, state }: { namespace?: string; state?: string }) {
  const filter = where(
    namespace && `namespace = ${text(namespace)}`,
    state === 'unwell' && `(phase != 'Bound' or at_risk = 1)`,
  );
  return (
    <div class="panel">
      <SqlTable<Row>
        main
        label="Datasets"
        select={SELECT + filter}
        order="-total_bytes"
        ties="namespace, name"
        empty={filter ? 'No dataset matches.' : 'There is no dataset that you may see.'}
        columns={[
          { title: 'Name', sort: 'name', class: 'fill subject', cell: (row) => <Subject {...row} /> },
          { title: 'Owner', sort: 'owner', class: 'wide short', cell: (row) => row.owner ?? NONE },
          { title: 'Size', sort: 'total_bytes', class: 'number', cell: (row) => bytes(row.total_bytes) },
          { title: 'Files', sort: 'files', class: 'number wide', cell: (row) => count(row.files) },
          { title: 'Copies', sort: 'copies', class: 'number wide', cell: (row) => count(row.copies) },
          { title: 'Changed', sort: 'changed_at', class: 'wide', cell: (row) => <Time value={row.changed_at} /> },
          { title: 'Last read', sort: 'read_at', class: 'wide', cell: (row) => <Time value={row.read_at} /> },
        ]}
      />
    </div>
  );
}

export function Datasets() {
  const { q = '', namespace, state } = useRoute().query;
  const words = useSettled(q.trim());
  const namespaces =
    useSql<{ namespace: string }>('select distinct namespace from datasets order by 1 limit 500', SLOW).data?.map(
      (row) => row.namespace,
    ) ?? [];
  return (
    <>
      <Header
        title="Datasets"
        actions={
          <>
            <SyncLocations label="Sync a URI…" namespace={namespace ?? 'default'} />
            <CreateDataset namespaces={namespace ? [namespace] : ['default', ...namespaces]} />
          </>
        }
      />
      <div class="filters">
        <Search label="Dataset, column, README or file name" />
        <Filter
          name="namespace"
          label="Namespace"
          options={[['', 'Any namespace'], ...namespaces.map((it): Option => [it, it])]}
        />
        {!words && (
          <Filter
            name="state"
            label="State"
            options={[
              ['', 'Any state'],
              ['unwell', 'At risk or not ready'],
            ]}
          />
        )}
      </div>
      {words !== q.trim() && <span aria-busy="true" />}
      {words ? <SearchResults words={words} namespace={namespace} /> : <List namespace={namespace} state={state} />}
    </>
  );
}
