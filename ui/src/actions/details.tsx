// Changes the owner, the description and the labels of a dataset.
import { useState } from 'preact/hooks';
import { command, inNamespace } from '../format.ts';
import { write } from '../hub/api.ts';
import { pathOf } from '../hub/discovery.ts';
import { DESCRIPTION, type Metadata, OWNER } from '../hub/kinds.ts';
import { labelTexts } from '../parts/basics.tsx';
import { ActionDialog, type Closable, Field, useForm } from '../parts/controls.tsx';

type Texts = Partial<Record<string, string>>;

/** A merge patch of only what differs, so that it keeps what others have changed meanwhile. */
const changes = (old: Texts, now: Texts) =>
  Object.fromEntries(
    Object.keys({ ...old, ...now }).flatMap((key) => (old[key] === now[key] ? [] : [[key, now[key] ?? null]])),
  ) as Record<string, string | null>;

const wordsIn = (text: string) => text.match(/[^\s,]+/g) ?? [];
const LABEL = /^([^=]+)=(.*)$/;
const labelsIn = (text: string) =>
  Object.fromEntries(
    wordsIn(text)
      .map((word) => LABEL.exec(word)?.slice(1))
      .filter((pair) => !!pair),
  ) as Texts;

export function DetailsDialog({ close, ...props }: Closable & { dataset: Metadata }) {
  const [{ namespace, name, labels = {}, annotations = {} }] = useState(props.dataset);
  const old = { [OWNER]: annotations[OWNER], [DESCRIPTION]: annotations[DESCRIPTION] };
  const [form, field] = useForm({
    owner: old[OWNER] ?? '',
    description: old[DESCRIPTION] ?? '',
    labels: labelTexts(labels).join('\n'),
  });
  const now = { [OWNER]: form.owner.trim() || undefined, [DESCRIPTION]: form.description.trim() || undefined };
  const metadata = { annotations: changes(old, now), labels: changes(labels, labelsIn(form.labels)) };
  const run = async () => {
    const wrong = wordsIn(form.labels).find((word) => !LABEL.test(word));
    if (wrong) throw new Error(`the label "${wrong}" is not of the form KEY=VALUE`);
    await write('PATCH', pathOf('Dataset', namespace, name), { metadata });
  };
  const words = {
    annotate: Object.entries(metadata.annotations).flatMap(([key, text]) => [
      key === OWNER ? '--owner' : '--description',
      text ?? '',
    ]),
    label: Object.entries(metadata.labels).map(([key, value]) => (value === null ? `${key}-` : `${key}=${value}`)),
  };
  const commands = Object.entries(words).flatMap(([verb, given]) =>
    given.length > 0 ? command('dataset', verb, name, ...given, ...inNamespace(namespace)) : [],
  );
  return (
    <ActionDialog
      title={`Edit the details of ${name}`}
      verb="Save"
      command={commands.join(' && ')}
      close={close}
      run={run}
    >
      <Field
        label="Owner"
        hint="Whom to ask about it. It grants nothing. If empty, the creator is the owner."
        {...field('owner')}
      />
      <Field label="Description" lines={2} {...field('description')} />
      <Field
        of="metadata.labels"
        label="Labels"
        lines={3}
        hint="One KEY=VALUE a line. Rules and placements may select datasets by them."
        {...field('labels')}
      />
    </ActionDialog>
  );
}
