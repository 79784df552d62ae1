// The datasets, largest first, and the files whose names match the search.
import { CreateDataset } from '../actions/create.tsx';
import { SyncLocations } from '../actions/sync-locations.tsx';
import { bytes, count } from '../format.ts';
import { ONCE, SLOW } from '../hub/live.ts';
import { contains, LABELS, text, useSql, where } from '../hub/sql.ts';
import { Badge, Header, Loaded, Meter, Name, Panel, Time } from '../parts/basics.tsx';
import { Filter, type Option, Search, useSettled } from '../parts/controls.tsx';
import { SqlTable, Table } from '../parts/table.tsx';
import { datasetHref, fileHref, useRoute } from '../route.ts';

interface Row {
  namespace: string;
  name: string;
  description: string | null;
  phase: string;
  version: number | null;
  total_bytes: number | null;
  files: number | null;
  places: number;
  copies: number;
  risk: string | null;
  created_at: string;
}

/** A risk, or else the phase, with `Bound` and `NotBound` in plain words. */
export function DatasetBadge({ phase, risk, places }: { phase?: string; risk?: string | null; places?: number }) {
  if (risk && phase !== 'Failed') return <Badge state={places ? 'At risk' : 'Unavailable'} />;
  return <Badge state={phase === 'Bound' ? 'Ready' : phase === 'NotBound' ? 'Pending' : phase} />;
}

const MAX_FILES = 50;

function FoundFiles({ words, namespace }: { words: string; namespace?: string }) {
  const filter = where(
    contains([words.includes('/') ? 'path' : 'name'], words),
    namespace && `namespace = ${text(namespace)}`,
  );
  const live = useSql<{ namespace: string; dataset: string; path: string; size: number }>(
    `select namespace, dataset, path, size from files${filter} limit ${MAX_FILES}`,
    ONCE,
  );
  return (
    <Panel title="Files" aside={live.data?.length === MAX_FILES && `The first ${MAX_FILES}`}>
      <Loaded live={live}>
        {(rows) => (
          <Table
            label="Files"
            rows={rows}
            empty="No file has such a name."
            columns={[
              {
                title: 'Path',
                class: 'fill path',
                cell: (row) => <a href={fileHref(row.namespace, row.dataset, row.path)}>{row.path}</a>,
              },
              {
                title: 'Dataset',
                cell: (row) => (
                  <Name namespace={row.namespace} name={row.dataset} href={datasetHref(row.namespace, row.dataset)} />
                ),
              },
              { title: 'Size', class: 'number', cell: (row) => bytes(row.size) },
            ]}
          />
        )}
      </Loaded>
    </Panel>
  );
}

export function Datasets() {
  const { q = '', namespace } = useRoute().query;
  const words = useSettled(q.trim());
  const namespaces =
    useSql<{ namespace: string }>('select distinct namespace from datasets order by 1 limit 500', SLOW).data?.map(
      (row) => row.namespace,
    ) ?? [];
  const filter = where(
    namespace && `namespace = ${text(namespace)}`,
    words && contains(['name', 'description', LABELS, 'creator'], words),
  );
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
        <Search label="Dataset, label or file name" />
        <Filter
          name="namespace"
          label="Namespace"
          options={[['', 'Any namespace'], ...namespaces.map((it): Option => [it, it])]}
        />
      </div>
      <div class="panel">
        <SqlTable<Row>
          main
          label="Datasets"
          select={`select namespace, name, description, phase, version, total_bytes, files, places, copies, risk, created_at
            from datasets${filter}`}
          order="-total_bytes"
          ties="namespace, name"
          empty={filter ? 'No dataset matches.' : 'There is no dataset that you may see.'}
          columns={[
            {
              title: 'Name',
              sort: 'name',
              cell: (row) => <Name {...row} href={datasetHref(row.namespace, row.name)} />,
            },
            {
              title: 'Description',
              class: 'fill prose wide dim',
              cell: (row) => (
                <span class="clamp one" title={row.risk ?? undefined}>
                  {row.risk ?? row.description}
                </span>
              ),
            },
            { title: 'State', sort: 'phase', cell: (row) => <DatasetBadge {...row} /> },
            {
              title: 'Size',
              sort: 'total_bytes',
              class: 'number',
              cell: (row, rows) => (
                <span class="sized">
                  <Meter part={row.total_bytes} whole={Math.max(...rows.map((it) => it.total_bytes ?? 0))} />
                  <span>{bytes(row.total_bytes)}</span>
                </span>
              ),
            },
            { title: 'Files', sort: 'files', class: 'number wide', cell: (row) => count(row.files) },
            { title: 'Copies', sort: 'copies', class: 'number wide', cell: (row) => count(row.copies) },
            { title: 'Version', sort: 'version', class: 'number wide', cell: (row) => count(row.version) },
            { title: 'Created', sort: 'created_at', class: 'wide', cell: (row) => <Time value={row.created_at} /> },
          ]}
        />
      </div>
      {words.length > 2 && <FoundFiles words={words} namespace={namespace} />}
    </>
  );
}
