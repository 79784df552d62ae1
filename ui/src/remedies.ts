// Turns the hub's advice, which is written for the command line, into the page's controls.

/** The labels of the controls that stand for flags, by the flag's name in camel case. Dialogs take them from here. */
export const LABELS = {
  path: 'Directory in the Storage',
  maxDelete: 'Most files to remove',
  maxCost: 'Cost limit',
  bwlimit: 'Most MiB a second',
  exclude: 'Exclude',
  include: 'Include',
  option: 'Options',
  secretOption: 'Credentials',
  followLinks: 'Copy what symbolic links point to',
  takeOver: 'Take over the copy of another source or fleet',
  noDelete: 'Only add and replace files, and remove none',
  deleteForeign: 'Also remove files that Fluvial did not write',
  keepForeign: 'Replace no file that Fluvial did not write',
  deleteBefore: 'Remove files before copying',
  keepNothing: 'Keep no old files',
  allowEmpty: 'Let an empty source empty the copy',
  allowStale: 'Use a copy if the source cannot be listed',
  restoreArchived: 'Restore the archived objects first',
  serverSide: 'Let the store copy by itself',
  force: 'Move the tag from another version',
};
export type Control = keyof typeof LABELS;

/** The label of the control that stands for a flag of the hub's advice, in quotes. */
export const quoted = (control: Control) => `“${LABELS[control]}”`;

/** Advice that is more than one flag. */
const PHRASES: [RegExp, string][] = [
  [/`fluvial storage create`/g, '“New Storage”'],
  [/(only a cache has version (\d+)): run `[^`]*`/g, '$1: use “Sync version $2…” in the dataset’s Files'],
  [/run `fluvial sync [^`]*--to STORAGE`/g, 'use the dataset’s “Sync…”'],
  [/run `fluvial sync [^`]*--to (\S+) --(max-delete [^`]*|wait)`/g, 'use the dataset’s “Sync…” to $1'],
  [/(see `fluvial op report \S+`, and )?run again with --repair/g, 'the dataset’s “Verify” can repair it'],
  [/run `fluvial verify --(?=repair`|take-over`)/g, 'use `fluvial verify --'],
  [/`fluvial verify --repair`/g, 'the dataset’s “Verify”'],
  [/`fluvial verify --take-over`/g, `${quoted('takeOver')} in the dataset’s “Verify”`],
  [/`fluvial dataset set-source --exclude`/g, `${quoted('exclude')} in the dataset’s “Edit source”`],
  [/, or the field `followLinks` of a dataset's source/g, ''],
  [/\bor exclude (it|them)\b/g, `or name $1 under ${quoted('exclude')} in the dataset’s “Edit source”`],
  [/, or add --create-bucket/g, ''],
  [/use --max-delete (?=\d)/g, `set ${quoted('maxDelete')} to `],
  [/(?<=with|and|;|has) --keep 0\b/g, ` ${quoted('keepNothing')}`],
  [/(?<=with) --dry-run|(?<=;) --dry-run(?= lists)/g, ' the plan'],
  [/ and must not appear in a spec[^,\]]*/g, `: move it to ${quoted('secretOption')}`],
  [
    /(?<=" )is not a URI.*/s,
    'is neither an absolute path, such as /data/photos, nor a URI, such as s3://bucket/prefix',
  ],
];

/** A flag, or else a command or a quoted name, which stay as they are. */
const FLAG = /`[^`]*`|"(?:[^"\\]|\\.)*"|(?<=^|[ (])--([a-z]+(?:-[a-z]+)*)/g;

function controlOf(text: string, flag?: string): string {
  const name = flag?.replace(/-[a-z]/g, (start) => start.slice(1).toUpperCase()) ?? '';
  return Object.hasOwn(LABELS, name) ? quoted(name as Control) : text;
}

/** Rewrites the hub's advice to name the page's controls instead of the equivalent flags and commands. */
export const withControls = (message?: string | null) =>
  message == null
    ? undefined
    : PHRASES.reduce((text, [phrase, words]) => text.replace(phrase, words), message).replace(FLAG, controlOf);

/** Whether the hub's advice names a control, which a dialog then has to show. */
export const advises = (message: string | undefined, control: Control) =>
  !!withControls(message)?.includes(quoted(control));

/** What is wrong with one field of a request, such as `spec.mounts[0].mountPoint`. */
export interface Fault {
  field: string;
  message: string;
}

/** The refusals that are about one field, although they do not list it as a cause. */
const REFUSALS: [RegExp, field: string, message: string][] = [
  [/^\S+ ("[^"]*") already exists.*/s, 'metadata.name', 'the name $1 is taken'],
  [/^namespaces ("[^"]*") not found$/, 'metadata.namespace', 'there is no namespace $1'],
  [/^tag ".*" (?=must )/, 'tag', ''],
  [/^cluster ".*": (?=must )/, 'cluster', ''],
];

/** The fields that a refusal finds fault with. `causes` are those of its details. */
export function faultsOf(message: string, causes: Partial<Fault>[] = []): Fault[] {
  const named = REFUSALS.filter(([pattern]) => pattern.test(message));
  return [
    ...named.map(([pattern, field, words]) => ({ field, message: message.replace(pattern, words) })),
    ...causes.flatMap(({ field, message = '' }) =>
      field ? [{ field, message: message.replace(/^(invalid value ".*?"|required value): /, '') }] : [],
    ),
  ];
}
