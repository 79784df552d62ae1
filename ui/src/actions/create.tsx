// Creates a dataset from one source.
import { useState } from 'preact/hooks';
import { command, flags, inNamespace } from '../format.ts';
import { ONCE, useLive } from '../hub/live.ts';
import { allows, rulesIn } from '../hub/rights.ts';
import { Action, ActionDialog, Check, type Closable, Field, useForm } from '../parts/controls.tsx';
import { datasetHref, go } from '../route.ts';
import { locationOf, OptionFields, optionFlags, optionsOf, save, uriOf } from './location.tsx';

const CREATE = { verb: 'create', resource: 'datasets' };
const MAX_CHECKED = 20;

function CreateDialog({ close, ...suggested }: Closable & { namespace: string }) {
  const [form, field] = useForm({ ...suggested, name: '', source: '', description: '', ...optionsOf() });
  const [isWritable, setWritable] = useState(false);
  const { namespace, name, source, description } = form;
  const accessMode = isWritable ? 'ReadWriteMany' : undefined;
  const run = async () => {
    const secret = { name: `${name}-options` };
    const metadata = { namespace, name, annotations: description ? { 'fluvial.io/description': description } : {} };
    const mounts = [{ mountPoint: uriOf(source), name, path: '/', ...locationOf(form, secret) }];
    await save('POST', 'Dataset', { metadata, spec: { mounts, accessModes: accessMode && [accessMode] } }, form, {
      namespace,
      ...secret,
    });
    go(datasetHref(namespace, name));
  };
  const words = [
    ...flags({ source: source || 'URI', description, accessMode }),
    ...optionFlags(form),
    ...inNamespace(namespace),
  ];
  return (
    <ActionDialog
      title="New dataset"
      verb="Create"
      command={command('dataset', 'create', name || 'NAME', ...words)}
      close={close}
      run={run}
    >
      <div class="pair">
        <Field of="metadata.name" label="Name" required {...field('name')} />
        <Field of="metadata.namespace" label="Namespace" required {...field('namespace')} />
      </div>
      <Field
        of="mountPoint"
        label="Source"
        required
        placeholder="/data/photos or s3://bucket/prefix"
        hint="A bucket, a server, or the absolute path of a folder on a member."
        {...field('source')}
      />
      <Field label="Description" {...field('description')} />
      <OptionFields field={field} />
      <Check checked={isWritable} change={setWritable}>
        Let uploads, mounts and jobs write to it
      </Check>
    </ActionDialog>
  );
}

/** The button. It suggests the first of `namespaces` in which the user may create datasets. */
export function CreateDataset({ namespaces }: { namespaces: string[] }) {
  const firstAllowed = async () => {
    for (const namespace of namespaces.slice(0, MAX_CHECKED)) {
      if (allows(await rulesIn(namespace), CREATE)) return namespace;
    }
    return undefined;
  };
  const namespace = useLive(namespaces.join(), firstAllowed, ONCE).data ?? namespaces[0] ?? 'default';
  return (
    <Action label="New dataset" style="primary" right={{ ...CREATE, namespace }}>
      {(close) => <CreateDialog namespace={namespace} close={close} />}
    </Action>
  );
}
