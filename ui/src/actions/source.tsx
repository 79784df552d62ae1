// Changes a source of a dataset, and has the sources listed again.
import { useState } from 'preact/hooks';
import { command, flags, inNamespace } from '../format.ts';
import { json, write } from '../hub/api.ts';
import { pathOf } from '../hub/discovery.ts';
import { type Dataset, type DatasetName, RESCAN_REQUESTED } from '../hub/kinds.ts';
import { Notice } from '../parts/basics.tsx';
import { ActionDialog, Check, type Closable, Field, type Option, Select, useForm } from '../parts/controls.tsx';
import { LABELS } from '../remedies.ts';
import {
  FilterFields,
  filterFlags,
  filtersOf,
  locationOf,
  OptionFields,
  optionFlags,
  optionsOf,
  save,
  uriOf,
} from './location.tsx';
import { keysOfOthers } from './secret-keys.ts';

const rescanRequest = () => ({ [RESCAN_REQUESTED]: new Date().toISOString() });
const schemeOf = (uri = '') => uri.split('://')[0];

export const RescanDialog = ({ namespace, name, close }: DatasetName & Closable) => (
  <ActionDialog
    title={`Rescan ${name}`}
    verb="Rescan"
    command={command('dataset', 'rescan', name, ...inNamespace(namespace))}
    close={close}
    run={() => write('PATCH', pathOf('Dataset', namespace, name), { metadata: { annotations: rescanRequest() } })}
  >
    <p>Lists the sources again, and records a new version if they have changed.</p>
  </ActionDialog>
);

export function SourceDialog({ dataset: { metadata, spec, status }, close }: Closable & { dataset: Dataset }) {
  const { namespace, name } = metadata;
  const [mounts] = useState(spec.mounts ?? []);
  const formOf = (at: number) => ({
    at: String(at),
    source: mounts[at]?.mountPoint ?? '',
    exclude: mounts[at]?.exclude?.join('\n') ?? '',
    include: mounts[at]?.include?.join('\n') ?? '',
    links: mounts[at]?.followLinks ? 'follow' : '',
    ...optionsOf(mounts[at]),
  });
  const [form, field, setForm] = useForm(formOf(0));
  const [old, mountPoint] = [mounts[Number(form.at)], uriOf(form.source)];
  const followLinks = !!form.links;
  const isEdited = JSON.stringify(form) !== JSON.stringify(formOf(Number(form.at)));
  const kept = schemeOf(old?.mountPoint) === schemeOf(mountPoint) ? old : undefined;

  const run = async () => {
    // A patch replaces the whole list.
    const now = await json<Dataset>(pathOf('Dataset', namespace, name));
    if (JSON.stringify(now.spec.mounts) !== JSON.stringify(mounts))
      throw new Error('the sources have changed meanwhile: close this dialog and open it again');
    const secret = { name: `${name}-options` };
    const taken = keysOfOthers(now.spec, Number(form.at), secret.name);
    const changed = mounts.with(Number(form.at), {
      ...old,
      mountPoint,
      followLinks,
      ...filtersOf(form),
      ...locationOf(form, secret, kept, taken),
    });
    // New values in the same Secret leave the spec as it is, so only a request makes a scan try them.
    const annotations = form.secrets.trim() ? rescanRequest() : undefined;
    const patch = { metadata: { namespace, name, annotations }, spec: { mounts: changed } };
    await save('PATCH', 'Dataset', patch, form, { namespace, ...secret }, taken);
  };
  const isWhole = mounts.length === 1 && old?.path === '/';
  const words = isWhole
    ? [
        'set-source',
        name,
        '--source',
        form.source,
        ...optionFlags(form),
        ...filterFlags(form),
        ...flags({ followLinks }),
      ]
    : ['edit', name];
  return (
    <ActionDialog
      title={`Edit the source of ${name}`}
      verb="Save"
      command={command('dataset', ...words, ...inNamespace(namespace))}
      close={close}
      run={run}
    >
      {mounts.length > 1 && (
        <Select
          label="Which one"
          value={form.at}
          options={mounts
            .map((mount, at): Option => [String(at), mount.path || mount.name || mount.mountPoint])
            .filter(([at]) => !isEdited || at === form.at)}
          change={(at) => setForm(formOf(Number(at)))}
        />
      )}
      {mounts.length > 1 && isEdited && <p class="dim">Save or undo your changes before you choose another source.</p>}
      {status?.cutover && (
        <Notice tone="warn" title={`Since its cutover, the dataset is read from ${status.cutover.storage}`}>
          Another location ends the cutover, and what was written since is not copied there. Options apply only once the
          cutover is undone.
        </Notice>
      )}
      <Field
        of="mountPoint"
        label="Source"
        required
        hint={status?.homes?.length ? 'The next sync makes a copy equal to this source.' : undefined}
        {...field('source')}
      />
      <OptionFields field={field} old={kept} />
      <FilterFields field={field} />
      <Check checked={followLinks} change={(isOn) => field('links').change(isOn ? 'follow' : '')}>
        {LABELS.followLinks}
      </Check>
    </ActionDialog>
  );
}
