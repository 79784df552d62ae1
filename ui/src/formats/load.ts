// Loads the readers of file formats, which the first screen does not need.
import type * as Formats from './index.ts';

const BUNDLE = './parquet.js';

export const loadFormats = async () => (await import(BUNDLE)) as typeof Formats;
