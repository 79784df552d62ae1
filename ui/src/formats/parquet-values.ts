// Parquet's values as exact text. The reader would round decimals to doubles and times to milliseconds, so it is made to
// return what is stored, which is formatted here.
import type { SchemaElement, SchemaTree } from 'hyparquet';
import { isListLike, isMapLike } from 'hyparquet/src/schema.js';

type Stored = number | bigint | Uint8Array;
type Format = (value: unknown) => unknown;

export const hex = (bytes: Uint8Array) => Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('');
const integer = (value: Stored) =>
  value instanceof Uint8Array ? BigInt.asIntN(8 * value.length, BigInt(`0x0${hex(value)}`)) : BigInt(value);

function decimal(value: bigint, scale: number): string {
  if (value < 0) return `-${decimal(-value, scale)}`;
  const digits = String(value).padStart(scale + 1, '0');
  return scale > 0 ? `${digits.slice(0, -scale)}.${digits.slice(-scale)}` : digits;
}

/** `ticks` since 1970 have this many `digits` after the second. Beyond the calendar they stay a number. */
export function timestamp(ticks: bigint, digits: number, zone = ''): string {
  const perSecond = 10n ** BigInt(digits);
  const rest = ((ticks % perSecond) + perSecond) % perSecond;
  const time = new Date(Number((ticks - rest) / perSecond) * 1000);
  if (Number.isNaN(time.getTime())) return String(ticks);
  const fraction = decimal(rest, digits)
    .slice(1)
    .replace(/\.?0*$/, '');
  return time.toISOString().slice(0, -5).replace('T', ' ') + fraction + zone;
}

/** The shortest number that is the same 32-bit float. */
function float(value: number): number {
  const candidates = [6, 7, 8, 9].map((digits) => Number(value.toPrecision(digits)));
  return candidates.find((it) => Math.fround(it) === value) ?? value;
}

function interval({ buffer, byteOffset }: Uint8Array): string {
  const part = (at: number) => new DataView(buffer, byteOffset).getUint32(4 * at, true);
  return `${part(0)} months ${part(1)} days ${part(2) / 1000} s`;
}

function leafFormat({ type, converted_type: old, logical_type: logical, scale = 0 }: SchemaElement) {
  const [name, unit] =
    logical && 'unit' in logical ? [logical.type, logical.unit] : (old ?? logical?.type ?? type ?? '').split('_');
  const digits = unit === 'MILLIS' ? 3 : unit === 'MICROS' ? 6 : 9;
  const zone = logical?.type === 'TIMESTAMP' && !logical.isAdjustedToUTC ? '' : 'Z';
  const formats: Partial<Record<string, (value: Stored) => unknown>> = {
    DECIMAL: (value) => decimal(integer(value), logical?.type === 'DECIMAL' ? logical.scale : scale),
    DATE: (value) => timestamp(integer(value) * 86_400n, 0).replace(/ .*/, ''),
    TIME: (value) => timestamp(integer(value), digits).replace('1970-01-02 00', '24').replace(/.* /, ''),
    TIMESTAMP: (value) => timestamp(integer(value), digits, zone),
    INTERVAL: (value) => interval(value as Uint8Array),
    FLOAT: (value) => float(Number(value)),
    JSON: (value) => new TextDecoder().decode(value as Uint8Array),
    BSON: (value) => value,
  };
  return formats[name ?? ''] as Format | undefined;
}

const same: Format = (value) => value;
const entries = (value: unknown) => Object.entries(value as Record<string, unknown>);

function elementFormat(node: SchemaTree, isInList: boolean): Format {
  const { element, children } = node;
  const [first] = children;
  if (!first) {
    const format = leafFormat(element);
    if (format) element.converted_type = element.logical_type = undefined;
    return format ?? same;
  }
  if (element.logical_type?.type === 'VARIANT') return same;
  if (isInList && children.length === 1) return takeFormat(first);
  if (isListLike(node)) return takeFormat(first, true);
  if (isMapLike(node)) {
    // Keys arrive as text, from which only an integer can be recovered.
    const [ofKey = same, ofValue = same] = first.children.map((child, at) =>
      at > 0 || child.element.type?.startsWith('INT') ? takeFormat(child) : same,
    );
    return (map) => Object.fromEntries(entries(map).map(([key, value]) => [String(ofKey(key)), ofValue(value)]));
  }
  const fields = new Map(children.map((child) => [child.element.name, takeFormat(child)]));
  return (struct) => Object.fromEntries(entries(struct).map(([name, value]) => [name, fields.get(name)?.(value)]));
}

/** The function that formats a column's values. It takes the types that it handles out of the schema. */
export function takeFormat(node: SchemaTree, isInList = false): Format {
  const format = elementFormat(node, isInList);
  const isRepeated = node.element.repetition_type === 'REPEATED';
  return (value) => (value == null ? null : isRepeated ? Array.from(value as unknown[], format) : format(value));
}
