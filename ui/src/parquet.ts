// Reads the first rows of a Parquet file by ranges. A bundle of its own, loaded at the first such preview.
import { gunzipSync } from 'fflate';
import { decompress } from 'fzstd';
import { type AsyncBuffer, type Compressors, parquetMetadataAsync, parquetReadObjects, parquetSchema } from 'hyparquet';

/** A column is read a whole row group at a time, so columns beyond this size are left out. */
const MAX_BYTES = 64 << 20;
const MAX_COLUMNS = 100;

const compressors: Compressors = {
  GZIP: (input, length) => gunzipSync(input, { out: new Uint8Array(length) }),
  ZSTD: (input) => decompress(input),
};

function cell(value: unknown): string | number | null {
  if (value == null || typeof value === 'number' || typeof value === 'string') return value ?? null;
  if (typeof value === 'bigint') return Number.isSafeInteger(Number(value)) ? Number(value) : String(value);
  if (value instanceof Date) return value.toJSON();
  if (value instanceof Uint8Array) return `${value.length} bytes`;
  return JSON.stringify(value, (_, inner: unknown) => (typeof inner === 'bigint' ? String(inner) : inner));
}

export async function firstRows(file: AsyncBuffer, limit: number) {
  const metadata = await parquetMetadataAsync(file);
  const all = parquetSchema(metadata).children.map(({ element }) => element.name);
  const [group] = metadata.row_groups;
  let room = MAX_BYTES;
  const columns = all.slice(0, MAX_COLUMNS).filter((name) => {
    const chunks = group?.columns.filter((chunk) => chunk.meta_data?.path_in_schema[0] === name) ?? [];
    const size = chunks.reduce((sum, chunk) => sum + Number(chunk.meta_data?.total_uncompressed_size), 0);
    if (size <= room) return (room -= size) >= 0;
    return false;
  });
  const rowEnd = columns.length > 0 ? Math.min(limit, Number(group?.num_rows ?? 0)) : 0;
  const rows =
    rowEnd > 0 ? await parquetReadObjects({ file, metadata, columns, rowEnd, compressors, utf8: false }) : [];
  return {
    columns,
    rows: rows.map((row) => columns.map((name) => cell(row[name]))),
    totalRows: Number(metadata.num_rows),
    leftOut: all.filter((name) => !columns.includes(name)),
  };
}
