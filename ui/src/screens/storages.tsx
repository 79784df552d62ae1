// The Storages, and one Storage with the copies in it.
import { Delete } from '../actions/delete.tsx';
import { NewStorage, StorageOptionsDialog } from '../actions/storage.tsx';
import { amount, bytes, command, count, place } from '../format.ts';
import { pathOf } from '../hub/discovery.ts';
import type { Storage } from '../hub/kinds.ts';
import { useRight } from '../hub/rights.ts';
import { contains, text, useSql, where } from '../hub/sql.ts';
import { useSubject } from '../hub/subject.ts';
import { Badge, Facts, Header, Loaded, Name, Notice, Panel, Time } from '../parts/basics.tsx';
import { Action, Search, useSettled } from '../parts/controls.tsx';
import { Events, Raw } from '../parts/details.tsx';
import { SqlTable } from '../parts/table.tsx';
import { clusterHref, datasetHref, storageHref, useRoute } from '../route.ts';

export interface StorageRow {
  name: string;
  uri: string;
  cluster: string;
  cloud: string | null;
  region: string | null;
  state: string;
  problem: string | null;
  unreachable_since: string | null;
  draining: number;
  copies: number;
  used_bytes: number;
  monthly: number | null;
}

export const STORAGES = `select name, uri, cluster, cloud, region, state, problem, unreachable_since, draining, homes as copies,
  used_bytes, used_bytes / 1e9 * price_per_gb_month as monthly from storages`;

/** The state to show for a Storage. An outage takes precedence over draining. */
export const storageState = ({ state, draining, copies }: StorageRow) =>
  state !== 'Ready' || !draining ? state : copies ? 'Draining' : 'Drained';

export function Storages() {
  const words = useSettled(useRoute().query.q?.trim() ?? '');
  const mayList = useRight({ verb: 'list', resource: 'storages' });
  const none = words ? 'No Storage matches.' : 'There is no Storage yet. Create one for each copy that you want.';
  return (
    <>
      <Header title="Storages" actions={<NewStorage style="primary" />}>
        The folders and buckets that hold copies.
      </Header>
      <div class="filters">
        <Search label="Name, location or cloud" />
      </div>
      <div class="panel">
        <SqlTable<StorageRow>
          main
          label="Storages"
          select={STORAGES + where(words && contains(['name', 'uri', 'cluster', 'cloud', 'region'], words))}
          order="-state"
          ties="draining desc, used_bytes desc, name"
          empty={
            mayList === false
              ? 'You may not list all Storages. The dialog Sync and `fluvial storage list` show yours.'
              : none
          }
          columns={[
            {
              title: 'Name',
              sort: 'name',
              class: 'fill subject',
              cell: (row) => (
                <>
                  <a class="name" href={storageHref(row.name)}>
                    {row.name}
                  </a>{' '}
                  {row.cloud && <span class="dim">in {place(row)}</span>}
                  <small class={row.problem ? undefined : 'wide'}>{row.problem ?? row.uri}</small>
                </>
              ),
            },
            { title: 'State', sort: 'state', cell: (row) => <Badge state={storageState(row)} /> },
            {
              title: 'Cluster',
              sort: 'cluster',
              class: 'wide',
              cell: (row) => <a href={clusterHref(row.cluster)}>{row.cluster}</a>,
            },
            { title: 'Copies', sort: 'copies', class: 'number wide', cell: (row) => count(row.copies) },
            { title: 'Size', sort: 'used_bytes', class: 'number', cell: (row) => bytes(row.used_bytes) },
            { title: 'Cost a month', sort: 'monthly', class: 'number wide', cell: (row) => amount(row.monthly) },
          ]}
        />
      </div>
    </>
  );
}

/** The files that deleted datasets have left in a Storage. */
function Orphans({ storage }: { storage: string }) {
  const orphans = `from copies where kind = 'orphan' and storage = ${text(storage)}`;
  if (!useSql(`select 1 as found ${orphans} limit 1`).data?.length) return null;
  return (
    <Panel title="Copies of deleted datasets">
      <p class="padded dim">
        These files still take space, and nothing updates them. Remove them from the store, or create a dataset with
        their location as its source.
      </p>
      <SqlTable<{ namespace: string; dataset: string; uri: string; stored_bytes: number }>
        label="Copies of deleted datasets"
        select={`select namespace, dataset, uri, stored_bytes ${orphans}`}
        order="-stored_bytes"
        ties="uri"
        size={20}
        columns={[
          { title: 'Dataset', class: 'prose', cell: (it) => `${it.namespace}/${it.dataset}` },
          { title: 'Location', class: 'fill path', cell: (it) => it.uri },
          { title: 'Size', class: 'number', cell: (it) => bytes(it.stored_bytes) },
        ]}
      />
    </Panel>
  );
}

function Details({ storage, row }: { storage: Storage; row?: StorageRow }) {
  const { name } = storage.metadata;
  return (
    <>
      {row?.problem && (
        <Notice tone="bad" title={row.unreachable_since ? 'No agent can read it' : 'It cannot be written to'}>
          {row.unreachable_since && (
            <>
              <Time value={row.unreachable_since} />:{' '}
            </>
          )}
          {row.problem}
        </Notice>
      )}
      {row && (
        <Facts
          of={{
            Location: row.uri,
            Cluster: <a href={clusterHref(row.cluster)}>{row.cluster}</a>,
            Cloud: row.cloud && place(row),
            Size: bytes(row.used_bytes),
            'Cost a month': amount(row.monthly),
          }}
        />
      )}
      <Panel title="Copies">
        <SqlTable<{
          namespace: string;
          name: string;
          state: string;
          is_current: number | null;
          bytes: number;
          verified_at: string | null;
        }>
          label="Copies"
          select={`select namespace, dataset as name, state, bytes, verified_at,
            (select max(c.current) from copies c where c.namespace = h.namespace and c.dataset = h.dataset
              and c.uri = h.uri and c.kind in ('home', 'mirror')) as is_current
            from homes h where storage = ${text(name)}`}
          order="-bytes"
          ties="namespace, dataset, uri"
          empty={
            <>
              No copy yet. <a href="#/datasets">Sync or protect a dataset.</a>
            </>
          }
          columns={[
            {
              title: 'Dataset',
              class: 'fill prose',
              cell: (it) => <Name {...it} href={datasetHref(it.namespace, it.name, 'copies')} />,
            },
            {
              title: 'State',
              cell: (it) => <Badge state={it.state === 'Ready' && it.is_current === 0 ? 'Not current' : it.state} />,
            },
            { title: 'Size', class: 'number', cell: (it) => bytes(it.bytes) },
            { title: 'Checked', class: 'wide', cell: (it) => <Time value={it.verified_at} /> },
          ]}
        />
      </Panel>
      <Orphans storage={name} />
      <Events kind="Storage" name={name} />
      <Raw object={storage} command={command('storage', 'describe', name)} />
    </>
  );
}

export function StorageScreen({ name }: { name: string }) {
  const live = useSubject<Storage>(`Storage ${name}`, pathOf('Storage', '', name));
  const storage = live.data;
  const row = useSql<StorageRow>(`${STORAGES} where name = ${text(name)}`).data?.[0];
  const actions = storage && (
    <>
      <Delete kind="Storage" name={name} noun="Storage" then="#/storages">
        The files in it stay, but no longer count as copies.
      </Delete>
      <Action label="Edit options" right={{ verb: 'patch', resource: 'storages', name }}>
        {(close) => <StorageOptionsDialog storage={storage} close={close} />}
      </Action>
    </>
  );
  return (
    <>
      <Header
        title={name}
        trail={[['Storages', '#/storages']]}
        status={storage && row && <Badge state={storageState(row)} />}
        actions={actions}
      />
      <Loaded live={live}>{(storage) => <Details storage={storage} row={row} />}</Loaded>
    </>
  );
}
