// Tags a version, with a warning if no copy keeps its bytes, and removes tags.
import { useState } from 'preact/hooks';
import { command, inNamespace } from '../format.ts';
import { write } from '../hub/api.ts';
import { pathOf } from '../hub/discovery.ts';
import type { DatasetName, Version } from '../hub/kinds.ts';
import { Notice } from '../parts/basics.tsx';
import { ActionDialog, type Closable, Field, Select } from '../parts/controls.tsx';
import { queryString } from '../route.ts';

export function TagDialog({ namespace, name, close, ...props }: DatasetName & Closable & { version: number }) {
  // The version that the dialog was opened for, even if a newer one appears meanwhile.
  const [version] = useState(props.version);
  const [tag, setTag] = useState('');
  const [warning, setWarning] = useState<string>();
  const run = async () => {
    const tagged = await write<Version>(
      'PUT',
      `${pathOf('Dataset', namespace, name)}/tags${queryString({ tag, version })}`,
    );
    setWarning(tagged.warning);
    return !tagged.warning;
  };
  return (
    <ActionDialog
      title={`Tag version ${version} of ${name}`}
      verb={warning ? undefined : 'Tag'}
      command={command('dataset', 'tag', `${name}@${version}`, tag || 'TAG', ...inNamespace(namespace))}
      close={close}
      run={run}
    >
      {warning ? (
        <Notice tone="warn" title="The tag is set">
          {warning}
        </Notice>
      ) : (
        <Field
          label="Tag"
          required
          hint="Copies that have this version then keep its bytes."
          value={tag}
          change={setTag}
        />
      )}
    </ActionDialog>
  );
}

export function UntagDialog({ namespace, name, tags, close }: DatasetName & Closable & { tags: string[] }) {
  const [tag, setTag] = useState(tags[0] ?? '');
  return (
    <ActionDialog
      title={`Remove the tag ${tag} of ${name}`}
      verb="Remove it"
      danger
      command={command('dataset', 'untag', name, tag, ...inNamespace(namespace))}
      close={close}
      run={() => write('DELETE', `${pathOf('Dataset', namespace, name)}/tags${queryString({ tag })}`)}
    >
      {tags.length > 1 && <Select label="Tag" value={tag} options={tags.map((it) => [it, it])} change={setTag} />}
      <p>Files that only this tag has kept are deleted from the copies.</p>
    </ActionDialog>
  );
}
