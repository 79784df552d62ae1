// Clusters that have asked to join, and the controls that approve or deny them.
import { command } from '../format.ts';
import { json, write } from '../hub/api.ts';
import { pathOf } from '../hub/discovery.ts';
import type { Cluster } from '../hub/kinds.ts';
import { useLive } from '../hub/live.ts';
import { ask } from '../hub/sql.ts';
import { Panel, Time } from '../parts/basics.tsx';
import { Action, ActionDialog } from '../parts/controls.tsx';
import { clusterHref } from '../route.ts';

/** The clusters that await approval. The Cluster object of each is read too, because a decision needs its uid. */
const CANDIDATES = `select name from clusters where join_request is not null order by name limit 25`;

/** As the column `join_request` decides it. A spec that was replaced has no `approval`, and its agent still waits. */
export const awaitsApproval = ({ spec, status }: Cluster) =>
  status?.state === 'Pending' && !!status.applicant && spec?.approval !== 'Approved';
export const requester = (cluster: Cluster) =>
  cluster.metadata.annotations?.['fluvial.io/requested-by'] ?? 'an unknown requester';

function useJoinRequests(): Cluster[] {
  const live = useLive(CANDIDATES, async (signal) => {
    const names = await ask<{ name: string }[]>(CANDIDATES, signal);
    const read = await Promise.allSettled(
      names.map(({ name }) => json<Cluster>(pathOf('Cluster', '', name), { signal })),
    );
    return read.flatMap((result) => (result.status === 'fulfilled' ? [result.value] : [])).filter(awaitsApproval);
  });
  return live.data ?? [];
}

export function Approval({ cluster }: { cluster: Cluster }) {
  const { name, uid } = cluster.metadata;
  const path = pathOf('Cluster', '', name);
  // The uid ties each decision to the request that was shown, and not to a later one of the same name.
  return (
    <>
      <Action label="Deny" right={{ verb: 'delete', resource: 'clusters', name }}>
        {(close) => (
          <ActionDialog
            title={`Deny ${name}`}
            verb="Deny"
            danger
            command={command('cluster', 'remove', name)}
            close={close}
            run={() => write('DELETE', path, { preconditions: { uid } })}
          >
            <p>The request from {requester(cluster)} is deleted.</p>
          </ActionDialog>
        )}
      </Action>
      <Action label="Approve" style="primary" right={{ verb: 'patch', resource: 'clusters', name }}>
        {(close) => (
          <ActionDialog
            title={`Approve ${name}`}
            verb="Approve"
            command={command('cluster', 'approve', name)}
            close={close}
            run={() => write('PATCH', path, { metadata: { uid }, spec: { approval: 'Approved' } })}
          >
            <p>
              It was requested by {requester(cluster)}. Once approved, it can be given datasets and their credentials.
            </p>
          </ActionDialog>
        )}
      </Action>
    </>
  );
}

export function JoinRequests() {
  const requests = useJoinRequests();
  if (requests.length === 0) return null;
  return (
    <Panel title="Awaiting approval">
      <ul class="items">
        {requests.map((cluster) => (
          <li key={cluster.metadata.uid} class="request">
            <div>
              <a class="name" href={clusterHref(cluster.metadata.name)}>
                {cluster.metadata.name}
              </a>
              <p class="dim">
                Requested <Time value={cluster.metadata.creationTimestamp} /> by {requester(cluster)}
              </p>
            </div>
            <div class="actions">
              <Approval cluster={cluster} />
            </div>
          </li>
        ))}
      </ul>
    </Panel>
  );
}
