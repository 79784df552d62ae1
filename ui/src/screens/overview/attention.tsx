// What is wrong, or waits for a person, as the hub lists it. Each kind of problem shows its first few cases and how
// many there are.
import { Fragment } from 'preact';
import { useState } from 'preact/hooks';
import { Delete } from '../../actions/delete.tsx';
import { briefly, count } from '../../format.ts';
import { type Item, MAX_LIMIT, MAX_TOTAL, useAttention } from '../../hub/attention.ts';
import { kindName } from '../../hub/kinds.ts';
import { Badge, Empty, Loaded, Name, Notice, Panel, Time } from '../../parts/basics.tsx';
import { clusterHref, datasetHref, operationHref, queryString, storageHref, useRoute, withQuery } from '../../route.ts';

/** The page's own controls that help, by the name of the hub's check. */
const REMEDIES: Partial<Record<string, string>> = {
  approvals: 'Open it to approve or deny it.',
  offline: 'Check that its agent runs.',
  unreachable: 'Its copies count again when it is back.',
  unwritable: 'Correct its keys or permissions.',
  unlisted: 'Bring its source back, or use the dataset’s “Edit source”.',
  lost: 'Start the stopped nodes with their disks.',
  damaged: 'The dataset’s “Verify” repairs a copy, and “Sync…” completes one.',
  risks: 'The dataset’s “Protect…” makes more copies.',
  stuck: 'It goes on when the fault is mended, unless you cancel it.',
  mounts: 'It is mounted when the fault is mended, unless you delete it.',
  failed: 'Open it to retry or delete it.',
};

/** The tab of a dataset that shows a check's problem, unless that is Copies. */
const TABS: Partial<Record<string, string>> = { unlisted: 'about', queues: 'about', lost: 'versions' };

function hrefOf({ check, kind, namespace, name, dataset, target, work }: Item): string | undefined {
  if (kind === 'Cluster') return clusterHref(name);
  if (kind === 'Storage') return storageHref(name);
  if (kind === 'CopyRule') return '#/protection';
  // The target finds the successor of a sync that its rule has replaced meanwhile.
  if (work) return operationHref(kind, namespace, name) + queryString({ target });
  return dataset ? datasetHref(namespace, dataset, TABS[check] ?? 'copies') : undefined;
}

const nounOf = ({ kind, work }: Item) =>
  kind === 'CopyRule' ? 'Rule' : kind === 'DatasetMount' ? 'Mount' : kindName(kind, work);

/** Items in the hub's order. The last one of each check has the remedy. */
export function Items({ items }: { items: Item[] }) {
  return (
    <>
      {items.map((item, at) => {
        const [address, remedy] = [hrefOf(item), items[at + 1]?.check !== item.check && REMEDIES[item.check]];
        return (
          <li key={at}>
            <div class="line">
              {address ? (
                <Name namespace={item.namespace || 'default'} name={item.name} href={address} />
              ) : (
                <span class="name">{[item.namespace, item.name].filter(Boolean).join('/')}</span>
              )}
              <small>
                {nounOf(item)}
                {item.since && (
                  <>
                    , <Time value={item.since} />
                  </>
                )}
              </small>
              <Badge state={item.state} />
            </div>
            <p class="dim clamp" title={item.message}>
              {briefly(item.message)}
            </p>
            {remedy && <p class="dim">{remedy}</p>}
            {item.kind === 'DatasetMount' && (
              <Delete kind={item.kind} namespace={item.namespace} name={item.name} noun="mount" style="small">
                Its directory is unmounted.
              </Delete>
            )}
          </li>
        );
      })}
    </>
  );
}

/** A panel with the items of some checks, or of all. The address's `check` chooses one that is listed at length. */
export function Attention({
  title = 'Needs attention',
  checks,
  limit = 3,
  empty,
}: {
  title?: string;
  checks?: string[];
  limit?: number;
  empty?: string;
}) {
  // Use a new cache key for each visit, so that a stale "no problem" result is never shown.
  const [visit] = useState(Date.now);
  const asked = useRoute().query.check;
  const chosen = asked && (checks?.includes(asked) ?? true) ? asked : undefined;
  const live = useAttention({ check: chosen ?? checks?.join(), limit: chosen ? MAX_LIMIT : limit }, { visit });
  return (
    <Panel title={title} aside={chosen && <a href={withQuery({ check: null })}>Show all kinds</a>}>
      <Loaded live={live}>
        {({ items, checks }) =>
          items.length > 0 ? (
            <ul class="items">
              {checks.map(({ check, total }) => {
                const found = items.filter((item) => item.check === check);
                const more = `${total < MAX_TOTAL ? count(total - found.length) : 'Thousands'} more like this`;
                return (
                  <Fragment key={check}>
                    <Items items={found} />
                    {total > found.length && (
                      <li class="more">{chosen ? more : <a href={withQuery({ check })}>{more}</a>}</li>
                    )}
                  </Fragment>
                );
              })}
            </ul>
          ) : chosen || empty ? (
            <Empty>{chosen ? 'No problem of this kind was found.' : empty}</Empty>
          ) : (
            <Notice tone="good">No problem was found.</Notice>
          )
        }
      </Loaded>
    </Panel>
  );
}
