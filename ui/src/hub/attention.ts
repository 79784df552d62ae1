// The hub's list of what needs attention, which the command line and the SDK show too.
import { type Query, queryString } from '../route.ts';
import { json } from './api.ts';
import { isAway } from './connection.ts';
import { FLEET } from './kinds.ts';
import { NORMAL, useLive } from './live.ts';

export interface Item {
  check: string;
  kind: string;
  namespace: string;
  name: string;
  state: string;
  message: string;
  since: string | null;
  dataset: string | null;
  target: string | null;
  /** For an operation, a word such as `sync`. */
  work: string | null;
}

export interface Found {
  /** Causes come before their effects. */
  items: Item[];
  checks: { check: string; title: string; total: number }[];
  copies?: { uri: string; standing: string }[];
  last?: Record<'backup' | 'check' | 'hubSnapshot', string | null>;
}

/** The hub's limits on the items of one check, and on counting them. */
export const [MAX_LIMIT, MAX_TOTAL] = [1000, 10_000];

/** `visit` makes a request distinct, so that no earlier answer is shown for it. */
export function useAttention(query: Query, { every = NORMAL, visit = 0 } = {}) {
  // While the banner is up, the hub's own replica answers, even without a majority.
  const path = () => `${FLEET}/attention${queryString({ ...query, stale: isAway() ? 'true' : undefined })}`;
  return useLive(`attention ${queryString(query)} ${visit}`, (signal) => json<Found>(path(), { signal }), every);
}

/** One dataset's problems, and how its copies compare with its source. */
export const useAttentionOf = (namespace: string, name: string) =>
  useAttention({ kind: 'Dataset', namespace, name, copies: 'true', limit: 100 });
