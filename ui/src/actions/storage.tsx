// Creates and changes a Storage. Its agent then tries to write there, and a new one that fails is deleted again.
import { useState } from 'preact/hooks';
import { command, flags, messageOf, numberIn } from '../format.ts';
import { json, write } from '../hub/api.ts';
import { pathOf } from '../hub/discovery.ts';
import type { Storage } from '../hub/kinds.ts';
import { ONCE } from '../hub/live.ts';
import { useSql } from '../hub/sql.ts';
import { Notice } from '../parts/basics.tsx';
import { Action, ActionDialog, AMOUNT, type Closable, Field, useForm } from '../parts/controls.tsx';
import { locationOf, OptionFields, optionFlags, optionsOf, save, uriOf } from './location.tsx';

const secretOf = (name: string) => ({ namespace: 'fluvial-system', name: `${name}-storage-options` });

/** `writable` is absent if the check could not be made. */
const check = (name: string) =>
  json<{ writable?: boolean | null; message?: string }>(`${pathOf('Storage', '', name)}/check`, {
    method: 'POST',
  }).catch((error: unknown) => ({ writable: null, message: messageOf(error) }));

/** The names of up to 200 clusters, ready ones first, as suggestions for a form field. */
export const useClusterNames = () =>
  useSql<{ name: string }>(`select name from clusters order by state != 'Ready', name limit 200`, ONCE).data?.map(
    ({ name }) => name,
  ) ?? [];

function NewDialog({ close, created }: Closable & { created?: (name: string) => void }) {
  const [form, field] = useForm({ name: '', uri: '', cluster: '', price: '', ...optionsOf() });
  const [unchecked, setUnchecked] = useState<string>();
  const clusters = useClusterNames();
  const only = clusters.length === 1 ? clusters[0] : undefined;
  const [name, cluster] = [form.name, form.cluster || only];
  const run = async () => {
    const spec = {
      uri: uriOf(form.uri),
      cluster,
      pricePerGbMonth: numberIn(form.price),
      ...locationOf(form, secretOf(name)),
    };
    await save('POST', 'Storage', { metadata: { name }, spec }, form, secretOf(name));
    const { writable, message = '' } = await check(name);
    if (writable === false) {
      await write('DELETE', pathOf('Storage', '', name));
      throw new Error(`the Storage was not created, because it cannot be written: ${message}`);
    }
    created?.(name);
    if (!writable) setUnchecked(message);
    return !!writable;
  };
  const words = flags({ uri: form.uri || 'URI', cluster: cluster ?? 'CLUSTER', pricePerGbMonth: form.price });
  return (
    <ActionDialog
      title="New Storage"
      verb={unchecked === undefined ? 'Create' : undefined}
      command={command('storage', 'create', name || 'NAME', ...words, ...optionFlags(form))}
      close={close}
      run={run}
    >
      <p class="dim">A Storage is a folder or bucket that holds copies of datasets.</p>
      <div class="pair">
        <Field
          of="metadata.name"
          label="Name"
          required
          hint="Lower-case letters, digits and hyphens."
          {...field('name')}
        />
        <Field
          of="spec.cluster"
          label="Cluster"
          required={!only}
          placeholder={only}
          hint="The one that can reach it."
          suggestions={clusters}
          {...field('cluster')}
        />
        <Field
          of="spec.uri"
          label="Location"
          required
          placeholder="/mnt/disk or s3://bucket/prefix"
          {...field('uri')}
        />
        <Field
          of="pricePerGbMonth"
          label="Price of a GB for a month"
          placeholder="None"
          pattern={AMOUNT}
          {...field('price')}
        />
      </div>
      <OptionFields field={field} />
      {unchecked !== undefined && (
        <Notice tone="warn" title="It is created, but could not be checked">
          {unchecked}
        </Notice>
      )}
    </ActionDialog>
  );
}

export const NewStorage = ({ style, created }: { style?: string; created?: (name: string) => void }) => (
  <Action label="New Storage" style={style} right={{ verb: 'create', resource: 'storages' }}>
    {(close) => <NewDialog close={close} created={created} />}
  </Action>
);

export function StorageOptionsDialog({ storage: { metadata, spec }, close }: Closable & { storage: Storage }) {
  const { name } = metadata;
  const [form, field] = useForm(optionsOf(spec));
  const run = async () => {
    // Others may refer to a Secret in another namespace too, so it is updated where it is.
    const used = spec.encryptOptions
      ?.map((it) => it.valueFrom.secretKeyRef)
      .find((it) => it.name === secretOf(name).name);
    const secret = used ? { name: used.name, namespace: used.namespace ?? 'default' } : secretOf(name);
    const { options, encryptOptions } = locationOf(form, secret, spec);
    const removed = Object.fromEntries(Object.keys(spec.options ?? {}).map((key) => [key, null]));
    const patch = { metadata: { name }, spec: { options: { ...removed, ...options }, encryptOptions } };
    await save('PATCH', 'Storage', patch, form, secret);
    const { writable, message = '' } = await check(name);
    if (!writable)
      throw new Error(`it is changed, but cannot be ${writable === false ? 'written' : 'checked'}: ${message}`);
  };
  return (
    <ActionDialog
      title={`Edit the options of ${name}`}
      verb="Save"
      command={command('storage', 'set', name, ...optionFlags(form))}
      close={close}
      run={run}
    >
      <OptionFields field={field} old={spec} />
    </ActionDialog>
  );
}
