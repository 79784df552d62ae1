// The object that a screen is about.
import { useState } from 'preact/hooks';
import { hasCode, json } from './api.ts';
import { type Live, NORMAL, useLive } from './live.ts';

/** The object is deleted, or the user may not see it. */
export class Gone extends Error {
  /** Turns to the new object of the same name, if there is one. */
  readonly openSuccessor?: () => void;

  constructor(message: string, openSuccessor?: () => void) {
    super(message);
    this.openSuccessor = openSuccessor;
  }
}

/** No object has the name. */
export class Deleted extends Gone {}

/**
 * Polls the object at `path`, which messages call `what`. A screen stays with the object that it has first shown, so
 * that an open dialog cannot act on another one of the same name.
 */
export function useSubject<T extends { metadata: { uid: string } }>(
  what: string,
  path: string | null,
  every = NORMAL,
): Live<T> {
  const [shown, setShown] = useState<string>();
  const load = async (signal: AbortSignal) => {
    const object = await json<T>(path ?? '', { signal });
    setShown((uid) => uid ?? object.metadata.uid);
    return object;
  };
  const live = useLive(path, load, every);
  const uid = live.data?.metadata.uid;
  if (hasCode(live.error, 403)) return { error: new Gone(`You have no access to the ${what}.`) };
  if (hasCode(live.error, 404))
    return { error: new Deleted(shown ? `The ${what} has been deleted.` : `There is no ${what}.`) };
  if (!shown || !uid || uid === shown) return live;
  return { error: new Gone(`The ${what} has been deleted, and a new one has its name.`, () => setShown(uid)) };
}
