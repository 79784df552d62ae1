// The bearer token that every request carries. There is no cookie, so no other site can make a request with it.
import { messageOf } from '../format.ts';
import { replace } from '../route.ts';
import { Store } from '../store.ts';
import * as oidc from './oidc.ts';
import { hasOtherProtocol } from './protocol.ts';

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

/**
 * Where the token is stored. A token of `fluvial ui` expires with that process, so it can go in `localStorage`. Other
 * tokens go in `sessionStorage`, and are forgotten when the last tab that has them closes.
 */
const storage = () => (session.value.config.local ? localStorage : sessionStorage);

function keep(tokens?: oidc.Tokens, problem?: string) {
  if (tokens) storage().setItem(KEY, JSON.stringify(tokens));
  else storage().removeItem(KEY);
  session.set({ config: session.value.config, tokens, problem });
}

/**
 * A message between tabs. A new tab sends 'ask' to get the current tokens. A change of tokens applies in the tabs whose
 * token equals `replaces`, or in those without a token if `replaces` is absent.
 */
type Message = 'ask' | { replaces?: string; tokens?: oidc.Tokens; problem?: string };

/** Only pages of this origin can listen. */
const tabs = new BroadcastChannel(KEY);
const tell = (message: Message) => tabs.postMessage(message);

function hear({ data }: MessageEvent<Message>) {
  const { tokens } = session.value;
  if (data === 'ask') {
    if (tokens) tell({ tokens });
  } else if (data.replaces === tokens?.token) {
    keep(data.tokens, data.problem);
  }
}

function change(tokens?: oidc.Tokens, problem?: string) {
  tell({ replaces: session.value.tokens?.token, tokens, problem });
  keep(tokens, problem);
}

export const signIn = (tokens: oidc.Tokens) => change(tokens);
export const signOut = (problem?: string) => change(undefined, problem);

/** Finds the sign-in: in the link of `fluvial ui`, in a provider's answer, from earlier, or in another tab. */
export async function restore() {
  const code = /^#code=(\w+)$/.exec(location.hash)?.[1];
  if (code) replace('#/');
  try {
    const response = await fetch('config', { signal: AbortSignal.timeout(30_000) });
    if (hasOtherProtocol(response) || !response.ok)
      throw new Error(`the hub answered ${response.status}: reload the page`);
    session.set({ config: (await response.json()) as Config });
    const tokens = JSON.parse(storage().getItem(KEY) ?? 'null') as oidc.Tokens | null;
    if (tokens) keep(tokens);
    tabs.onmessage = hear;

    const answer = new URLSearchParams(location.search);
    if (code) {
      const response = await fetch('session', { method: 'POST', body: code, signal: AbortSignal.timeout(30_000) });
      const { token, message } = (await response.json()) as { token?: string; message?: string };
      if (!token) throw new Error(message);
      signIn({ token });
    } else if (answer.has('state')) {
      signIn(await oidc.finish(answer, replace));
    } else if (!tokens) {
      tell('ask');
    }
  } catch (error) {
    session.set({ ...session.value, problem: messageOf(error) });
  }
}

/** Time for the other tabs to hear of a new token. */
const HANDOVER = 250;

/**
 * Replaces a token that the hub has refused, or signs out. A refresh token may work only once, so only one request in
 * one tab performs the renewal.
 */
export async function recover(refused: oidc.Tokens, problem: string) {
  const isCurrent = () => session.value.tokens === refused;
  const { renewal } = refused;
  if (!renewal) {
    if (isCurrent()) signOut(problem);
    return;
  }
  await navigator.locks.request(KEY, async () => {
    if (!isCurrent()) return;
    const tokens = await oidc.renew(renewal).catch(() => undefined);
    if (isCurrent()) change(tokens, tokens ? undefined : problem);
    await new Promise((done) => setTimeout(done, HANDOVER));
  });
}
