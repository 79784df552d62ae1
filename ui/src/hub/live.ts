// Keeps an answer of the hub up to date by asking again.
//
// A view polls only while its tab is visible, and less often when the hub answers slowly.
import { useEffect, useState } from 'preact/hooks';
import { json, writes } from './api.ts';

export interface Live<T> {
  data?: T;
  error?: unknown;
  /** Whether the data is still the result of an earlier request key. */
  outdated?: boolean;
}

/** Intervals in milliseconds. */
export const [FAST, NORMAL, SLOW, ONCE] = [1500, 5000, 30_000, 0];
/** The pause is at least this many times as long as an answer takes, so one view uses little of a hub. */
const IDLE_FACTOR = 10;
const MAX_PAUSE = 600_000;

/** Recent answers by key, so that going back shows them at once. */
const recent = new Map<string, unknown>();
const MAX_RECENT = 100;

/** Polls `load` and returns its latest result. `key` identifies the request; if it is null, nothing is loaded. */
export function useLive<T>(key: string | null, load: (signal: AbortSignal) => Promise<T>, every = NORMAL): Live<T> {
  const [state, setState] = useState<Live<T> & { key?: string }>({});
  useEffect(() => {
    if (key === null) return;
    let controller = new AbortController();
    let timer: ReturnType<typeof setTimeout> | undefined;
    let [failures, isDue] = [0, false];
    // The quickest of the last three answers counts, so that one delay does not freeze a view.
    let durations = [0, 0, 0];
    const stop = () => {
      controller.abort();
      clearTimeout(timer);
    };
    const ask = async () => {
      stop();
      const [{ signal }, started] = [(controller = new AbortController()), performance.now()];
      const answer: Live<T> = await load(signal).then(
        (data) => ({ data }),
        (error: unknown) => ({ error }),
      );
      if (signal.aborted) return;
      failures = answer.error ? failures + 1 : 0;
      setState((old) => ({ key, data: old.key === key ? old.data : undefined, ...answer }));
      if (every === ONCE) return;
      recent.delete(key);
      if (!answer.error) recent.set(key, answer.data);
      if (recent.size > MAX_RECENT) recent.delete(recent.keys().next().value ?? '');
      durations = [...durations.slice(1), performance.now() - started];
      const wait = Math.max(every * 2 ** Math.min(failures, 3), IDLE_FACTOR * Math.min(...durations));
      timer = setTimeout(() => (document.hidden ? (isDue = true) : void ask()), Math.min(wait, MAX_PAUSE));
    };
    const wake = () => {
      if (isDue) void ask();
      isDue = false;
    };
    void ask();
    const unsubscribe = every === ONCE ? undefined : writes.subscribe(() => void ask());
    document.addEventListener('visibilitychange', wake);
    return () => {
      stop();
      unsubscribe?.();
      document.removeEventListener('visibilitychange', wake);
    };
  }, [key, every]);
  if (key === null) return {};
  if (state.key === key) return state;
  return recent.has(key) ? { data: recent.get(key) as T } : { data: state.data, outdated: true };
}

export const useObject = <T>(path: string | null, every = NORMAL) =>
  useLive(path, (signal) => json<T>(path ?? '', { signal }), every);

/** Forgets what one user has seen before another signs in. */
export const forgetAnswers = () => recent.clear();
