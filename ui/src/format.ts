// Numbers, times and commands as text.
import { withControls } from './remedies.ts';

type Maybe = number | null | undefined;
export const NONE = '–';

const UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB', 'EiB'];
// The command line rounds a half to the even digit, and `toFixed` does not.
const digits = (count: number) =>
  new Intl.NumberFormat('en-US', {
    minimumFractionDigits: count,
    maximumFractionDigits: count,
    roundingMode: 'halfEven',
    useGrouping: false,
  });
const [WHOLE, TENTHS] = [digits(0), digits(1)];

export function bytes(value: Maybe): string {
  if (value == null) return NONE;
  let unit = 0;
  while (Math.abs(value) >= 1023.5 && unit < UNITS.length - 1) [value, unit] = [value / 1024, unit + 1];
  return `${(unit === 0 || Math.abs(value) >= 99.95 ? WHOLE : TENTHS).format(value)} ${UNITS[unit] ?? ''}`;
}

export const signedBytes = (value: number) => (value === 0 ? NONE : (value > 0 ? '+' : '−') + bytes(Math.abs(value)));
export const rate = (value: Maybe) => (value ? `${bytes(value)}/s` : NONE);
export const count = (value: Maybe) => value?.toLocaleString('en-US') ?? NONE;
export const plural = (value: number, one: string, many = `${one}s`) => `${count(value)} ${value === 1 ? one : many}`;

/** An amount of money, which has no currency. */
export function amount(value: Maybe): string {
  if (value == null) return NONE;
  if (value > 0 && value < 0.005) return '< 0.01';
  return value.toLocaleString('en-US', { minimumFractionDigits: 2, maximumFractionDigits: 2 });
}

export function duration(seconds: Maybe): string {
  if (seconds == null) return NONE;
  const milliseconds = Math.max(0, Math.round(seconds * 1000));
  const [tenths, whole] = [Math.round(milliseconds / 100), Math.round(milliseconds / 1000)];
  const minutes = Math.round(whole / 60);
  if (tenths < 100) return `${(tenths / 10).toFixed(1)} s`;
  if (whole < 60) return `${whole} s`;
  if (minutes < 60) return `${minutes} min`;
  if (minutes < 48 * 60) return `${Math.floor(minutes / 60)} h${minutes % 60 ? ` ${minutes % 60} min` : ''}`;
  return `${Math.round(minutes / 1440)} days`;
}

/** The seconds from one time to another, or to now. */
export const elapsed = (from?: string | null, to?: string | null) =>
  from ? ((to ? Date.parse(to) : Date.now()) - Date.parse(from)) / 1000 : null;

/** The start of a local day, counted back from today. */
export function midnight(daysAgo: number): Date {
  const now = new Date();
  return new Date(now.getFullYear(), now.getMonth(), now.getDate() - daysAgo);
}

export function ago(time: string): string {
  const [then, seconds] = [new Date(time), elapsed(time) ?? 0];
  const clock = then.toLocaleTimeString('en-GB', { hour: '2-digit', minute: '2-digit' });
  if (seconds < -60) return `in ${duration(-seconds)}`;
  if (seconds < 60) return 'just now';
  if (seconds < 3570) return `${duration(seconds)} ago`;
  if (then >= midnight(0)) return `today ${clock}`;
  if (then >= midnight(1)) return `yesterday ${clock}`;
  return then.toLocaleDateString('en-GB', { day: 'numeric', month: 'short', year: 'numeric' });
}

const ESCAPES: Partial<Record<string, string>> = { '\t': '\\t', '\n': '\\n', '\r': '\\r' };

/** The text with escapes for the characters that are invisible, or that reorder the text around them. */
export const plain = (text: string) =>
  text.replace(
    /[\p{Cc}\p{Bidi_Control}\u2028\u2029]/gu,
    (found) => ESCAPES[found] ?? `\\u{${found.charCodeAt(0).toString(16)}}`,
  );

export function place(site: { cloud?: string | null; region?: string | null; cluster?: string | null }): string {
  return [site.cloud, site.region].filter(Boolean).join('/') || (site.cluster ?? NONE);
}

export const inNamespace = (namespace: string) => (namespace === 'default' ? [] : ['-n', namespace]);

/** A command that can be pasted into a shell, whatever its words hold. */
export function command(...words: string[]): string {
  const quote = (word: string) => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`);
  return ['fluvial', ...words.map(withoutSecrets).map(quote)].join(' ');
}

/** `{ maxCost: 2, follow: true }` as `--max-cost 2 --follow`. Values that are not set are left out. */
export const flags = (values: Record<string, string | number | boolean | undefined>) =>
  Object.entries(values).flatMap(([name, value]) => {
    const flag = `--${name.replace(/[A-Z]/g, '-$&').toLowerCase()}`;
    return value === true ? [flag] : value || value === 0 ? [flag, String(value)] : [];
  });

const SECRET_KEY =
  /secret|passw|passphrase|token|(access|account|private|customer).?key|connection.?string|command_environment$|(^|\.)(access|credential|delegation)$/i;
/** A password or a signature in a URL. */
const PASSWORD = String.raw`(://[^/@]*?:)(?!\d*/).+@`;
const SIGNATURE = String.raw`[?&][\w-]*(?:sig|signature|token)=`;
const SECRET_VALUE = new RegExp(`${PASSWORD}|${SIGNATURE}`, 'i');

/** Hides the password and the signature in a remote URI. Any other word stays as it is. */
function withoutSecrets(word: string): string {
  if (!/^\s*[\w+.-]+:\/\/(?!\/)/.test(word)) return word;
  return word.replace(new RegExp(PASSWORD, 's'), '$1…@').replace(new RegExp(`(${SIGNATURE})[^&]*`, 'gi'), '$1…');
}

/** Whether an option looks like a secret. This must cover all that `is_secret_option` in the model knows. */
export const isSecret = ([key, value]: readonly [string, string]) => SECRET_KEY.test(key) || SECRET_VALUE.test(value);

/** The flag for an option, without any secret. A line that is not KEY=VALUE gets none, since it may be a bare secret. */
export function optionFlag(pair: readonly [string, string], isHidden = isSecret(pair)): string[] {
  const [key, value] = pair;
  if (!/^[\w.-]+$/.test(key) || /^=*$/.test(value)) return [];
  const variable = key.toUpperCase().replace(/\W/g, '_');
  return isHidden ? ['--secret-option', `${key}=env:${variable}`] : ['--option', `${key}=${value}`];
}

/** The number in a field, if it has one. */
export const numberIn = (text: string) => (/^\d+(\.\d+)?$/.test(text) ? Number(text) : undefined);

/** A failed scan has `CLUSTER: Reason: text` for each cluster that tried. This says each error once. */
export function withoutRepeats(message: string): string {
  const clusters = new Map<string, string[]>();
  for (const part of message.split('; ')) {
    const [, cluster, error = part] = /^([a-z\d.-]+): ([A-Z]\w+: .*)$/s.exec(part) ?? [];
    clusters.set(error, [...(clusters.get(error) ?? []), ...(cluster ? [cluster] : [])]);
  }
  const named = (all: string[]) => (all.length > 3 ? plural(all.length, 'cluster') : all.join(', '));
  return [...clusters].map(([error, all]) => (all.length > 0 ? `${named(all)}: ${error}` : error)).join('; ');
}

export { withControls };

/** An operation's message for a list, where the URI of a copy would push the result out of sight. */
export const briefly = (message?: string | null, storage?: string | null) =>
  withControls(message)
    ?.replace(/(^|; )\w+:\/\/[^;]+? in (?=\S+ (is|was) )/g, '$1the copy in ')
    .replace(/^\w+:\/\/[^;]+?(?= is (up to date|synced))/, storage ? `the copy in ${storage}` : 'the copy');

/** The reason `TooManyDeletions` as "Too many deletions". */
export const inWords = (reason?: string) =>
  reason?.replace(/(?<=[a-z])[A-Z](?=[a-z])/g, (initial) => ` ${initial.toLowerCase()}`);

/** A message of the hub as a sentence. */
export const sentence = (message?: string | null) =>
  message?.replace(/^[a-z](?=[a-z]*[ ,])/, (initial) => initial.toUpperCase()).replace(/[^.!?]$/, '$&.') ?? '';

/** An error's message, without the words that Kubernetes puts before each conflict. */
export const messageOf = (error: unknown) =>
  (error instanceof Error ? error.message : String(error)).replace(
    /^Operation cannot be fulfilled on \S+ "[^"]*": /,
    '',
  );

/** A quoted field of CSV, with an apostrophe before what a spreadsheet would take for a formula. */
export function csvField(text: string): string {
  const isFormula = /^([\t\r]|\s*[=+\-@])/.test(text) && !Number.isFinite(Number(text));
  return `"${isFormula ? "'" : ''}${text.replaceAll('"', '""')}"`;
}
