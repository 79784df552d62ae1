// Caches a dataset in a cluster, by a Placement that is named after both.
import { useState } from 'preact/hooks';
import { command, flags, inNamespace } from '../format.ts';
import { optional, write } from '../hub/api.ts';
import { pathOf, typeOf } from '../hub/discovery.ts';
import type { DatasetName } from '../hub/kinds.ts';
import { ActionDialog, Check, type Closable, Field } from '../parts/controls.tsx';
import { useClusterNames } from './storage.tsx';

export function CacheDialog({ namespace, name, close }: DatasetName & Closable) {
  const [typed, setTyped] = useState('');
  const [onDemand, setOnDemand] = useState(false);
  const clusters = useClusterNames();
  const only = clusters.length === 1 ? clusters[0] : undefined;
  const cluster = typed || (only ?? 'CLUSTER');
  const placement = `${name}-in-${cluster}`;
  const run = async () => {
    // A Placement would wait for a cluster that does not exist.
    if (clusters.length > 0 && !(await optional(pathOf('Cluster', '', cluster))))
      throw new Error(`there is no cluster ${cluster}`);
    await write('POST', pathOf('Placement', namespace), {
      ...typeOf('Placement'),
      metadata: { name: placement },
      spec: { datasets: { names: [name] }, clusters: { names: [cluster] }, onDemand },
    });
  };
  return (
    <ActionDialog
      title={`Cache ${name}`}
      verb="Cache it"
      command={command(
        'placement',
        'create',
        placement,
        ...flags({ dataset: name, cluster, onDemand }),
        ...inNamespace(namespace),
      )}
      close={close}
      run={run}
    >
      <p class="dim">A cache makes reads in a cluster fast. It does not count as a copy.</p>
      <Field
        label="Cluster"
        required={!only}
        placeholder={only}
        suggestions={clusters}
        value={typed}
        change={setTyped}
      />
      <Check checked={onDemand} change={setOnDemand}>
        Fetch files only when they are read
      </Check>
    </ActionDialog>
  );
}
