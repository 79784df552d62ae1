// What is wrong, or waits for a person. Each kind of problem shows its first few cases and how many there are.
import { count } from '../../format.ts';
import { condition, kindName, type Operation } from '../../hub/kinds.ts';
import { useSql } from '../../hub/sql.ts';
import { Badge, Loaded, Name, Notice, Panel, Time } from '../../parts/basics.tsx';
import { stateOf } from '../../parts/transfer.tsx';
import { clusterHref, datasetHref, href, operationHref } from '../../route.ts';
import { useJoinRequests } from '../join-requests.tsx';

interface Finding {
  kind: string;
  namespace: string;
  name: string;
  state: string;
  message: string;
  time?: string | null;
}

/** Queries for the columns of a `Finding`, and the screens that list all their rows. */
const CHECKS: [sql: string, all?: string][] = [
  [
    `select 'Cluster', '', name, state, 'Its agent does not answer.', last_seen from clusters where state in ('Unreachable', 'Suspect')`,
    '#/clusters',
  ],
  [
    `select kind, namespace, name, phase, message, finished_at from operations
    where phase = 'Failed' and finished_at > datetime('now', '-7 days')`,
    href(['operations'], { phase: 'Failed', when: 'week' }),
  ],
  [
    `select 'Dataset', namespace, name, phase, 'Its sources cannot be read.', null from datasets where phase = 'Failed'`,
  ],
  [
    `select 'Dataset', namespace, name, 'Pending', 'Its sources have not been listed yet.', created_at from datasets
    where phase in ('NotBound', 'Pending') and total_bytes = 0 and root is null and engine is not 'vineyard'
    and created_at < datetime('now', '-5 minutes')`,
  ],
  [
    `select 'Copy', namespace, dataset, state, 'Its copy in ' || storage || ' needs a repair.', verified_at from homes where state = 'Damaged'`,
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
    `select * from (select ${at} as source, count(*) over () as total, * from (${named(sql)} limit 10000) order by time desc limit ${SHOWN})`,
).join(' union all ');

function hrefOf({ kind, namespace, name }: Finding): string {
  if (kind === 'Cluster') return clusterHref(name);
  if (kind === 'Dataset') return datasetHref(namespace, name);
  return kind.startsWith('Data') ? operationHref(kind, namespace, name) : datasetHref(namespace, name, 'copies');
}

function Item({ finding }: { finding: Finding }) {
  const { kind, namespace, name, state, message, time } = finding;
  return (
    <li>
      <div class="line">
        <Name namespace={namespace || 'default'} name={name} href={hrefOf(finding)} />
        <small>
          {kindName(kind)}
          {time && (
            <>
              , <Time value={time} />
            </>
          )}
        </small>
        <Badge state={state} />
      </div>
      <p class="dim clamp" title={message}>
        {message}
      </p>
    </li>
  );
}

export function Attention({ active }: { active: Operation[] }) {
  const live = useSql<Finding & { source: number; total: number }>(FINDINGS);
  const requests = useJoinRequests()
    .slice(0, SHOWN)
    .map(({ metadata }): Finding => ({
      kind: 'Cluster',
      namespace: '',
      name: metadata.name,
      state: 'Awaiting approval',
      message: 'It has asked to join.',
    }));
  const stalled = active
    .filter((it) => stateOf(it) === 'Stalled')
    .map(({ kind, metadata, status }): Finding => ({
      kind,
      ...metadata,
      state: 'Stalled',
      message: (condition(status, 'Stalled') ?? status)?.message ?? '',
    }));
  return (
    <Panel title="Needs attention">
      <Loaded live={live}>
        {(rows) =>
          rows.length + requests.length + stalled.length === 0 ? (
            <Notice tone="good">No problem was found.</Notice>
          ) : (
            <ul class="items">
              {[...requests, ...stalled].map((finding) => (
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
