// Reads the first rows of a Parquet file by ranges.
import { gunzipSync } from 'fflate';
import { decompress } from 'fzstd';
import { type AsyncBuffer, type Compressors, parquetMetadataAsync, parquetReadObjects, parquetSchema } from 'hyparquet';
import { typeOf } from './parquet-types.ts';
import { hex, takeFormat, timestamp } from './parquet-values.ts';

/** A column is read a whole row group at a time, so columns beyond this size are left out. */
const MAX_BYTES = 64 << 20;
const MAX_COLUMNS = 100;

const compressors: Compressors = {
  GZIP: (input, length) => gunzipSync(input, { out: new Uint8Array(length) }),
  ZSTD: (input) => decompress(input),
};

/** How many bytes of a binary value are shown. */
const MAX_SHOWN_BYTES = 500;

/** Older writers do not mark their strings, so bytes that are text are shown as text. */
function binary(bytes: Uint8Array): string {
  const start = bytes.subarray(0, MAX_SHOWN_BYTES);
  const isCut = start.length < bytes.length;
  const text = new TextDecoder().decode(start, { stream: isCut });
  return (/[^\P{Cc}\s]|\ufffd/u.test(text) ? `\\x${hex(start)}` : text) + (isCut ? `… (${bytes.length} bytes)` : '');
}

function nested(value: unknown): string {
  if (typeof value === 'bigint' || typeof value === 'number') return String(value);
  if (value instanceof Uint8Array) return JSON.stringify(binary(value));
  if (Array.isArray(value)) return `[${value.map(nested).join(', ')}]`;
  if (!value || typeof value !== 'object' || value instanceof Date) return JSON.stringify(value ?? null);
  return `{${Object.entries(value)
    .map((pair) => pair.map(nested).join(': '))
    .join(', ')}}`;
}

function cell(value: unknown): string | null {
  if (value == null || typeof value === 'string') return value ?? null;
  return value instanceof Uint8Array ? binary(value) : nested(value);
}

export async function firstRows(file: AsyncBuffer, limit: number) {
  const metadata = await parquetMetadataAsync(file);
  const { children } = parquetSchema(metadata);
  // First, because `takeFormat` changes the schema.
  const types = new Map(children.map((node) => [node.element.name, typeOf(node)]));
  const formats = new Map(children.map((node) => [node.element.name, takeFormat(node)]));
  const all = [...formats.keys()];
  const [group] = metadata.row_groups;
  let room = MAX_BYTES;
  const columns = all.slice(0, MAX_COLUMNS).filter((name) => {
    const chunks = group?.columns.filter((chunk) => chunk.meta_data?.path_in_schema[0] === name) ?? [];
    const size = chunks.reduce((sum, chunk) => sum + Number(chunk.meta_data?.total_uncompressed_size), 0);
    if (size <= room) return (room -= size) >= 0;
    return false;
  });
  const rowEnd = columns.length > 0 ? Math.min(limit, Number(group?.num_rows ?? 0)) : 0;
  // INT96 timestamps have no type annotation to remove from the schema, so they need a custom parser.
  const parsers = { timestampFromNanoseconds: (ticks: bigint) => timestamp(ticks, 9) };
  const rows =
    rowEnd > 0 ? await parquetReadObjects({ file, metadata, columns, rowEnd, compressors, parsers, utf8: false }) : [];
  return {
    columns,
    types: columns.map((name) => types.get(name) ?? ''),
    rows: rows.map((row) => columns.map((name) => cell(formats.get(name)?.(row[name])))),
    totalRows: Number(metadata.num_rows),
    leftOut: all.filter((name) => !columns.includes(name)),
  };
}
