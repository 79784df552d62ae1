// What a source and a Storage share: a URI, options, and credentials in a Secret that the object owns.
import { flags, isSecret, optionFlag } from '../format.ts';
import { ApiError, json, optional, write } from '../hub/api.ts';
import { pathOf, typeOf } from '../hub/discovery.ts';
import type { Location, Metadata } from '../hub/kinds.ts';
import { Field, type FieldOf } from '../parts/controls.tsx';
import { LABELS, quoted } from '../remedies.ts';
import { freeKey } from './secret-keys.ts';

const OWNER_LABEL = 'fluvial.io/options-of';

/** Lines of KEY=VALUE. */
type Options = Record<'options' | 'secrets', string>;

/** Where an object's credentials are kept. The names are those of the command line. */
export interface SecretName {
  namespace: string;
  name: string;
}

export const uriOf = (text: string) => text.trim().replace(/^\//, 'file:///');

/** Splits KEY=VALUE lines into pairs. A line without a key gets an empty key. */
const pairs = (lines: string) =>
  lines
    .split('\n')
    .filter((line) => line.trim())
    .map((line) => {
      const at = line.indexOf('=');
      return [line.slice(0, Math.max(0, at)).trim(), line.slice(at + 1).trim()] as const;
    });

export const optionsOf = ({ options = {} }: Location = {}): Options => ({
  options: Object.entries(options)
    .map((pair) => pair.join('='))
    .join('\n'),
  secrets: '',
});

export const optionFlags = ({ options, secrets }: Options) => [
  ...pairs(options).flatMap((pair) => optionFlag(pair)),
  ...pairs(secrets).flatMap((pair) => optionFlag(pair, true)),
];

/** Refuses a secret under Options, unless `old` has it there already. */
export function parseOptions(form: Options, old: Location = {}) {
  const options = Object.fromEntries(pairs(form.options));
  const secrets = Object.fromEntries(pairs(form.secrets));
  const message = 'each line must be KEY=VALUE';
  const field = '' in options ? 'options' : '' in secrets && 'encryptOptions';
  if (field) throw new ApiError(400, message, undefined, [{ field, message }]);
  const faults = Object.entries(options)
    .filter((pair) => isSecret(pair) && old.options?.[pair[0]] !== pair[1])
    .map(([key]) => ({
      field: 'options',
      message: `the option ${/^[\w.-]*/.exec(key)?.[0] ?? ''} holds a secret: move it to ${quoted('secretOption')}`,
    }));
  if (faults[0]) throw new ApiError(400, faults[0].message, undefined, faults);
  return { options, secrets };
}

/**
 * The fields of a spec. Earlier credentials stay, unless they are given again or the agent's own replace them. New ones
 * avoid the keys of the Secret that are `taken`.
 */
export function locationOf(
  form: Options,
  secret: { name: string; namespace?: string },
  old: Location = {},
  taken: string[] = [],
) {
  const { options, secrets } = parseOptions(form, old);
  const isReplaced = (key: string) =>
    key in options || key in secrets || (options.credentials === 'agent' && old.options?.credentials !== 'agent');
  const encryptOptions = [
    ...(old.encryptOptions ?? []).filter(({ name }) => !isReplaced(name)),
    ...Object.keys(secrets).map((name) => ({
      name,
      valueFrom: { secretKeyRef: { ...secret, key: freeKey(name, taken) } },
    })),
  ];
  return { options, encryptOptions };
}

/** Creates or patches an object together with its credentials. `taken` is the same as for `locationOf`. */
export async function save(
  method: 'POST' | 'PATCH',
  kind: string,
  object: { metadata: Partial<Metadata> & { name: string }; spec: object },
  { secrets }: Options,
  secret: SecretName,
  taken: string[] = [],
) {
  const { namespace, name } = object.metadata;
  const body = { ...typeOf(kind), ...object };
  const stringData = Object.fromEntries(pairs(secrets).map(([option, value]) => [freeKey(option, taken), value]));
  const path = `${pathOf(kind, namespace, method === 'PATCH' ? name : undefined)}?requireReferences=true`;

  // The dry run comes first, so that a mistake changes no Secret.
  await json(`${path}&dryRun=All`, { method, body });
  if (!secrets.trim()) return write(method, path, body);

  const [secretPath, owner] = [pathOf('Secret', secret.namespace, secret.name), `${kind.toLowerCase()}.${name}`];
  const held = await optional<{ metadata: Metadata }>(secretPath);
  if (held && held.metadata.labels?.[OWNER_LABEL] !== owner)
    throw new Error(
      `the Secret ${secret.name} in the namespace ${secret.namespace} has another use: delete or rename it`,
    );
  if (held && method === 'PATCH') {
    await json(secretPath, { method, body: { stringData } });
  } else {
    if (held) await optional(secretPath, { method: 'DELETE' });
    const metadata = { name: secret.name, labels: { [OWNER_LABEL]: owner } };
    await json(pathOf('Secret', secret.namespace), {
      method: 'POST',
      body: { ...typeOf('Secret'), metadata, stringData },
    });
  }
  const saved = await json<{ metadata: Metadata }>(path, { method, body }).catch(async (error: unknown) => {
    // After any other error the object may exist.
    if (!held && error instanceof ApiError && error.code >= 400 && error.code < 500) await write('DELETE', secretPath);
    throw error;
  });
  return write('PATCH', secretPath, {
    metadata: { ownerReferences: [{ ...typeOf(kind), name, uid: saved.metadata.uid }] },
  });
}

export function OptionFields({ field, old }: { field: FieldOf<Options>; old?: Location }) {
  const stored = old?.encryptOptions?.map(({ name }) => name).join(', ');
  return (
    <div class="pair">
      <Field
        of="options"
        label={LABELS.option}
        lines={2}
        placeholder={'region=eu-west-1\nendpoint=https://…'}
        hint="One KEY=VALUE a line. With credentials=agent, the member uses its own cloud account."
        {...field('options')}
      />
      <Field
        of="encryptOptions"
        label={LABELS.secretOption}
        lines={2}
        placeholder={'access_key_id=…\nsecret_access_key=…'}
        hint={stored ? `Kept unless you give new ones: ${stored}.` : 'Stored in a Secret. A folder needs none.'}
        {...field('secrets')}
      />
    </div>
  );
}

/** Lines of patterns. */
type Filters = Record<'exclude' | 'include', string>;

const patterns = (lines: string) => lines.split('\n').filter((line) => line.trim());
export const filtersOf = (form: Filters) => ({ exclude: patterns(form.exclude), include: patterns(form.include) });
export const filterFlags = (form: Filters) =>
  Object.entries(filtersOf(form)).flatMap(([name, all]) => all.flatMap((pattern) => flags({ [name]: pattern })));

export const FilterFields = ({ field }: { field: FieldOf<Filters> }) => (
  <div class="pair">
    <Field
      of="exclude"
      label={LABELS.exclude}
      lines={2}
      hint="One pattern a line, as in .gitignore."
      {...field('exclude')}
    />
    <Field of="include" label={LABELS.include} lines={2} placeholder="Everything" {...field('include')} />
  </div>
);
