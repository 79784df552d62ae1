// Tags a version, and says so if no copy keeps its bytes.
import { useState } from 'preact/hooks';
import { command, inNamespace } from '../format.ts';
import { write } from '../hub/api.ts';
import { type DatasetName, pathOf, type Version } from '../hub/kinds.ts';
import { Notice } from '../parts/basics.tsx';
import { ActionDialog, type Closable, Field } from '../parts/controls.tsx';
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
          hint="Mirrors and homes that have this version then keep its bytes."
          value={tag}
          change={setTag}
        />
      )}
    </ActionDialog>
  );
}
