// Lets users and groups read one dataset, by the Role and RoleBinding that `fluvial dataset share` writes.
import { useState } from 'preact/hooks';
import { command, inNamespace } from '../format.ts';
import { hasCode, optional, write } from '../hub/api.ts';
import { groupOf, pathOf, typeOf } from '../hub/discovery.ts';
import type { Metadata } from '../hub/kinds.ts';
import { ONCE, useLive } from '../hub/live.ts';
import { Loaded } from '../parts/basics.tsx';
import { ActionDialog, type Closable, Field } from '../parts/controls.tsx';
import { useWarnings } from './warned.tsx';

interface Subject {
  kind: string;
  name: string;
}

interface Stored {
  metadata: Metadata;
  subjects?: Subject[];
}

const KINDS = ['User', 'Group'];
const roleName = ({ name }: Metadata) => `fluvial:share:${name}`;

async function share(
  dataset: Metadata,
  binding: Stored | null,
  subjects: Subject[],
  passes: ReturnType<typeof useWarnings>['passes'],
) {
  const [{ namespace, name, uid }, role] = [dataset, roleName(dataset)];
  // The old metadata makes a concurrent change a conflict.
  const put = (kind: string, old: Stored | null, fields: object) =>
    [
      old ? 'PUT' : 'POST',
      pathOf(kind, namespace, old ? role : undefined),
      {
        ...typeOf(kind),
        metadata: { ...old?.metadata, name: role, ownerReferences: [{ ...typeOf('Dataset'), name, uid }] },
        ...fields,
      },
    ] as const;
  const rules = [
    {
      apiGroups: [groupOf('datasets')],
      verbs: ['get'],
      resources: ['datasets', 'datasets/tree', 'datasets/file'],
      resourceNames: [name],
    },
    {
      apiGroups: [groupOf('datasetmounts')],
      verbs: ['create', 'get', 'delete'],
      resources: ['datasetmounts'],
      resourceNames: [`dataset:${name}`],
    },
  ];
  // The Role gives nothing by itself, and the hub checks a binding against it.
  await write(...put('Role', await optional(pathOf('Role', namespace, role)), { rules }));
  const roleRef = { apiGroup: groupOf('roles'), kind: 'Role', name: role };
  const change = put('RoleBinding', binding, { roleRef, subjects });
  return (await passes(...change)) && write(...change);
}

export function ShareDialog({ dataset, close }: Closable & { dataset: Metadata }) {
  const path = pathOf('RoleBinding', dataset.namespace, roleName(dataset));
  const [conflict, setConflict] = useState('');
  const binding = useLive(path + conflict, (signal) => optional<Stored>(path, { signal }), ONCE);
  // The binding of an earlier dataset with this name may not have been collected yet.
  const old = (binding.data?.metadata.ownerReferences?.[0]?.uid === dataset.uid && binding.data.subjects) || [];
  const [typed, setTyped] = useState<Partial<Record<string, string>>>({});
  const textOf = (kind: string) => typed[kind] ?? old.flatMap((it) => (it.kind === kind ? [it.name] : [])).join('\n');
  const subjects = [
    ...old.filter(({ kind }) => !KINDS.includes(kind)),
    ...KINDS.flatMap((kind) =>
      (textOf(kind).match(/\S(.*\S)?/g) ?? []).map((name) => ({ apiGroup: groupOf('roles'), kind, name })),
    ),
  ];
  const change = (verb: string, these: Subject[], others: Subject[]) => {
    const words = these
      .filter(({ kind, name }) => !others.some((it) => it.kind === kind && it.name === name))
      .flatMap(({ kind, name }) => [kind === 'User' ? '--with' : '--with-group', name]);
    return words.length > 0
      ? [command('dataset', verb, dataset.name, ...words, ...inNamespace(dataset.namespace))]
      : [];
  };
  const commands = [...change('share', subjects, old), ...change('unshare', old, subjects)].join(' && ');
  const warned = useWarnings(commands);
  const reload = (error: unknown) => {
    if (!hasCode(error, 404, 409)) throw error;
    setConflict(` ${Date.now()}`);
    setTyped({});
    throw new Error(
      'nothing was saved, because the list has changed meanwhile: make your change again in the new list',
      { cause: error },
    );
  };
  return (
    <ActionDialog
      title={`Share ${dataset.name}`}
      verb={warned.verb('Save')}
      blocked={!commands || binding.outdated}
      command={commands}
      close={close}
      run={() => share(dataset, binding.data ?? null, subjects, warned.passes).catch(reload)}
    >
      <p class="dim">They may read the dataset and mount it read-only. Whoever you remove loses that.</p>
      <Loaded live={binding}>
        {() => (
          <div class="pair">
            {KINDS.map((kind) => (
              <Field
                label={`${kind}s`}
                lines={3}
                hint="One name a line."
                value={textOf(kind)}
                change={(text) => setTyped({ ...typed, [kind]: text })}
              />
            ))}
          </div>
        )}
      </Loaded>
      {warned.notices}
    </ActionDialog>
  );
}
