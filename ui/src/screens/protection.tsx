// How safe the data is: the datasets at risk, the rules, and the last good backup, check and hub snapshot.
import { bytes, count, withControls } from '../format.ts';
import { FLEET_GROUP } from '../hub/kinds.ts';
import { SLOW } from '../hub/live.ts';
import { useRight } from '../hub/rights.ts';
import { useSql } from '../hub/sql.ts';
import { Badge, Facts, Header, Name, Panel, Problem, Time } from '../parts/basics.tsx';
import { SqlTable } from '../parts/table.tsx';
import { datasetHref } from '../route.ts';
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
  const seesHubs = useRight({ verb: 'list', group: FLEET_GROUP, resource: 'hubs' });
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

type UnusableCopy = Record<'namespace' | 'name' | 'storage' | 'state', string>;

export function Protection() {
  return (
    <>
      <Header title="Protection" />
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
                  <small>{withControls(row.risk)}</small>
                </>
              ),
            },
            { title: 'Places left', class: 'number', cell: (row) => count(row.places) },
            { title: 'Size', class: 'number wide', cell: (row) => bytes(row.total_bytes) },
          ]}
        />
      </Panel>
      <Panel title="Copies that cannot be used">
        <SqlTable<UnusableCopy>
          label="Copies that cannot be used"
          select="select namespace, dataset as name, storage, state from homes where state in ('Damaged', 'Missing', 'Unreachable')"
          order="state"
          ties="namespace, name, storage"
          size={20}
          empty="No copy is known to be damaged, missing or unreachable."
          columns={[
            {
              title: 'Dataset',
              class: 'fill subject',
              cell: (row) => <Name {...row} href={datasetHref(row.namespace, row.name, 'copies')} />,
            },
            { title: 'Storage', cell: (row) => row.storage },
            { title: 'State', cell: (row) => <Badge state={row.state} /> },
          ]}
        />
      </Panel>
      <Panel title="Rules">
        <RuleTable empty="There is no rule. A dataset’s page has the action Protect." />
      </Panel>
    </>
  );
}
