// Writes dist/ or, with --check, fails if it is not what the sources give.
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { gzipSync } from 'node:zlib';
import { bundle } from './bundle.ts';

/** In compressed bytes, as the hub sends them. */
const FIRST_SCREEN_LIMIT = 150 * 1024;
const LOADED_LATER = ['markdown.js', 'licenses.txt'];

let firstScreen = 0;
for (const [name, contents] of await bundle()) {
  const path = `dist/${name}`;
  if (!LOADED_LATER.includes(name)) firstScreen += gzipSync(contents).length;
  if (existsSync(path) && readFileSync(path).equals(contents)) continue;
  if (process.argv.includes('--check')) throw new Error(`ui/${path} is out of date: run ui/run build`);
  writeFileSync(path, contents);
}
console.log(`the first screen loads ${Math.ceil(firstScreen / 1024)} KiB`);
if (firstScreen > FIRST_SCREEN_LIMIT) throw new Error(`that is more than ${FIRST_SCREEN_LIMIT / 1024} KiB`);
