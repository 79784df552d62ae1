// The bearer token that every request carries. There is no cookie, so no other site can make a request with it.
import { messageOf } from '../format.ts';
import { replace } from '../route.ts';
import { Store } from '../store.ts';
import * as oidc from './oidc.ts';

export interface Config {
  /** The page is served by `fluvial ui`. */
  local?: boolean;
  providers: oidc.Provider[];
}

interface Session {
  config: Config;
  tokens?: oidc.Tokens;
  /** Why nobody is signed in. */
  problem?: string;
}

const KEY = 'fluvial.session';
export const session = new Store<Session>({ config: { providers: [] } });

/** The token of `fluvial ui` ends with that process, and all tabs share it. Others end with their tab. */
const storage = () => (session.value.config.local ? localStorage : sessionStorage);

export function signIn(tokens: oidc.Tokens) {
  storage().setItem(KEY, JSON.stringify(tokens));
  session.set({ config: session.value.config, tokens });
}

export function signOut(problem?: string) {
  storage().removeItem(KEY);
  session.set({ config: session.value.config, problem });
}

/** Finds the sign-in: in the link of `fluvial ui`, in a provider's answer, or from earlier. */
export async function restore() {
  const code = /^#code=(\w+)$/.exec(location.hash)?.[1];
  if (code) replace('#/');
  try {
    const response = await fetch('config', { signal: AbortSignal.timeout(30_000) });
    if (!response.ok) throw new Error(`the hub answered ${response.status}: reload the page`);
    session.set({ config: (await response.json()) as Config });
    const tokens = JSON.parse(storage().getItem(KEY) ?? 'null') as oidc.Tokens | null;
    if (tokens) signIn(tokens);

    const answer = new URLSearchParams(location.search);
    if (code) {
      const response = await fetch('session', { method: 'POST', body: code, signal: AbortSignal.timeout(30_000) });
      const { token, message } = (await response.json()) as { token?: string; message?: string };
      if (!token) throw new Error(message);
      signIn({ token });
    } else if (answer.has('state')) {
      signIn(await oidc.finish(answer, replace));
    }
  } catch (error) {
    session.set({ ...session.value, problem: messageOf(error) });
  }
}

let renewing: Promise<void> | undefined;

/** Replaces a token that the hub has refused, once for all requests, or signs out. */
export async function recover(refused: oidc.Tokens | undefined, problem: string) {
  if (session.value.tokens !== refused) return;
  if (!refused?.renewal) {
    signOut(problem);
    return;
  }
  renewing ??= oidc
    .renew(refused.renewal)
    .then(signIn, () => signOut(problem))
    .finally(() => (renewing = undefined));
  await renewing;
}
