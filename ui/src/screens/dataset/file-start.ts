// Reads the beginning of a file for its preview.
import { bytes, count, messageOf, plural } from '../../format.ts';
import { loadFormats } from '../../formats/load.ts';
import { extensionOf, pictureType } from '../../formats/names.ts';
import { decode, parseRows, separatorOf } from '../../formats/text.ts';
import { json, request } from '../../hub/api.ts';
import type { Cell } from '../../hub/sql.ts';

export interface Entry {
  name: string;
  type: 'file' | 'directory' | 'symlink';
  size?: number;
  mtime?: string;
  target?: string;
  /** The totals of a directory. */
  bytes?: number;
  files?: number;
}

interface Shown {
  size?: number;
  note?: string;
  text?: string;
  image?: string;
  table?: { columns: string[]; types?: string[]; rows: Cell[][] };
}

export const MAX_IMAGE = 16 << 20;
const [MAX_TEXT, MAX_ROWS, MAX_COLUMNS] = [128 << 10, 100, 100];

/** A data: URL has an origin of its own, even if the user opens the picture in a new tab. */
export const dataUrl = (blob: Blob) =>
  new Promise<string>((resolve, reject) => {
    const reader = new FileReader();
    reader.onload = () => resolve(reader.result as string);
    reader.onerror = () => reject(new Error('the picture cannot be read'));
    reader.readAsDataURL(blob);
  });

function asTable(text: string, extension: string, isCut: boolean): Shown | undefined {
  const ended = isCut || text.endsWith('\n') ? text : `${text}\n`;
  const [header, ...rows] = parseRows(ended, extension === 'csv' ? separatorOf(text) : '\t', MAX_ROWS + 1);
  if (!header || (isCut && rows.length === 0)) return undefined;
  // Rows may be longer or shorter than the header.
  const width = Math.max(header.length, ...rows.map((row) => row.length));
  const fit = (row: string[]) => Array.from({ length: Math.min(width, MAX_COLUMNS) }, (_, at) => row[at] ?? '');
  const limits = [
    (isCut || rows.length === MAX_ROWS) && plural(rows.length, 'row'),
    width > MAX_COLUMNS && plural(MAX_COLUMNS, 'column'),
  ]
    .filter(Boolean)
    .join(' and ');
  return { table: { columns: fit(header), rows: rows.map(fit) }, note: limits && `The first ${limits}.` };
}

function asText({ start, isCut }: { start: Uint8Array; isCut: boolean }, extension: string): Shown {
  const { text, encoding } = decode(start, isCut) ?? {};
  if (text === undefined) return { note: 'This file is not text, a picture or Parquet.' };
  const table = extension === 'csv' || extension === 'tsv' ? asTable(text, extension, isCut) : undefined;
  const shown = table ?? { text, note: isCut ? `The first ${bytes(start.length)}.` : '' };
  return { ...shown, note: [shown.note, encoding && `Read as ${encoding}.`].filter(Boolean).join(' ') };
}

export async function readStart(base: string, query: string, path: string, signal: AbortSignal): Promise<Shown> {
  const [entry] = (await json<{ items: Entry[] }>(`${base}/tree${query}&stat=true`, { signal })).items;
  if (entry?.type !== 'file') return { note: entry?.target ? `A link to ${entry.target}` : 'A directory.' };
  const size = entry.size ?? 0;
  if (size === 0) return { size, note: 'This file is empty.' };
  const slice = async (start: number, end = size) =>
    (
      await request(`${base}/file${query}`, { headers: { range: `bytes=${start}-${Math.min(end, size) - 1}` }, signal })
    ).arrayBuffer();
  const [extension, type] = [extensionOf(path), pictureType(path)];

  if (type) {
    if (size > MAX_IMAGE) return { size, note: `Pictures are shown up to ${bytes(MAX_IMAGE)}.` };
    return { size, image: await dataUrl(new Blob([await slice(0)], { type })) };
  }
  if (extension === 'parquet') {
    const { firstRows } = await loadFormats();
    const { totalRows, leftOut, ...table } = await firstRows({ byteLength: size, slice }, MAX_ROWS);
    const omitted = leftOut.length > 0 ? ` Too large to show: ${leftOut.join(', ')}.` : '';
    return { size, table, note: `${count(table.rows.length)} of ${plural(totalRows, 'row')}.${omitted}` };
  }
  if (extension === 'gz' || extension === 'zst') {
    // A block of Zstandard gives nothing until it is complete, and can be as long as the text that is shown.
    const length = 2 * MAX_TEXT;
    const [{ decompressStart }, input] = await Promise.all([loadFormats(), slice(0, length)]);
    try {
      const start = decompressStart(new Uint8Array(input), extension, size <= length, MAX_TEXT);
      return { size, ...asText(start, extensionOf(path.slice(0, -extension.length - 1))) };
    } catch (error) {
      return { size, note: `This file cannot be decompressed: ${messageOf(error)}.` };
    }
  }
  return { size, ...asText({ start: new Uint8Array(await slice(0, MAX_TEXT)), isCut: size > MAX_TEXT }, extension) };
}
