// What an operation's status says beside its message, in the words of the command line.
import { bytes, count, plain } from './format.ts';
import type { Cause, Changes, Operation, ReportSummary } from './hub/kinds.ts';

type Status = NonNullable<Operation['status']>;

/** The reasons of a report's rows that name a difference between two places, and not finished work. */
const DIFFERENCES = [
  ...['Unreadable', 'Archived', 'Refused', 'Changing', 'Missing', 'Different', 'Lost'],
  ...['Unsupported', 'Vanished', 'Busy', 'MetadataDropped', 'Foreign', 'Excluded', 'Retained'],
];

const sum = (numbers: number[]) => numbers.reduce((total, number) => total + number, 0);
const joint = (entries: number) => (entries === 1 ? ':' : ', such as');

function causeLine({ count: entries, outcome, example, message, remedy }: Cause): string {
  const start = `${count(entries)} ${outcome}${joint(entries)} "${example}"`;
  return start + (message ? ` (${message})` : '') + (remedy ? `; ${remedy}` : '');
}

/** The number of differences that the report's causes do not cover. */
function others({ reasons = {}, causes = [] }: ReportSummary): number {
  const covered = (reason: string) => sum(causes.filter((it) => it.reason === reason).map((it) => it.count));
  return sum(DIFFERENCES.map((reason) => Math.max(0, (reasons[reason] ?? 0) - covered(reason))));
}

/** A line for each cause in the operation's own report and in that of its source. */
export function causeLines({ report, sourceReport }: Status): string[] {
  const reports = [report, sourceReport].filter((it) => !!it);
  const lines = reports.flatMap(({ causes = [] }) => causes.map(causeLine));
  if (lines.length === 0) return [];
  const rest = sum(reports.map(others));
  return [...lines, ...(rest > 0 ? [`and ${count(rest)} more for other causes`] : [])].map(plain);
}

const named = (figures: [number | undefined, string][], format: (value: number) => string) =>
  figures.flatMap(([value, what]) => (value ? [`${format(value)} ${what}`] : []));

/** Such as `2 added, 1 removed, 40 unchanged`. */
export function changesText(changes: Changes = {}, isApplied = false): string {
  const { added, changed, renamed, removed = 0, removedForeign = 0, compared, unchanged, locked } = changes;
  const figures: [number | undefined, string][] = [
    [added, 'added'],
    [changed, 'changed'],
    [renamed, 'renamed'],
    [removed + removedForeign, 'removed'],
    [compared, isApplied ? 'found equal' : 'to compare'],
    [unchanged, 'unchanged'],
    [locked, 'locked'],
  ];
  return named(figures, count).join(', ');
}

/** What a pass has done. Its account has the removals that took place, of which a failed pass may have held some back. */
export const appliedChanges = ({ changes, account }: Status): Changes | undefined =>
  account ? { ...changes, removed: account.removed, removedForeign: 0 } : changes;

/** The size of the written files, and how much of that did not have to travel. */
export function writtenText({ bytes: size, serverSide, wireBytes, savedBytes }: Changes = {}): string {
  const figures: [number | undefined, string][] = [
    [serverSide, 'copied inside the store'],
    [wireBytes, 'on the wire'],
    [savedBytes, 'saved'],
  ];
  return size ? [bytes(size), ...named(figures, bytes)].join(', ') : '';
}
