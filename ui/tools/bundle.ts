// Bundles the page in memory. The result depends only on the sources and the lock file.
import { readdirSync, readFileSync } from 'node:fs';
import { build } from 'esbuild';

/** The files of the page by name. `hub/src/web.rs` embeds them by these names. */
export async function bundle(): Promise<Map<string, Buffer>> {
  const { outputFiles } = await build({
    entryPoints: { app: 'src/main.tsx', markdown: 'src/formats/markdown.ts' },
    outdir: 'dist',
    external: ['./markdown.js', './inter.woff2'],
    bundle: true,
    format: 'esm',
    target: ['chrome120', 'firefox124', 'safari17.4'],
    minify: true,
    charset: 'utf8',
    lineLimit: 500,
    legalComments: 'none',
    write: false,
  });
  const files = new Map(outputFiles.map((file) => [file.path.replace(/.*\//, ''), Buffer.from(file.contents)]));
  for (const name of ['index.html', 'icon.svg']) files.set(name, readFileSync(`src/${name}`));
  files.set('inter.woff2', readFileSync('node_modules/@fontsource-variable/inter/files/inter-latin-wght-normal.woff2'));
  return files.set('licenses.txt', Buffer.from(licenses()));
}

function licenses(): string {
  const { dependencies } = JSON.parse(readFileSync('package.json', 'utf8')) as { dependencies: Record<string, string> };
  const texts = Object.entries(dependencies).map(([name, version]) => {
    const file = readdirSync(`node_modules/${name}`).find((file) => /^licen[cs]e/i.test(file)) ?? 'LICENSE';
    return `${name} ${version}\n\n${readFileSync(`node_modules/${name}/${file}`, 'utf8').trim()}\n`;
  });
  return texts.join(`\n${'-'.repeat(80)}\n\n`).replaceAll('\r', '');
}
