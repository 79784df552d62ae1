// Gets the beginning of a file for its preview. An agent decodes tables and text, and the browser pictures.
import { bytes, count, plural } from '../../format.ts';
import { pictureType } from '../../formats/names.ts';
import { hasCode, json, request } from '../../hub/api.ts';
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
  /** Why the file's contents are not shown. */
  error?: unknown;
  text?: string;
  image?: string;
  isDirectory?: boolean;
  table?: { columns: string[]; types?: string[]; rows: Cell[][] };
}

/** The answer to `file?preview=true`. */
interface Preview {
  table: {
    columns: { name: string; type: string; problem?: string }[];
    rows: (string | null)[][];
    totalColumns: number;
    totalRows: number | null;
    rowsEstimated: boolean;
  } | null;
  text: string | null;
  isCut: boolean;
  encoding: string | null;
  problem: string | null;
}

export const MAX_IMAGE = 16 << 20;

/** A data: URL has an origin of its own, even if the user opens the picture in a new tab. */
export const dataUrl = (blob: Blob) =>
  new Promise<string>((resolve, reject) => {
    const reader = new FileReader();
    reader.onload = () => resolve(reader.result as string);
    reader.onerror = () => reject(new Error('the picture cannot be read'));
    reader.readAsDataURL(blob);
  });

/** Sentences that say what a table's preview leaves out. */
function omissions({ columns, rows, totalColumns, totalRows, rowsEstimated }: NonNullable<Preview['table']>) {
  const total = totalRows === null ? '' : ` of ${rowsEstimated ? 'about ' : ''}${count(totalRows)}`;
  const problems = new Set(columns.flatMap(({ problem }) => problem ?? []));
  const namesWith = (problem: string) => columns.filter((it) => it.problem === problem).map((it) => it.name);
  return [
    (totalRows === null || rows.length < totalRows) && `The first ${plural(rows.length, 'row')}${total}.`,
    columns.length < totalColumns && `The first ${plural(columns.length, 'column')} of ${count(totalColumns)}.`,
    ...Array.from(problems, (problem) => `Not all of ${namesWith(problem).join(', ')} is shown: ${problem}.`),
  ];
}

function shownOf({ table, text, isCut, encoding, problem }: Preview): Shown {
  const notes = [
    ...(table ? omissions(table) : []),
    isCut && 'Only the beginning is shown.',
    encoding && `Read as ${encoding}.`,
    problem && `${text === null ? 'This file cannot be previewed' : 'It is not shown as a table'}: ${problem}.`,
  ];
  return {
    table: table
      ? { columns: table.columns.map((it) => it.name), types: table.columns.map((it) => it.type), rows: table.rows }
      : undefined,
    text: text ?? undefined,
    note: notes.filter(Boolean).join(' '),
  };
}

export async function readStart(base: string, query: string, path: string, signal: AbortSignal): Promise<Shown> {
  const [entry] = (await json<{ items: Entry[] }>(`${base}/tree${query}&stat=true`, { signal })).items;
  if (entry?.type === 'directory') return { isDirectory: true };
  if (entry?.type !== 'file') return { note: entry?.target ? `A link to ${entry.target}` : 'A directory.' };
  const size = entry.size ?? 0;
  if (size === 0) return { size, note: 'This file is empty.' };
  const [url, type] = [`${base}/file${query}`, pictureType(path)];
  if (type && size > MAX_IMAGE) return { size, note: `Pictures are shown up to ${bytes(MAX_IMAGE)}.` };
  try {
    if (!type) return { size, ...shownOf(await json<Preview>(`${url}&preview=true`, { signal })) };
    return { size, image: await dataUrl(new Blob([await (await request(url, { signal })).arrayBuffer()], { type })) };
  } catch (error) {
    if (hasCode(error, 0, 403, 502)) throw error;
    // With the size, the file can still be downloaded.
    return { size, error };
  }
}
