// Catalog queries. Lists are filtered, sorted, summed and paged by the hub, so the page holds one screenful of rows.
import { json } from './api.ts';
import { FLEET } from './kinds.ts';
import { NORMAL, useLive } from './live.ts';

export type Cell = string | number | null;

/** A string literal. */
export const text = (value: string) => `'${value.replaceAll('\0', '').replaceAll("'", "''")}'`;
/** The condition that one of the columns contains the words. */
export const contains = (columns: string[], words: string) =>
  `(${columns.map((column) => `${column} like ${text(`%${words.replace(/[\\%_]/g, '\\$&')}%`)} escape '\\'`).join(' or ')})`;
export const where = (...conditions: (string | false | undefined)[]) =>
  conditions.some(Boolean) ? ` where ${conditions.filter(Boolean).join(' and ')}` : '';
export const ofDataset = (namespace: string, name: string) =>
  `namespace = ${text(namespace)} and dataset = ${text(name)}`;

/** A hub runs three queries at a time, for all its users. */
let freeSlots = 2;
const waiting: (() => void)[] = [];

/** Reads the hub's own replica, which works without a majority too. */
export async function ask<T>(sql: string, signal: AbortSignal, format = 'json'): Promise<T> {
  if (freeSlots > 0) freeSlots--;
  else await new Promise<void>((turn) => waiting.push(turn));
  try {
    signal.throwIfAborted();
    return await json<T>(`${FLEET}/query`, { method: 'POST', body: { sql, format, consistency: 'stale' }, signal });
  } finally {
    const next = waiting.shift();
    if (next) next();
    else freeSlots++;
  }
}

export const useSql = <Row>(sql: string | null, every = NORMAL) =>
  useLive(sql, (signal) => ask<Row[]>(sql ?? '', signal), every);
