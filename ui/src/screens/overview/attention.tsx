// What is wrong, or waits for a person. Causes come before their effects, and each kind of problem shows its first few
// cases and how many there are.
import { useState } from 'preact/hooks';
import { briefly, count } from '../../format.ts';
import { kindName, MODE_NAMES } from '../../hub/kinds.ts';
import { useLive } from '../../hub/live.ts';
import { ask } from '../../hub/sql.ts';
import { Badge, Loaded, Name, Notice, Panel, Time } from '../../parts/basics.tsx';
import { clusterHref, datasetHref, href, operationHref, storageHref } from '../../route.ts';
import { useJoinRequests } from '../join-requests.tsx';
import { IS_STALLED } from '../operations.tsx';
import { IS_UNMET } from '../rules.tsx';

interface Finding {
  /** For a DataMigrate, its mode. */
  kind: string;
  namespace: string;
  name: string;
  state: string;
  message: string | null;
  time?: string | null;
}

/**
 * The operation `o` has failed, and the same work has not succeeded since. This is `UNRESOLVED_FAILURE` of
 * model/kinds/src/catalog/attention.rs, which `fluvial status` goes by.
 */
const IS_UNRESOLVED = `o.phase = 'Failed' and o.problem is null and not exists (select 1 from operations later
    where later.namespace = o.namespace and later.dataset = o.dataset and o.dataset != ''
    and later.kind = o.kind and later.mode is o.mode
    and (later.target is null or instr(',' || later.target || ',', ',' || o.target || ','))
    and later.succeeded_at > o.finished_at)`;

/** Queries for the columns of a `Finding`, and the screens that list all their rows. */
const CHECKS: [sql: string, all?: string][] = [
  [
    `select 'Cluster', '', name, state,
      iif(state = 'NeedsUpgrade', 'Its agent and the hub use different protocols.', 'Its agent does not answer.'), last_seen
      from clusters where state in ('Unreachable', 'Suspect', 'NeedsUpgrade')`,
    '#/clusters',
  ],
  [`select 'Storage', '', name, state, problem, unreachable_since from storages where state != 'Ready'`, '#/storages'],
  [
    `select 'Dataset', namespace, name, iif(places, 'At risk', 'Unavailable'), risk, null from datasets where at_risk = 1`,
    '#/protection',
  ],
  [
    `select 'Copy', namespace, dataset, state, 'Its copy in ' || storage || iif(state = 'Damaged', ' needs a repair.', ' is gone.'),
    iif(state = 'Damaged', verified_at, null) from homes where state in ('Damaged', 'Missing')`,
  ],
  [`select 'Rule', namespace, name, 'Not met', message, null from copy_rules where ${IS_UNMET}`, '#/protection'],
  [
    `select distinct 'Copy', namespace, dataset, 'Stalled', 'It cannot leave ' || storage || ': ' || drain_problem, null
    from homes join (select namespace, name as dataset, drain_problem from datasets where drain_stalled) using (namespace, dataset)
    where storage in (select name from storages where draining)`,
  ],
  [
    `select coalesce(mode, kind), namespace, name, 'Stalled', problem, problem_since from operations where ${IS_STALLED}`,
    href(['operations'], { phase: 'stalled' }),
  ],
  [
    `select 'sync', namespace, name, 'Stalled', s.message, null from syncs s join operations o using (namespace, name)
    where failures > 0 and o.kind = 'DataMigrate' and o.problem is null and o.phase in ('Pending', 'Executing')`,
  ],
  [
    `select coalesce(mode, kind), namespace, name, phase, coalesce(problem, message), finished_at from operations o where phase = 'Failed'
    and (problem is not null or finished_at > datetime('now', '-7 days') and ${IS_UNRESOLVED})`,
  ],
  [
    `select 'Dataset', namespace, name, phase, 'Its sources cannot be read.', null from datasets where phase = 'Failed' and not at_risk`,
  ],
  [
    `select 'Dataset', namespace, name, 'Pending', 'Its sources have not been listed yet.', created_at from datasets
    where phase in ('NotBound', 'Pending') and total_bytes = 0 and root is null and engine is not 'vineyard'
    and created_at < datetime('now', '-5 minutes')`,
  ],
  [
    `select 'Cache', namespace, dataset, phase, 'Its cache in ' || cluster || iif(phase = 'Partial', ' has no room for all of it.', ' could not be filled.'), reported_at
    from cache_locations where phase in ('Failed', 'Partial')`,
  ],
  [
    `select 'Engine', namespace, dataset, state, engine || ' in ' || cluster || ': ' || message, null from engines where state != 'Ready'`,
  ],
  [
    `select 'Mount', namespace, dataset, phase, cluster || ':' || directory || ': ' || message, null from mounts where phase != 'Mounted' and message != ''`,
  ],
];

const SHOWN = 3;
const named = (sql: string) =>
  `with found(kind, namespace, name, state, message, time) as (${sql}) select * from found`;
const FINDINGS = CHECKS.map(
  ([sql], at) =>
    `select * from (select ${at} as source, count(*) over () as total, * from (${named(sql)} limit 10000) order by state = 'Unavailable' desc, time desc, name limit ${SHOWN})`,
);

/**
 * Runs each check as its own statement: SQLite limits the tables per statement, and a user's permissions add several
 * tables to each check.
 */
async function find(signal: AbortSignal) {
  const rows = [];
  for (const sql of FINDINGS) {
    rows.push(...(await ask<(Finding & { source: number; total: number })[]>(sql, signal)));
  }
  return rows;
}

function hrefOf({ kind, namespace, name, state }: Finding): string {
  if (kind === 'Cluster') return clusterHref(name);
  if (kind === 'Storage') return storageHref(name);
  if (kind === 'Rule') return '#/protection';
  if (kind === 'Dataset') return datasetHref(namespace, name, state === 'Pending' ? undefined : 'copies');
  if (kind in MODE_NAMES) return operationHref('DataMigrate', namespace, name);
  return kind.startsWith('Data') ? operationHref(kind, namespace, name) : datasetHref(namespace, name, 'copies');
}

function Item({ finding }: { finding: Finding }) {
  const { kind, namespace, name, state, message, time } = finding;
  return (
    <li>
      <div class="line">
        <Name namespace={namespace || 'default'} name={name} href={hrefOf(finding)} />
        <small>
          {MODE_NAMES[kind] ?? kindName(kind)}
          {time && (
            <>
              , <Time value={time} />
            </>
          )}
        </small>
        <Badge state={state} />
      </div>
      <p class="dim clamp" title={message ?? undefined}>
        {briefly(message)}
      </p>
    </li>
  );
}

export function Attention() {
  // Use a new cache key for each visit, so that a stale "no problem" result is never shown.
  const [visit] = useState(Date.now);
  const live = useLive(`findings ${visit}`, find);
  const requests = useJoinRequests()
    .slice(0, SHOWN)
    .map(({ metadata }): Finding => ({
      kind: 'Cluster',
      namespace: '',
      name: metadata.name,
      state: 'Awaiting approval',
      message: 'It has asked to join.',
    }));
  return (
    <Panel title="Needs attention">
      <Loaded live={live}>
        {(rows) =>
          rows.length + requests.length === 0 ? (
            <Notice tone="good">No problem was found.</Notice>
          ) : (
            <ul class="items">
              {requests.map((finding) => (
                <Item finding={finding} />
              ))}
              {CHECKS.map(([sql, all = href(['sql'], { sql: `${named(sql)} limit 1000` })], at) => {
                const found = rows.filter((row) => row.source === at);
                const total = found[0]?.total ?? 0;
                return (
                  <>
                    {found.map((finding) => (
                      <Item finding={finding} />
                    ))}
                    {total > SHOWN && (
                      <li class="more">
                        <a href={all}>{total < 10_000 ? count(total - SHOWN) : 'Thousands'} more like this</a>
                      </li>
                    )}
                  </>
                );
              })}
            </ul>
          )
        }
      </Loaded>
    </Panel>
  );
}
