// Shows the beginning of a file. Text stays text, and a picture goes into an <img>, where even SVG runs no script.
import { useState } from 'preact/hooks';
import { download } from '../../download.ts';
import { bytes, command, count, inNamespace, plural } from '../../format.ts';
import { json, request } from '../../hub/api.ts';
import { pathOf } from '../../hub/discovery.ts';
import type { DatasetName } from '../../hub/kinds.ts';
import { ONCE, useLive } from '../../hub/live.ts';
import { useRight } from '../../hub/rights.ts';
import type { Cell } from '../../hub/sql.ts';
import type * as Parquet from '../../parquet.ts';
import { Command, Empty, Loaded, Panel, Problem } from '../../parts/basics.tsx';
import { Icon } from '../../parts/icon.tsx';
import { Grid } from '../../parts/table.tsx';
import { queryString, setFilter } from '../../route.ts';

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
  table?: { columns: string[]; rows: Cell[][] };
}

const [MAX_TEXT, MAX_IMAGE, MAX_DOWNLOAD, MAX_ROWS, MAX_COLUMNS] = [128 << 10, 16 << 20, 256 << 20, 100, 100];
const IMAGES = new Map(
  Object.entries({
    png: 'png',
    jpg: 'jpeg',
    jpeg: 'jpeg',
    gif: 'gif',
    webp: 'webp',
    avif: 'avif',
    bmp: 'bmp',
    svg: 'svg+xml',
  }),
);

/** The first rows of CSV or TSV. A row that the end of the text may have cut is left out. */
function parseRows(text: string, separator: string): string[][] {
  const field = new RegExp(`(?:"((?:[^"]|"")*)"|([^${separator}\\n]*?))(${separator}|\\r?\\n)`, 'gy');
  const rows: string[][] = [];
  let row: string[] = [];
  for (const [, quoted, plain = '', end] of text.matchAll(field)) {
    row.push(quoted?.replaceAll('""', '"') ?? plain);
    if (end === separator) continue;
    if (rows.push(row) > MAX_ROWS) break;
    row = [];
  }
  return rows;
}

/**
 * Guesses the separator: the one that splits the first rows into the most cells, equally many in each row. This rules
 * out decimal commas.
 */
function separatorOf(text: string): string {
  const width = (separator: string) => {
    const [header = [], ...rows] = parseRows(`${text}\n`, separator).slice(0, 20);
    // The last row may be cut off.
    const whole = rows.slice(0, Math.max(1, rows.length - 1)).filter((row) => row.join('') !== '');
    return whole.every((row) => row.length === header.length) ? header.length : 1;
  };
  return [';', '\t'].find((other) => width(other) > 1 && width(other) >= width(',')) ?? ',';
}

/** A data: URL has an origin of its own, even if the user opens the picture in a new tab. */
const dataUrl = (blob: Blob) =>
  new Promise<string>((resolve, reject) => {
    const reader = new FileReader();
    reader.onload = () => resolve(reader.result as string);
    reader.onerror = () => reject(new Error('the picture cannot be read'));
    reader.readAsDataURL(blob);
  });

async function read(base: string, query: string, path: string, signal: AbortSignal): Promise<Shown> {
  const [entry] = (await json<{ items: Entry[] }>(`${base}/tree${query}&stat=true`, { signal })).items;
  if (entry?.type !== 'file') return { note: entry?.target ? `A link to ${entry.target}` : 'A directory.' };
  const size = entry.size ?? 0;
  if (size === 0) return { size, note: 'This file is empty.' };
  const slice = async (start: number, end = size) =>
    (
      await request(`${base}/file${query}`, { headers: { range: `bytes=${start}-${Math.min(end, size) - 1}` }, signal })
    ).arrayBuffer();
  const extension = path.replace(/.*\./s, '').toLowerCase();

  const image = IMAGES.get(extension);
  if (image) {
    if (size > MAX_IMAGE) return { size, note: `Pictures are shown up to ${bytes(MAX_IMAGE)}.` };
    return { size, image: await dataUrl(new Blob([await slice(0)], { type: `image/${image}` })) };
  }
  if (extension === 'parquet') {
    const bundle = './parquet.js';
    const { firstRows } = (await import(bundle)) as typeof Parquet;
    const { totalRows, leftOut, ...table } = await firstRows({ byteLength: size, slice }, MAX_ROWS);
    const omitted = leftOut.length > 0 ? ` Too large to show: ${leftOut.join(', ')}.` : '';
    return { size, table, note: `${count(table.rows.length)} of ${plural(totalRows, 'row')}.${omitted}` };
  }
  const start = new Uint8Array(await slice(0, MAX_TEXT));
  if (start.includes(0)) return { size, note: 'This file is not text, a picture or Parquet.' };
  const text = new TextDecoder().decode(start);
  if (extension === 'csv' || extension === 'tsv') {
    const isWhole = size <= MAX_TEXT && !text.endsWith('\n');
    const [header, ...rows] = parseRows(isWhole ? `${text}\n` : text, extension === 'csv' ? separatorOf(text) : '\t');
    const isCut = size > MAX_TEXT || rows.length === MAX_ROWS;
    if (header && rows.length > 0) {
      // Rows may be longer or shorter than the header.
      const width = Math.max(header.length, ...rows.map((row) => row.length));
      const fit = (row: string[]) => Array.from({ length: Math.min(width, MAX_COLUMNS) }, (_, at) => row[at] ?? '');
      const limits = [isCut && plural(rows.length, 'row'), width > MAX_COLUMNS && plural(MAX_COLUMNS, 'column')]
        .filter(Boolean)
        .join(' and ');
      return { size, table: { columns: fit(header), rows: rows.map(fit) }, note: limits && `The first ${limits}.` };
    }
  }
  return { size, text, note: size > MAX_TEXT ? `The first ${bytes(MAX_TEXT)}.` : undefined };
}

function Picture({ url, name }: { url: string; name: string }) {
  const [isBroken, setBroken] = useState(false);
  if (isBroken) return <Empty>The browser cannot show this picture.</Empty>;
  return (
    <div class="picture">
      <img src={url} alt={`Preview of ${name}`} onError={() => setBroken(true)} />
    </div>
  );
}

export function Preview({ namespace, name, version, path }: DatasetName & { version?: number; path: string }) {
  const [base, query, fileName] = [
    pathOf('Dataset', namespace, name),
    queryString({ path, version }),
    path.replace(/.*\//s, ''),
  ];
  const mayRead = useRight({ verb: 'get', resource: 'datasets/file', namespace, name });
  const live = useLive(mayRead ? `${base}/file${query}` : null, (signal) => read(base, query, path, signal), ONCE);
  const [error, setError] = useState<unknown>();
  const save = async () => download(fileName, await (await request(`${base}/file${query}`)).blob());
  const size = live.data?.size;
  const aside = (
    <>
      {size !== undefined && bytes(size)}
      {size !== undefined && size <= MAX_DOWNLOAD && (
        <button onClick={() => void save().catch(setError)}>Download</button>
      )}
      <button class="icon" aria-label="Close the preview" onClick={() => setFilter({ file: null })}>
        <Icon name="close" />
      </button>
    </>
  );
  return (
    <Panel title={fileName} aside={aside}>
      <Problem error={error} />
      {mayRead === false ? (
        <Empty>You may list the files of this dataset, but not read them.</Empty>
      ) : (
        <Loaded live={live}>
          {({ text, image, table, note }) => (
            <>
              {text !== undefined && (
                <pre class="text" tabIndex={0}>
                  {text}
                </pre>
              )}
              {image && <Picture url={image} name={fileName} />}
              {table && <Grid label="Rows of the file" {...table} />}
              {note && <p class="padded dim">{note}</p>}
            </>
          )}
        </Loaded>
      )}
      <div class="padded">
        <Command
          text={command(
            'dataset',
            'cp',
            `${name}${version ? `@${version}` : ''}:${path}`,
            '.',
            ...inNamespace(namespace),
          )}
        />
      </div>
    </Panel>
  );
}
