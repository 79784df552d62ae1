// Decodes the beginning of a text file, and splits CSV and TSV into rows.

/** Undefined if the bytes are no text. `encoding` is set unless it is UTF-8. */
export function decode(start: Uint8Array, isCut: boolean): { text: string; encoding?: string } | undefined {
  const as = (label: string) => new TextDecoder(label).decode(start, { stream: isCut });
  const order = { '255,254': 'utf-16le', '254,255': 'utf-16be' }[start.subarray(0, 2).join()];
  if (order) return { text: as(order), encoding: 'UTF-16' };
  if (start.includes(0)) return undefined;
  const text = as('utf-8');
  // Text in another encoding has few valid sequences of several bytes, and damaged UTF-8 has few invalid ones.
  const invalid = text.match(/\ufffd/g)?.length ?? 0;
  const valid = (text.match(/\P{ASCII}/gu)?.length ?? 0) - invalid;
  return invalid > valid ? { text: as('windows-1252'), encoding: 'Windows-1252' } : { text };
}

/** The first `limit` rows of CSV or TSV. A row that the end of the text may have cut is left out. */
export function parseRows(text: string, separator: string, limit: number): string[][] {
  const field = new RegExp(`(?:"((?:[^"]|"")*)"|([^${separator}\\n]*?))(${separator}|\\r?\\n)`, 'gy');
  const rows: string[][] = [];
  let row: string[] = [];
  for (const [, quoted, plain = '', end] of text.matchAll(field)) {
    row.push(quoted?.replaceAll('""', '"') ?? plain);
    if (end === separator) continue;
    if (rows.push(row) >= limit) break;
    row = [];
  }
  return rows;
}

/**
 * Guesses the separator: the one that splits the first rows into the most cells, equally many in each row. This rules
 * out decimal commas.
 */
export function separatorOf(text: string): string {
  const width = (separator: string) => {
    const [header = [], ...rows] = parseRows(`${text}\n`, separator, 20);
    // The last row may be cut off.
    const whole = rows.slice(0, Math.max(1, rows.length - 1)).filter((row) => row.join('') !== '');
    return whole.every((row) => row.length === header.length) ? header.length : 1;
  };
  return [';', '\t'].find((other) => width(other) > 1 && width(other) >= width(',')) ?? ',';
}
