// The clusters, with those that are unwell first.
import { JoinDialog } from '../actions/join.tsx';
import { bytes, count, NONE, place } from '../format.ts';
import { FLEET_GROUP } from '../hub/kinds.ts';
import { SLOW } from '../hub/live.ts';
import { contains, LABELS, text, useSql, where } from '../hub/sql.ts';
import { Badge, Header, Meter, Time } from '../parts/basics.tsx';
import { Action, Filter, type Option, Search, useSettled } from '../parts/controls.tsx';
import { SqlTable } from '../parts/table.tsx';
import { clusterHref, useRoute } from '../route.ts';
import { JoinRequests } from './join-requests.tsx';

interface Row {
  name: string;
  state: string;
  cloud: string | null;
  region: string | null;
  platform: string | null;
  agent_version: string | null;
  last_seen: string | null;
  used_bytes: number | null;
  capacity_bytes: number | null;
}

export const CacheUse = ({
  used,
  capacity,
  state,
}: {
  used?: number | null;
  capacity?: number | null;
  state?: string;
}) =>
  capacity ? (
    <span class="sized">
      <Meter part={used} whole={capacity} tone={state === 'Unreachable' ? 'idle' : 'busy'} />
      <span>
        {bytes(used)} <span class="dim">of {bytes(capacity)}</span>
      </span>
    </span>
  ) : (
    <>{NONE}</>
  );

export interface Reported {
  phase: string;
  reported_at: string | null;
}

/** The state of a cache or a mount, with the age of the last report if its cluster cannot be reached. */
export const ReportedState = ({ phase, reported_at }: Reported) => (
  <>
    <Badge state={phase} />
    {phase === 'Unreachable' && reported_at && (
      <small class="unbroken">
        last report <Time value={reported_at} />
      </small>
    )}
  </>
);

function ColumnFilter({ name, label, any }: { name: string; label: string; any: string }) {
  const { data = [] } = useSql<{ value: string; n: number }>(
    `select ${name} as value, count(*) as n from clusters where ${name} != '' group by 1 limit 500`,
    SLOW,
  );
  return (
    <Filter
      name={name}
      label={label}
      options={[['', any], ...data.map(({ value, n }): Option => [value, `${value} (${count(n)})`])]}
    />
  );
}

export function Clusters() {
  const { query } = useRoute();
  const words = useSettled(query.q ?? '');
  const filter = where(
    words && contains(['name', LABELS], words),
    ...['state', 'cloud', 'region'].map((name) => query[name] && `${name} = ${text(query[name])}`),
  );
  const join = (
    <Action label="Add a cluster" style="primary" right={{ verb: 'create', group: FLEET_GROUP, resource: 'tokens' }}>
      {(close) => <JoinDialog close={close} />}
    </Action>
  );
  return (
    <>
      <Header title="Clusters" actions={join} />
      <JoinRequests />
      <div class="filters">
        <Search label="Name or label" />
        <ColumnFilter name="state" label="State" any="Any state" />
        <ColumnFilter name="cloud" label="Cloud" any="Any cloud" />
        <ColumnFilter name="region" label="Region" any="Any region" />
      </div>
      <div class="panel">
        <SqlTable<Row>
          main
          label="Clusters"
          select={`select name, state, cloud, region, platform, agent_version, last_seen, used_bytes, capacity_bytes,
            case state when 'Unreachable' then 0 when 'Suspect' then 1 when 'NeedsUpgrade' then 1 when 'Ready' then 3 else 2 end as health
            from clusters${filter}`}
          order="health"
          ties="name"
          empty="No cluster matches, or you may not list clusters."
          columns={[
            {
              title: 'Name',
              sort: 'name',
              cell: (row) => (
                <a class="name" href={clusterHref(row.name)}>
                  {row.name}
                </a>
              ),
            },
            { title: 'State', sort: 'health', cell: (row) => <Badge state={row.state} /> },
            { title: 'Place', sort: 'cloud', class: 'fill prose', cell: (row) => place(row) },
            {
              title: 'Agent',
              sort: 'agent_version',
              class: 'wide dim',
              cell: (row) => [row.platform, row.agent_version].filter(Boolean).join(' '),
            },
            {
              title: 'Cache',
              sort: 'used_bytes',
              class: 'number wide',
              cell: (row) => <CacheUse used={row.used_bytes} capacity={row.capacity_bytes} />,
            },
            { title: 'Last seen', sort: 'last_seen', class: 'wide', cell: (row) => <Time value={row.last_seen} /> },
          ]}
        />
      </div>
    </>
  );
}
