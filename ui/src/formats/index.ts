// The readers of file formats. They are a bundle of their own, which `loadFormats` loads when it is first needed.
export { decompressStart } from './compressed.ts';
export { parseMarkdown } from './markdown.ts';
export { firstRows } from './parquet.ts';
