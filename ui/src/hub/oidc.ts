// OpenID Connect for a public client: the authorization code flow with PKCE. The hub verifies the ID token.

export interface Provider {
  name: string;
  issuer: string;
  clientId: string;
  scopes: string;
}

/** The values needed to renew an ID token. */
export interface Renewal {
  endpoint: string;
  clientId: string;
  refreshToken: string;
}

export interface Tokens {
  token: string;
  renewal?: Renewal;
}

/** A sign-in that this tab has begun. */
interface Attempt {
  issuer: string;
  endpoint: string;
  clientId: string;
  state: string;
  verifier: string;
  returnTo: string;
}

const ATTEMPT = 'fluvial.attempt';
const TIMEOUT = 15_000;

const base64url = (bytes: Uint8Array) =>
  btoa(String.fromCharCode(...bytes))
    .replaceAll('+', '-')
    .replaceAll('/', '_')
    .replaceAll('=', '');
const random = () => base64url(crypto.getRandomValues(new Uint8Array(32)));
const redirectUri = () => location.origin + location.pathname;

async function ask(url: string, form?: Record<string, string>): Promise<Partial<Record<string, string>>> {
  const request = form && { method: 'POST', body: new URLSearchParams(form) };
  const response = await fetch(url, { ...request, credentials: 'omit', signal: AbortSignal.timeout(TIMEOUT) }).catch(
    () => {
      throw new Error(`${url} cannot be reached, or does not allow requests from ${location.origin}`);
    },
  );
  const answer = (await response.json().catch(() => ({}))) as Partial<Record<string, string>>;
  if (!response.ok) throw new Error(`${url} answered: ${answer.error_description ?? answer.error ?? response.status}`);
  return answer;
}

/** Sends the browser to the provider. */
export async function begin({ issuer, clientId, scopes }: Provider) {
  const found = await ask(`${issuer.replace(/\/$/, '')}/.well-known/openid-configuration`);
  const { authorization_endpoint: authorize, token_endpoint: endpoint } = found;
  if (found.issuer !== issuer || !authorize?.startsWith('https://') || !endpoint) {
    throw new Error(`${issuer} does not describe itself with HTTPS endpoints for signing in`);
  }
  const attempt: Attempt = { issuer, endpoint, clientId, state: random(), verifier: random(), returnTo: location.hash };
  sessionStorage.setItem(ATTEMPT, JSON.stringify(attempt));
  const challenge = await crypto.subtle.digest('SHA-256', new TextEncoder().encode(attempt.verifier));
  const url = new URL(authorize);
  const parameters = {
    response_type: 'code',
    client_id: clientId,
    redirect_uri: redirectUri(),
    scope: scopes,
    state: attempt.state,
    code_challenge: base64url(new Uint8Array(challenge)),
    code_challenge_method: 'S256',
  };
  for (const [name, value] of Object.entries(parameters)) url.searchParams.set(name, value);
  location.assign(url);
}

/** Redeems the answer that the provider sent the browser back with. `restore` gets the address to show. */
export function finish(answer: URLSearchParams, restore: (address: string) => void): Promise<Tokens> {
  const attempt = JSON.parse(sessionStorage.getItem(ATTEMPT) ?? 'null') as Attempt | null;
  sessionStorage.removeItem(ATTEMPT);
  restore(attempt?.returnTo ?? '');
  if (attempt?.state !== answer.get('state') || (answer.get('iss') ?? attempt.issuer) !== attempt.issuer) {
    throw new Error('this sign-in was not begun in this tab: try again');
  }
  const code = answer.get('code');
  if (!code) throw new Error(`the provider refused: ${answer.get('error_description') ?? answer.get('error') ?? ''}`);
  const grant = {
    grant_type: 'authorization_code',
    code,
    code_verifier: attempt.verifier,
    redirect_uri: redirectUri(),
  };
  return redeem({ endpoint: attempt.endpoint, clientId: attempt.clientId, refreshToken: '' }, grant);
}

export const renew = (renewal: Renewal) =>
  redeem(renewal, { grant_type: 'refresh_token', refresh_token: renewal.refreshToken });

async function redeem(client: Renewal, grant: Record<string, string>): Promise<Tokens> {
  const answer = await ask(client.endpoint, { ...grant, client_id: client.clientId });
  if (!answer.id_token) throw new Error('the provider sent no ID token: the scopes must include "openid"');
  const refreshToken = answer.refresh_token ?? client.refreshToken;
  return { token: answer.id_token, renewal: refreshToken ? { ...client, refreshToken } : undefined };
}
