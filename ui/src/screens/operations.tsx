// Lists of operations and flows, newest first.
import { amount, briefly, bytes, duration, elapsed, midnight, rate } from '../format.ts';
import { kindName, MODE_NAMES, movesFiles, OPERATION_KINDS } from '../hub/kinds.ts';
import { FAST } from '../hub/live.ts';
import { contains, text, where } from '../hub/sql.ts';
import { Badge, Header, Meter, Name, Time, toneOf } from '../parts/basics.tsx';
import { Filter, type Option, Search, useSettled } from '../parts/controls.tsx';
import { type Column, SqlTable } from '../parts/table.tsx';
import { operationHref, useRoute } from '../route.ts';

interface Row {
  namespace: string;
  name: string;
  kind: string;
  mode: string | null;
  dataset: string;
  target: string | null;
  phase: string;
  follows: number;
  message: string | null;
  problem: string | null;
  bytes_done: number | null;
  bytes_total: number | null;
  bytes_per_second: number | null;
  bandwidth_limit: number | null;
  cost: number | null;
  created_at: string;
  started_at: string | null;
  finished_at: string | null;
}

function stateOf({ phase, problem, follows }: Row): string {
  if (problem && (phase === 'Pending' || phase === 'Executing')) return 'Stalled';
  return follows ? 'Following' : phase;
}

function Outcome({ row }: { row: Row }) {
  if (stateOf(row) === 'Stalled') {
    return (
      <span class="clamp" title={row.problem ?? undefined}>
        {row.problem}
      </span>
    );
  }
  if (row.bytes_total && movesFiles(row.kind) && (row.phase === 'Executing' || row.phase === 'Paused')) {
    return (
      <span class="sized">
        <Meter part={row.bytes_done} whole={row.bytes_total} tone={toneOf(row.phase)} />
        <span>
          {bytes(row.bytes_done)} of {bytes(row.bytes_total)}
          {row.phase === 'Executing' && !!row.bytes_per_second && `, ${rate(row.bytes_per_second)}`}
        </span>
      </span>
    );
  }
  return (
    <span class={row.phase === 'Failed' ? 'clamp' : 'clamp one dim'} title={row.message ?? undefined}>
      {briefly(row.message, row.target)}
    </span>
  );
}

const COLUMNS: Column<Row>[] = [
  {
    title: 'Name',
    sort: 'name',
    class: 'subject',
    cell: (row) => (
      <>
        <Name {...row} href={operationHref(row.kind, row.namespace, row.name)} />
        <small>
          {kindName(row.kind, row.mode)}
          {row.dataset && ` of ${row.dataset}`}
          {!!row.bandwidth_limit && `, limited to ${rate(row.bandwidth_limit)}`}
        </small>
      </>
    ),
  },
  { title: 'State', sort: 'phase', cell: (row) => <Badge state={stateOf(row)} /> },
  { title: 'Progress or outcome', class: 'fill prose wide', cell: (row) => <Outcome row={row} /> },
  { title: 'Cost', sort: 'cost', class: 'number wide', cell: (row) => amount(row.cost) },
  { title: 'Duration', class: 'number wide', cell: (row) => duration(elapsed(row.started_at, row.finished_at)) },
  { title: 'Created', sort: 'created_at', cell: (row) => <Time value={row.created_at} /> },
];

export function OperationTable({ conditions, main }: { conditions: (string | false | undefined)[]; main?: boolean }) {
  return (
    <SqlTable
      main={main}
      label="Operations"
      select={`select namespace, name, kind, mode, dataset, target, phase, message, problem, bytes_done, bytes_total, bytes_per_second, bandwidth_limit,
        iif(phase in ('Failed', 'Cancelled'), null, cost) as cost,
        created_at, started_at, finished_at, phase = 'Pending' and kind = 'DataMigrate'
        and exists (select 1 from syncs s where s.namespace = o.namespace and s.name = o.name and passes > 0 and failures = 0) as follows
        from operations o${where(...conditions)}`}
      order="-created_at"
      ties="namespace, name, kind"
      every={2 * FAST}
      size={main ? undefined : 10}
      columns={COLUMNS}
      empty="No operation matches."
    />
  );
}

export const PERIODS: Option[] = [
  ['', 'Any time'],
  ['today', 'Today'],
  ['yesterday', 'Yesterday'],
  ['week', 'Last 7 days'],
];

/** The condition that something from `start` to `end` touches a period of local days. */
export function during(period: string | undefined, start: string, end = start): string | undefined {
  const day = (daysAgo: number) => text(midnight(daysAgo).toISOString());
  const conditions: Partial<Record<string, string>> = {
    today: `${end} >= ${day(0)}`,
    yesterday: `${end} >= ${day(1)} and ${start} < ${day(0)}`,
    week: `${end} >= ${day(7)}`,
  };
  return conditions[period ?? ''];
}

const PHASES: Option[] = [
  ['', 'Any state'],
  ['active', 'Active'],
  ['stalled', 'Stalled'],
  ['Failed', 'Failed'],
  ['Complete', 'Complete'],
  ['Cancelled', 'Cancelled'],
];

/** The SQL condition that something holds an operation up. */
export const IS_STALLED = `phase in ('Pending', 'Executing') and problem is not null`;

const PHASE_GROUPS = new Map([
  ['active', `phase in ('Pending', 'Executing', 'Paused')`],
  ['stalled', IS_STALLED],
]);

export function Operations({ flows }: { flows: boolean }) {
  const { q = '', phase, kind, when } = useRoute().query;
  const words = useSettled(q);
  const conditions = [
    flows ? `kind = 'DataFlow'` : kind && `${kind in MODE_NAMES ? 'mode' : 'kind'} = ${text(kind)}`,
    words && contains(['name', 'namespace', 'dataset', 'message', 'problem', 'creator'], words),
    phase && (PHASE_GROUPS.get(phase) ?? `phase = ${text(phase)}`),
    during(when, 'created_at', `coalesce(finished_at, '9999-01-01T00:00:00Z')`),
  ];
  return (
    <>
      <Header title={flows ? 'Flows' : 'Operations'} />
      <div class="filters">
        <Search label="Name, dataset or message" />
        <Filter name="phase" label="State" options={PHASES} />
        {!flows && (
          <Filter
            name="kind"
            label="Kind"
            options={[
              ['', 'Any kind'],
              ...Object.entries(MODE_NAMES),
              ...OPERATION_KINDS.filter((it) => it !== 'DataMigrate').map((it): Option => [it, kindName(it)]),
            ]}
          />
        )}
        <Filter name="when" label="Time" options={PERIODS} />
      </div>
      <div class="panel">
        <OperationTable main conditions={conditions} />
      </div>
    </>
  );
}
