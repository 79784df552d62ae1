// The types of Parquet's columns, in short words.
import type { SchemaTree } from 'hyparquet';
import { isListLike, isMapLike } from 'hyparquet/src/schema.js';

const WORDS: Partial<Record<string, string>> = {
  UTF8: 'string',
  BOOLEAN: 'bool',
  BYTE_ARRAY: 'binary',
  FIXED_LEN_BYTE_ARRAY: 'binary',
  INT96: 'timestamp',
};

function elementType(node: SchemaTree, isInList: boolean): string {
  const { type, converted_type: old, logical_type: logical, precision = 0, scale = 0 } = node.element;
  const [first, second] = node.children;
  if (first && logical?.type !== 'VARIANT') {
    if (isInList && !second) return typeOf(first);
    if (isListLike(node)) return typeOf(first, true);
    return isMapLike(node) ? 'map' : 'struct';
  }
  if (logical?.type === 'INTEGER') return `${logical.isSigned ? '' : 'u'}int${logical.bitWidth}`;
  if (logical?.type === 'DECIMAL') return `decimal(${logical.precision}, ${logical.scale})`;
  if (old === 'DECIMAL') return `decimal(${precision}, ${scale})`;
  const name = logical?.type ?? old ?? type ?? '';
  return WORDS[name] ?? name.replace(/_(MILLIS|MICROS)?/, '').toLowerCase();
}

export function typeOf(node: SchemaTree, isInList = false): string {
  const type = elementType(node, isInList);
  return node.element.repetition_type === 'REPEATED' ? `list<${type}>` : type;
}
