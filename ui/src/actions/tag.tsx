// Tags a version, and removes tags. Both ask before bytes are left unkept.
import { useState } from 'preact/hooks';
import { command, flags, inNamespace, messageOf } from '../format.ts';
import { write } from '../hub/api.ts';
import { pathOf } from '../hub/discovery.ts';
import type { DatasetName, Version } from '../hub/kinds.ts';
import { Notice } from '../parts/basics.tsx';
import { ActionDialog, Check, type Closable, Field, Select } from '../parts/controls.tsx';
import { advises, LABELS } from '../remedies.ts';
import { queryString } from '../route.ts';
import { useConsent } from './consent.tsx';

export function TagDialog({ namespace, name, close, ...props }: DatasetName & Closable & { version: number }) {
  // The version that the dialog was opened for, even if a newer one appears meanwhile.
  const [version] = useState(props.version);
  const [tag, setTag] = useState('');
  const [warning, setWarning] = useState<string>();
  // Undefined until the hub has said that another version has the tag.
  const [force, setForce] = useState<boolean>();
  const consent = useConsent(force ? 'Move it all the same' : 'Set the tag as a mere name');
  const run = async () => {
    const tagged = await write<Version>(
      'PUT',
      `${pathOf('Dataset', namespace, name)}/tags${queryString({ tag, version, force: force ? 'true' : null, allowLoss: consent.allowLoss })}`,
    ).catch((error: unknown) => {
      if (advises(messageOf(error), 'force')) setForce(false);
      throw error;
    });
    const unexpected = consent.allowLoss ? undefined : tagged.warning;
    setWarning(unexpected);
    return !unexpected;
  };
  return (
    <ActionDialog
      title={`Tag version ${version} of ${name}`}
      verb={warning ? undefined : 'Tag'}
      command={command(
        'dataset',
        'tag',
        `${name}@${version}`,
        tag || 'TAG',
        ...flags({ force }),
        ...consent.flags,
        ...inNamespace(namespace),
      )}
      blocked={consent.isMissing}
      close={close}
      run={() => run().catch(consent.ask)}
    >
      {warning ? (
        <Notice tone="warn" title="The tag is set">
          {warning}
        </Notice>
      ) : (
        <Field
          of="tag"
          label="Tag"
          required
          hint="Copies that have this version then keep its bytes."
          value={tag}
          change={setTag}
        />
      )}
      {force !== undefined && !warning && (
        <Check checked={force} change={setForce}>
          {LABELS.force}
        </Check>
      )}
      {consent.question}
    </ActionDialog>
  );
}

export function UntagDialog({ namespace, name, tags, close }: DatasetName & Closable & { tags: string[] }) {
  const [tag, setTag] = useState(tags[0] ?? '');
  const consent = useConsent('Give that up for good');
  const query = queryString({ tag, allowLoss: consent.allowLoss });
  return (
    <ActionDialog
      title={`Remove the tag ${tag} of ${name}`}
      verb="Remove it"
      danger
      command={command('dataset', 'untag', name, tag, ...consent.flags, ...inNamespace(namespace))}
      blocked={consent.isMissing}
      close={close}
      run={() => write('DELETE', `${pathOf('Dataset', namespace, name)}/tags${query}`).catch(consent.ask)}
    >
      {tags.length > 1 && <Select label="Tag" value={tag} options={tags.map((it) => [it, it])} change={setTag} />}
      <p>Files that only this tag has kept are deleted from the copies.</p>
      {consent.question}
    </ActionDialog>
  );
}
