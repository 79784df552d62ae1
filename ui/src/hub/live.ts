// Keeps an answer of the hub up to date by asking again, and holds the page's one rule for old answers.
//
// - After a refusal or a deletion, a view has only that error, and the recent answers are forgotten.
// - While the hub is away, a view keeps its answer, has no error and stops asking. The shell says how old it is.
// - When the hub returns, all views ask at once. The connection is current again when the last has its answer.
// - After any other error, the answer stays for one more try, so that a busy hub does not close a dialog.
//
// A view polls only while its tab is visible, and less often when the hub answers slowly.
import { useEffect, useState } from 'preact/hooks';
import { hasCode, isOutage, isRefusal, json, writes } from './api.ts';
import { checkConnection, connection, isAway, lastConfirmed } from './connection.ts';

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
const recent = new Map<string, { data: unknown; time: number }>();
const MAX_RECENT = 100;
/** An older answer is shown only while the hub is away. */
const MAX_RECENT_AGE = 60_000;

/** Also called when a user signs out, so that the next one does not see them. */
export const forgetAnswers = () => recent.clear();
writes.subscribe(forgetAnswers);

function recall(key: string) {
  const found = recent.get(key);
  return isAway() || Date.now() - (found?.time ?? 0) < MAX_RECENT_AGE ? found : undefined;
}

interface View {
  /** When its answer was last known to be true. Only a view that polls has one. */
  time?: number;
  /** Whether it has yet to get an answer from the hub that has returned. */
  isBehind?: boolean;
  leave: () => void;
  resume: () => void;
}

const views = new Set<View>();

/** When the oldest answer on the page was true, or 0 if that is unknown. */
export function shownSince(): number {
  const times = [...views].flatMap(({ time }) => time ?? []);
  return times.length > 0 ? Math.min(...times) : lastConfirmed();
}

function finishReturn() {
  if (connection.value.state !== 'returning' || [...views].some((view) => view.isBehind)) return;
  connection.set({ state: 'current' });
}

let previous = connection.value.state;
connection.subscribe(() => {
  const { state } = connection.value;
  if (state === previous) return;
  previous = state;
  if (state === 'away') for (const view of views) view.leave();
  if (state !== 'returning') return;
  forgetAnswers();
  for (const view of views) view.resume();
  finishReturn();
});

/** Asks until the returned function is called, and passes each new state to `show`. */
function poll<T>(key: string, load: (signal: AbortSignal) => Promise<T>, every: number, show: (live: Live<T>) => void) {
  const repeats = every !== ONCE;
  let controller = new AbortController();
  let timer: ReturnType<typeof setTimeout> | undefined;
  let live: Live<T> = { data: recall(key)?.data as T | undefined };
  let [failures, isDue, hasMissedHub] = [0, false, false];
  // The quickest of the last three answers counts, so that one delay does not freeze a view.
  let durations = [0, 0, 0];
  const stop = () => {
    controller.abort();
    clearTimeout(timer);
    isDue = false;
  };
  const accept = (data: T, wasAway: boolean) => {
    [failures, hasMissedHub] = [0, wasAway];
    show((live = { data }));
    if (!repeats) return;
    // A hub without a majority answers from its replica, which may not have changed since it lost the majority.
    view.time = wasAway ? lastConfirmed() : Date.now();
    recent.delete(key);
    recent.set(key, { data, time: view.time });
    if (recent.size > MAX_RECENT) recent.delete(recent.keys().next().value ?? '');
  };
  const reject = (error: unknown) => {
    hasMissedHub = isOutage(error);
    if (hasMissedHub && isAway()) {
      show((live = { data: live.data }));
      return;
    }
    if (isRefusal(error) && !isRefusal(live.error)) forgetAnswers();
    recent.delete(key);
    const isDropped = ++failures > 1 || isRefusal(error);
    if (isDropped) view.time = undefined;
    show((live = { data: isDropped ? undefined : live.data, error }));
  };
  const ask = async (): Promise<void> => {
    stop();
    const [{ signal }, started, wasAway] = [(controller = new AbortController()), performance.now(), isAway()];
    const answer = await load(signal).then(
      (data) => ({ data }),
      async (error: unknown) => {
        // The same status can mean that only an agent or a store is away.
        if (!signal.aborted && isOutage(error) && !isAway()) await checkConnection();
        return { error };
      },
    );
    if (signal.aborted) return;
    if (wasAway && !isAway()) return ask();
    if ('data' in answer) accept(answer.data, wasAway);
    else reject(answer.error);
    view.isBehind = false;
    finishReturn();
    if (!repeats || isAway()) return;
    durations = [...durations.slice(1), performance.now() - started];
    const wait = Math.max(every * 2 ** Math.min(failures, 3), IDLE_FACTOR * Math.min(...durations));
    // Each denial is a row in the audit log. So a view that stays denied waits long, or until the user returns to it.
    isDue = failures > 1 && hasCode(live.error, 403);
    const pause = isDue ? MAX_PAUSE : Math.min(wait, MAX_PAUSE);
    timer = setTimeout(() => (document.hidden ? (isDue = true) : void ask()), pause);
  };
  const view: View = {
    time: recall(key)?.time,
    leave() {
      if (live.error && isOutage(live.error)) reject(live.error);
      if (!repeats) return;
      stop();
      // A hub without a majority can still fill an empty view.
      if (live.data === undefined && !live.error) void ask();
    },
    resume() {
      // What is asked only once may be costly, such as a dry run, so it is repeated only if the outage spoilt it.
      if (!repeats && !hasMissedHub) return;
      view.isBehind = repeats || live.data !== undefined;
      void ask();
    },
  };
  const wake = () => isDue && !document.hidden && void ask();
  views.add(view);
  void ask();
  const unsubscribe = repeats ? writes.subscribe(() => void ask()) : undefined;
  document.addEventListener('visibilitychange', wake);
  return () => {
    stop();
    unsubscribe?.();
    document.removeEventListener('visibilitychange', wake);
    views.delete(view);
    finishReturn();
  };
}

/** Polls `load` and returns its latest result. `key` identifies the request; if it is null, nothing is loaded. */
export function useLive<T>(key: string | null, load: (signal: AbortSignal) => Promise<T>, every = NORMAL): Live<T> {
  const [state, setState] = useState<Live<T> & { key?: string }>({});
  useEffect(() => {
    if (key !== null) return poll(key, load, every, (live) => setState({ key, ...live }));
    // The key may have gone with the right to ask.
    setState((old) => (old.key === undefined ? old : {}));
    return undefined;
  }, [key, every]);
  if (key === null) return {};
  if (state.key === key) return state;
  const known = recall(key);
  return known ? { data: known.data as T } : { data: state.data, outdated: true };
}

export const useObject = <T>(path: string | null, every = NORMAL) =>
  useLive(path, (signal) => json<T>(path ?? '', { signal }), every);
