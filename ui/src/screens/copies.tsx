// How safe the data is: the datasets at risk, the rules, the Storages, and the last good backup, check and hub snapshot.
import { amount, bytes, count, place } from '../format.ts';
import { SLOW } from '../hub/live.ts';
import { useRight } from '../hub/rights.ts';
import { useSql } from '../hub/sql.ts';
import { Badge, Facts, Header, Name, Panel, Problem, Time } from '../parts/basics.tsx';
import { SqlTable } from '../parts/table.tsx';
import { clusterHref, datasetHref } from '../route.ts';
import { RuleTable } from './rules.tsx';

/** `LAST_BACKUP` of model/kinds/src/catalog/attention.rs: the snapshot of a failed backup does not count. */
const LAST_BACKUP = `select max(made_at) from (select succeeded_at as made_at from operations where kind = 'DataBackup'
  union all select verified_at from copies c where kind = 'snapshot' and not exists (select 1 from operations o
  where o.namespace = c.namespace and o.dataset = c.dataset and o.kind = 'DataBackup' and o.phase = 'Failed' and o.root = c.root))`;

const LAST_GOOD = `select (${LAST_BACKUP}) as backup,
  (select max(checked_at) from datasets) as checked, (select max(saved_at) from hub_snapshots) as snapshot`;

function LastGood() {
  const live = useSql<Record<'backup' | 'checked' | 'snapshot', string | null>>(LAST_GOOD, SLOW);
  // To other users the table of snapshots is empty, which does not mean that there is none.
  const seesHubs = useRight({ verb: 'list', resource: 'hubs' });
  const last = live.data?.[0];
  const when = (time?: string | null) => (time ? <Time value={time} /> : last ? 'never' : '…');
  return (
    <>
      <Problem error={live.error} />
      <Facts
        of={{
          'Last good backup': when(last?.backup),
          'Last good check': when(last?.checked),
          'Last hub snapshot': seesHubs && when(last?.snapshot),
        }}
      />
    </>
  );
}

interface AtRisk {
  namespace: string;
  name: string;
  places: number;
  risk: string;
  total_bytes: number | null;
}

export interface Storage {
  name: string;
  cluster: string;
  cloud: string | null;
  region: string | null;
  state: string;
  problem: string | null;
  unreachable_since: string | null;
  draining: number;
  homes: number;
  used_bytes: number;
  monthly: number | null;
}

/** A Storage's outage comes before its drain. */
export const storageState = ({ state, draining, homes }: Storage) =>
  state !== 'Ready' || !draining ? state : homes ? 'Draining' : 'Drained';

export function FleetCopies() {
  return (
    <>
      <Header title="Copies" />
      <LastGood />
      <Panel title="Datasets at risk">
        <SqlTable<AtRisk>
          label="Datasets at risk"
          select="select namespace, name, places, risk, total_bytes from datasets where at_risk = 1"
          order="places"
          ties="namespace, name"
          size={20}
          empty="No rule is unmet, and no loss has left a dataset or a tagged version in one place."
          columns={[
            {
              title: 'Dataset',
              class: 'fill subject',
              cell: (row) => (
                <>
                  <Name {...row} href={datasetHref(row.namespace, row.name, 'copies')} />
                  <small>{row.risk}</small>
                </>
              ),
            },
            { title: 'Places left', class: 'number', cell: (row) => count(row.places) },
            { title: 'Size', class: 'number wide', cell: (row) => bytes(row.total_bytes) },
          ]}
        />
      </Panel>
      <Panel title="Rules">
        <RuleTable empty="There is no rule. A dataset’s page has the action Protect." />
      </Panel>
      <Panel title="Storages">
        <SqlTable<Storage>
          label="Storages"
          select={`select name, cluster, cloud, region, state, problem, unreachable_since, draining, homes, used_bytes,
            used_bytes / 1e9 * price_per_gb_month as monthly, state = 'Ready' as is_ready from storages`}
          order="is_ready"
          ties="draining desc, used_bytes desc, name"
          size={20}
          empty="There is no Storage, or you may not list Storages."
          columns={[
            {
              title: 'Storage',
              class: 'fill subject',
              cell: (row) => (
                <>
                  {row.name} {row.cloud && <span class="dim">in {place(row)}</span>}
                  {row.problem && (
                    <small>
                      <Time value={row.unreachable_since} />: {row.problem}
                    </small>
                  )}
                </>
              ),
            },
            { title: 'State', cell: (row) => <Badge state={storageState(row)} /> },
            {
              title: 'Cluster',
              class: 'wide',
              cell: (row) => <a href={clusterHref(row.cluster)}>{row.cluster}</a>,
            },
            { title: 'Copies', class: 'number wide', cell: (row) => count(row.homes) },
            { title: 'Size', class: 'number', cell: (row) => bytes(row.used_bytes) },
            { title: 'Cost a month', class: 'number wide', cell: (row) => amount(row.monthly) },
          ]}
        />
      </Panel>
    </>
  );
}
