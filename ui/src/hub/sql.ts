// Catalog queries. Lists are filtered, sorted, summed and paged by the hub, so the page holds one screenful of rows.
import { takingTurns } from '../turns.ts';
import { request, warningsOf } from './api.ts';
import { isAway } from './connection.ts';
import { FLEET } from './kinds.ts';
import { NORMAL, useLive } from './live.ts';

export type Cell = string | number | bigint | null;

/** A string literal. */
export const text = (value: string) => `'${value.replaceAll('\0', '').replaceAll("'", "''")}'`;

/** The GLOB pattern for a character in either case. */
function anyCase(letter: string): string {
  const cases = [letter.toLowerCase(), letter.toUpperCase()].filter((it) => it.length === letter.length);
  return `[${letter}${cases.join('')}]`;
}

/** LIKE can use the index of files, but takes `_` and `%` for wildcards and knows the cases of ASCII only. GLOB is exact. */
function hasWord(column: string, word: string): string {
  const pattern = word.includes('*') ? word : `*${word}*`;
  const loose = pattern.replace(/[\\%]|(?![a-zA-Z])\p{Cased}/gu, '_').replaceAll('*', '%');
  const exact = loose.includes('_') ? ` and ${column} glob ${text(pattern.replace(/[\p{Cased}?[]/gu, anyCase))}` : '';
  return `${column} like ${text(loose)}${exact}`;
}

/** The condition that each word is in one of the columns, in any case. A word with `*` is a pattern for the whole text. */
export const contains = (columns: string[], words: string) =>
  words
    .trim()
    .split(/\s+/)
    .map((word) => `(${columns.map((column) => hasWord(column, word)).join(' or ')})`)
    .join(' and ');
/** The column `labels` as it is shown, with KEY=VALUE. */
export const LABELS = `replace(labels, '":"', '=')`;
export const where = (...conditions: (string | false | undefined)[]) =>
  conditions.some(Boolean) ? ` where ${conditions.filter(Boolean).join(' and ')}` : '';
/** The condition that a row of `sources` is on a cluster's own disks, and so is where that cluster is. */
export const IS_LOCAL = `scheme in ('file', 'local', 'pvc')`;
export const ofDataset = (namespace: string, name: string) =>
  `namespace = ${text(namespace)} and dataset = ${text(name)}`;

/** A hub runs three queries at a time, for all its users. */
const inTurn = takingTurns(2);

/** A hub without a majority has only its own replica. That is read only while the page says that it may be old. */
const send = (path: string, sql: string, signal: AbortSignal, format: string) =>
  inTurn(() => {
    signal.throwIfAborted();
    const consistency = isAway() ? 'stale' : 'linearizable';
    return request(path, { method: 'POST', body: { sql, format, consistency }, signal });
  });

/** The page's own statements rely on SQLite's rules: LIKE ignores case, and NULL is the smallest value. */
export const withSqliteRules = (sql: string) => `/* sqlite */ ${sql}`;

export const ask = async <T>(sql: string, signal: AbortSignal, format = 'json') =>
  (await (await send(`${FLEET}/query`, withSqliteRules(sql), signal, format)).json()) as T;

/** A reviver for JSON that keeps all digits of an integer beyond 2^53. */
const exactly = (_key: string, value: unknown, context?: { source?: string }) =>
  !Number.isSafeInteger(value) && context?.source && /^-?\d+$/.test(context.source) ? BigInt(context.source) : value;

/** For a statement that the user wrote: it gets PostgreSQL's rules, unless it chooses SQLite's. */
export async function askAsPostgres(sql: string, signal: AbortSignal) {
  const response = await send(`${FLEET}/query`, sql, signal, 'table');
  const result = JSON.parse(await response.text(), exactly) as {
    columns: { name: string; logicalType?: string }[];
    rows: Cell[][];
  };
  return { ...result, warnings: warningsOf(response) };
}

export const useSql = <Row>(sql: string | null, every = NORMAL) =>
  useLive(sql, (signal) => ask<Row[]>(sql ?? '', signal), every);
