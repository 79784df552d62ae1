// Whether the hub can say what is true now. A hub that is down, hangs or has no majority is away.
import { messageOf } from '../format.ts';
import { Store, useStore } from '../store.ts';
import { request } from './api.ts';

interface Connection {
  /** While the hub is `returning`, it answers again, but some views still show what they had before. */
  state: 'current' | 'away' | 'returning';
  /** Why the hub is away. */
  reason?: string;
}

export const connection = new Store<Connection>({ state: 'current' });
export const isAway = () => connection.value.state === 'away';
/** Whether what the page shows may be out of date. */
export const useStale = () => useStore(connection).state !== 'current';

/** The pause between two checks, and the wait for an answer. Together they notice a hung hub within 10 s. */
const [INTERVAL, PATIENCE] = [3000, 6000];
/** A check is given up after this long, because its connection may be dead although the hub is back. */
const DEADLINE = 20_000;

let confirmed = 0;
/** When the hub was last found ready, or 0 if it never was. */
export const lastConfirmed = () => confirmed;

let running: Promise<void> | undefined;

async function askHub() {
  const timer = setTimeout(() => connection.set({ state: 'away', reason: 'the hub is not answering' }), PATIENCE);
  try {
    await (await request('/readyz', { signal: AbortSignal.timeout(DEADLINE) })).text();
    confirmed = Date.now();
    if (isAway()) connection.set({ state: 'returning' });
  } catch (error) {
    connection.set({ state: 'away', reason: messageOf(error) });
  } finally {
    clearTimeout(timer);
    running = undefined;
  }
}

/** Brings `connection` up to date. Callers share one request. */
export const checkConnection = () => (running ??= askHub());

/** Checks the connection whenever the tab is visible. Returns the function that ends this. */
export function watchConnection() {
  const check = () => document.hidden || void checkConnection();
  let timer: ReturnType<typeof setTimeout>;
  const repeat = () => {
    check();
    timer = setTimeout(repeat, INTERVAL);
  };
  connection.set({ state: 'current' });
  repeat();
  document.addEventListener('visibilitychange', check);
  return () => {
    clearTimeout(timer);
    document.removeEventListener('visibilitychange', check);
  };
}
