// The operations that are under way.
import { hasCode, json } from '../../hub/api.ts';
import { pathOf } from '../../hub/discovery.ts';
import { datasetOf, type Operation, verbOf } from '../../hub/kinds.ts';
import { FAST, type Live, useLive } from '../../hub/live.ts';
import { ask } from '../../hub/sql.ts';
import { place } from '../../format.ts';
import { Badge, Empty, Loaded, Name, Panel } from '../../parts/basics.tsx';
import { ProgressBar, stateOf } from '../../parts/transfer.tsx';
import { href, operationHref } from '../../route.ts';

const SHOWN = 6;

/** The largest running operations, then the syncs that lag most, then what waits. */
const ACTIVE = `select o.kind, o.namespace, o.name from operations o
  left join syncs s on o.kind = 'DataMigrate' and s.namespace = o.namespace and s.name = o.name
  where o.phase in ('Executing', 'Paused', 'Pending')
  order by iif(s.name is not null, 1, iif(o.phase = 'Executing', 0, 2)), o.phase, s.lag_seconds desc, o.bytes_total desc, o.created_at desc
  limit ${SHOWN}`;

/** SQL chooses the operations, and their objects add the time left, the bottleneck and the conditions. */
export const useActive = () =>
  useLive(
    ACTIVE,
    async (signal) => {
      const rows = await ask<{ kind: string; namespace: string; name: string }[]>(ACTIVE, signal);
      const read = rows.map(({ kind, namespace, name }) =>
        json<Operation>(pathOf(kind, namespace, name), { signal }).catch((error: unknown) => {
          if (!hasCode(error, 403, 404)) throw error;
          return [];
        }),
      );
      return (await Promise.all(read)).flat();
    },
    2 * FAST,
  );

/** Where a copy's bytes come from and go to. */
export function endsOf({ status }: Operation) {
  const legs = status?.plan?.legs?.filter((leg) => leg.kind !== 'read-back') ?? [];
  const [from, to] = [legs[0]?.from, legs.at(-1)?.to];
  return from && to && { from, to };
}

function Item({ operation }: { operation: Operation }) {
  const { kind, metadata, status: { problem } = {} } = operation;
  const [ends, dataset, target] = [endsOf(operation), datasetOf(operation), operation.spec.to?.storage?.name];
  const route = ends ? `, ${place(ends.from)} → ${place(ends.to)}` : target && ` to ${target}`;
  return (
    <li>
      <div class="line">
        <Name {...metadata} href={operationHref(kind, metadata.namespace, metadata.name)} />
        <Badge state={stateOf(operation)} />
      </div>
      <p class="dim">
        {verbOf(operation)}
        {dataset && ` of ${dataset}`}
        {route}
      </p>
      <ProgressBar operation={operation} />
      {problem && (
        <p class="dim clamp" title={problem.message}>
          {problem.message}
        </p>
      )}
    </li>
  );
}

export function Moving({ active }: { active: Live<Operation[]> }) {
  return (
    <Panel title="In motion" aside={<a href={href(['operations'], { phase: 'active' })}>All active</a>}>
      <Loaded live={active}>
        {(operations) =>
          operations.length > 0 ? (
            <ul class="items">
              {operations.map((operation) => (
                <Item key={operation.metadata.uid} operation={operation} />
              ))}
            </ul>
          ) : (
            <Empty>No operation is running.</Empty>
          )
        }
      </Loaded>
    </Panel>
  );
}
