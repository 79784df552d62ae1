// Reads from the messages of older hubs what newer hubs give in fields. During an upgrade, an older hub may lead while
// a newer one serves this page.

/** The refusal in the message of a dry run. Of its reasons, only `SourceEmpty` is recognized. */
export function refusalIn(message: string) {
  const why = message.split('; the real run would stop: ')[1];
  return why ? { reason: why.includes('--allow-empty') ? 'SourceEmpty' : '', message: why } : undefined;
}
