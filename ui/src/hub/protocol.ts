// The hub's protocol number. The hub that served this page has the page's number, so the first answer tells it.

const HEADER = 'fluvial-protocol';
let own: string | null = null;

/** The header with which a hub of another number refuses a request, instead of carrying it out. */
export const protocolHeader = (): Record<string, string> => (own ? { [HEADER]: own } : {});

/** Learns the number from the first answer, and says whether a later one has another. A proxy's answer has none. */
export function hasOtherProtocol({ headers }: Response): boolean {
  const stated = headers.get(HEADER);
  own ??= stated;
  return stated !== null && stated !== own;
}
