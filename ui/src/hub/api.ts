// Requests to the hub's REST API.
import { type Fault, faultsOf } from '../remedies.ts';
import { Store } from '../store.ts';
import { hasOtherProtocol, protocolHeader } from './protocol.ts';
import { recover, session, signOut } from './session.ts';

export class ApiError extends Error {
  /** The HTTP status, or 0 without an answer. */
  readonly code: number;
  /** The hub's name for the cause, such as `LastCopy`. */
  readonly reason?: string;
  readonly faults: Fault[];

  constructor(code: number, message: string, reason?: string, causes?: Partial<Fault>[]) {
    super(message);
    this.code = code;
    this.reason = reason;
    this.faults = faultsOf(message, causes);
  }
}

export const hasCode = (error: unknown, ...codes: number[]) => error instanceof ApiError && codes.includes(error.code);

/** Whether the user may not have what was asked for, or it does not exist. */
export const isRefusal = (error: unknown) => hasCode(error, 403, 404);

/** Whether a hub that is away could be the cause. An answer that breaks off is no `ApiError`. */
export const isOutage = (error: unknown) => !(error instanceof ApiError) || hasCode(error, 0, 426) || error.code >= 500;

/** Counts this page's writes and the new refusals that it has met, so that its views can read again at once. */
export const writes = new Store(0);

/** The paths whose last read was refused. */
const refused = new Set<string>();
const MAX_REFUSED = 1000;
/** Refusals come in bursts, which count as one change. */
const BURST = 500;
let burst: ReturnType<typeof setTimeout> | undefined;

/** One refusal, such as of a download, may mean that the rest of the screen is refused too. */
function noteRead(path: string, { ok, status }: Response) {
  if (ok) refused.delete(path);
  if ((status !== 403 && status !== 404) || refused.has(path)) return;
  if (refused.size >= MAX_REFUSED) refused.clear();
  refused.add(path);
  burst ??= setTimeout(() => {
    burst = undefined;
    writes.set(writes.value + 1);
  }, BURST);
}

interface Options {
  method?: string;
  body?: unknown;
  headers?: Record<string, string>;
  signal?: AbortSignal;
}

/** How long the head of a response may take. */
const TIMEOUT = 65_000;
const BUSY_RETRIES = 4;

export const pause = (milliseconds: number) => new Promise((done) => setTimeout(done, milliseconds));

async function attempt(path: string, { method, body, headers, signal }: Options, token = ''): Promise<Response> {
  const late = new AbortController();
  const timer = setTimeout(() => late.abort(), TIMEOUT);
  const isBytes = body instanceof Blob;
  const type = `application/${isBytes ? 'octet-stream' : method === 'PATCH' ? 'merge-patch+json' : 'json'}`;
  try {
    return await fetch(`..${path}`, {
      method,
      headers: {
        authorization: `Bearer ${token}`,
        ...(body ? { 'content-type': type } : {}),
        ...protocolHeader(),
        ...headers,
      },
      body: isBytes ? body : JSON.stringify(body),
      cache: 'no-store',
      signal: signal ? AbortSignal.any([signal, late.signal]) : late.signal,
    });
  } catch {
    throw new ApiError(0, session.value.config.local ? '`fluvial ui` does not answer' : 'the hub does not answer');
  } finally {
    clearTimeout(timer);
  }
}

/** Sends a request. It is retried only if the hub refused it unprocessed: for an expired token, or while busy. */
export async function request(path: string, options: Options = {}): Promise<Response> {
  for (let retries = 0, renewed = false; ;) {
    const { tokens } = session.value;
    if (!tokens) throw new ApiError(401, 'you are signed out');
    const response = await attempt(path, options, tokens.token);
    if (hasOtherProtocol(response)) throw new ApiError(426, 'the hub now runs another release: reload the page');
    if (!options.method) noteRead(path, response);
    if (response.ok) return response;
    const status = (await response.json().catch(() => ({}))) as {
      message?: string;
      reason?: string;
      details?: { causes?: Fault[] };
    };
    const message = status.message ?? `the hub answered ${response.status}`;
    if (response.status === 401 && !renewed) {
      renewed = true;
      await recover(tokens, message);
    } else if (response.status === 429 && retries < BUSY_RETRIES) {
      await pause(250 * 2 ** retries++);
    } else {
      if (response.status === 401) signOut(message);
      throw new ApiError(response.status, message, status.reason, status.details?.causes);
    }
  }
}

export const json = async <T>(path: string, options?: Options) => (await (await request(path, options)).json()) as T;

/** Null if there is no such object. */
export const optional = <T>(path: string, options?: Options) =>
  json<T>(path, options).catch((error: unknown) => {
    if (!hasCode(error, 404)) throw error;
    return null;
  });

/** The texts of the `Warning` headers, whose bytes are UTF-8. */
export function warningsOf({ headers }: Response): string[] {
  const all = new TextDecoder().decode(Uint8Array.from(headers.get('warning') ?? '', (byte) => byte.charCodeAt(0)));
  return [...all.matchAll(/"((?:[^"\\]|\\.)*)"/g)].map(([, text = '']) => text.replace(/\\(.)/g, '$1'));
}

export async function write<T>(method: string, path: string, body?: unknown): Promise<T> {
  try {
    return await json<T>(path, { method, body });
  } finally {
    writes.set(writes.value + 1);
  }
}

/** Passes on the text of a response as it arrives, until `receive` returns false. */
export async function stream(path: string, signal: AbortSignal, receive: (text: string) => boolean) {
  const reader = (await request(path, { signal })).body?.pipeThrough(new TextDecoderStream()).getReader();
  for (let part = await reader?.read(); part && !part.done; part = await reader?.read()) {
    if (!receive(part.value)) return reader?.cancel();
  }
}

/** The first `limit` lines of a response with one JSON object a line. */
export async function lines<T>(path: string, signal: AbortSignal, limit: number): Promise<T[]> {
  const found: T[] = [];
  let rest = '';
  await stream(path, signal, (text) => {
    const parts = (rest + text).split('\n');
    rest = parts.pop() ?? '';
    for (const part of parts.slice(0, limit - found.length)) {
      const line = JSON.parse(part) as T & { error?: string };
      if (line.error) throw new Error(line.error);
      found.push(line);
    }
    return found.length < limit;
  });
  return found;
}
