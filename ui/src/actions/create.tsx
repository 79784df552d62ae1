// Creates a dataset from one source. Credentials go into a Secret that the dataset owns, as on the command line.
import { useState } from 'preact/hooks';
import { command, inNamespace } from '../format.ts';
import { ApiError, json, write } from '../hub/api.ts';
import { type Dataset, pathOf } from '../hub/kinds.ts';
import { ONCE, useLive } from '../hub/live.ts';
import { allows, rulesIn } from '../hub/rights.ts';
import { Action, ActionDialog, type Closable, Field } from '../parts/controls.tsx';
import { datasetHref, go } from '../route.ts';

const CREATE = { verb: 'create', resource: 'datasets' };
const MAX_CHECKED = 20;
const TYPE = { apiVersion: 'data.fluid.io/v1alpha1', kind: 'Dataset' };

/** Lines of KEY=VALUE. A line without a key has an empty one. */
const pairs = (lines: string) =>
  lines
    .split('\n')
    .filter((line) => line.trim())
    .map((line) => {
      const at = line.indexOf('=');
      return [line.slice(0, Math.max(0, at)).trim(), line.slice(at + 1).trim()] as const;
    });

const EMPTY = { namespace: '', name: '', source: '', description: '', options: '', secrets: '' };

async function create({ namespace, name, source, description, ...form }: typeof EMPTY) {
  const [options, secrets, secretName] = [pairs(form.options), pairs(form.secrets), `${name}-options`];
  if ([...options, ...secrets].some(([key]) => !key))
    throw new Error('each line of the options and credentials must be KEY=VALUE');
  const mount = {
    mountPoint: source.startsWith('/') ? `file://${source}` : source,
    name,
    path: '/',
    options: Object.fromEntries(options),
    encryptOptions: secrets.map(([key]) => ({ name: key, valueFrom: { secretKeyRef: { name: secretName, key } } })),
  };
  const annotations = description ? { 'fluvial.io/description': description } : {};
  const body = { ...TYPE, metadata: { name, annotations }, spec: { mounts: [mount] } };
  const path = pathOf('Dataset', namespace);
  if (secrets.length === 0) return write('POST', path, body);

  // The dry run comes first, so that a mistake leaves no Secret behind.
  await json(`${path}?dryRun=All`, { method: 'POST', body });
  const allSecrets = `/api/v1/namespaces/${encodeURIComponent(namespace)}/secrets`;
  const metadata = { name: secretName, labels: { 'fluvial.io/options-of': `dataset.${name}` } };
  await write('POST', allSecrets, {
    apiVersion: 'v1',
    kind: 'Secret',
    metadata,
    stringData: Object.fromEntries(secrets),
  });
  const created = await write<Dataset>('POST', path, body).catch(async (error: unknown) => {
    // After any other error the dataset may exist.
    if (error instanceof ApiError && error.code >= 400 && error.code < 500)
      await write('DELETE', `${allSecrets}/${secretName}`);
    throw error;
  });
  return write('PATCH', `${allSecrets}/${secretName}`, {
    metadata: { ownerReferences: [{ ...TYPE, name, uid: created.metadata.uid }] },
  });
}

function CreateDialog({ namespace, close }: Closable & { namespace: string }) {
  const [form, setForm] = useState({ ...EMPTY, namespace });
  const field = (name: keyof typeof EMPTY) => ({
    value: form[name],
    change: (value: string) => setForm((old) => ({ ...old, [name]: value })),
  });
  const words = [
    ...['dataset', 'create', form.name || 'NAME', '--mount', form.source || 'URI'],
    ...(form.description ? ['--description', form.description] : []),
    ...pairs(form.options).flatMap((pair) => ['--option', pair.join('=')]),
    ...pairs(form.secrets).flatMap(([key]) => ['--secret-option', `${key}=env:${key.toUpperCase()}`]),
    ...inNamespace(form.namespace),
  ];
  const run = () => create(form).then(() => go(datasetHref(form.namespace, form.name)));
  return (
    <ActionDialog title="New dataset" verb="Create" command={command(...words)} close={close} run={run}>
      <div class="pair">
        <Field label="Name" required {...field('name')} />
        <Field label="Namespace" required {...field('namespace')} />
      </div>
      <Field
        label="Source"
        required
        placeholder="s3://bucket/prefix"
        hint="A bucket, a server, or the absolute path of a folder on a member."
        {...field('source')}
      />
      <Field label="Description" {...field('description')} />
      <div class="pair">
        <Field
          label="Options"
          lines={2}
          placeholder={'region=eu-west-1\nendpoint=https://…'}
          hint="One KEY=VALUE a line."
          {...field('options')}
        />
        <Field
          label="Credentials"
          lines={2}
          placeholder={'access_key_id=…\nsecret_access_key=…'}
          hint="Stored in a Secret."
          {...field('secrets')}
        />
      </div>
    </ActionDialog>
  );
}

/** The button. It suggests the first of `namespaces` in which the user may create datasets. */
export function CreateDataset({ namespaces }: { namespaces: string[] }) {
  const firstAllowed = async (signal: AbortSignal) => {
    for (const namespace of namespaces.slice(0, MAX_CHECKED)) {
      if (allows(await rulesIn(namespace, signal), CREATE)) return namespace;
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
