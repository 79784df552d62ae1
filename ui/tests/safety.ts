// What other people wrote stays text, and only the page itself can use `fluvial ui`.
//
// The page uses no cookies, runs only the hub's own scripts, connects only to the hub and its identity providers, and
// cannot be framed. Names, labels, logs and HTML files are shown as text, and scripts in pictures do not run. In
// Markdown, comments are hidden and pictures become links. A link leads only to a file of the dataset, or to an
// `https:`, `http:` or `mailto:` address. `fluvial ui` listens only on the loopback interface, and refuses other host
// names, other origins and requests without its token. The kubeconfig's private key never reaches the browser.
import assert from 'node:assert/strict';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer, request } from 'node:http';
import type { AddressInfo } from 'node:net';
import { test } from 'node:test';
import { link, panel, shows, table } from './browser.ts';
import { fleet, pageTest, ui } from './context.ts';
import { DEADLINE, fluvial, startUi, visit } from './fleet.ts';

const MARKUP = '<img src=x onerror=alert(1)>';
const PNG = 'iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mNkYPhfDwAChwGA60e6kgAAAABJRU5ErkJggg==';

pageTest('names, descriptions, logs and previews stay text', '', async (page) => {
  const source = `${fleet.folder}/lab-disks/sources/odd`;
  const directory = `50% #1?&'`;
  mkdirSync(`${source}/${directory}`, { recursive: true });
  const files = {
    [`${MARKUP}.html`]: '<script>alert(1)</script>',
    'picture.svg':
      '<svg xmlns="http://www.w3.org/2000/svg" width="9" height="9" onload="alert(1)"><script>alert(1)</script></svg>',
    'picture.png': Buffer.from(PNG, 'base64'),
    'table.csv': `name,note\r\n"a, ""b""",${MARKUP},beyond the header`,
    'prices.csv': 'name;price\nKäse;1,50\nBrot;2,10\n',
    'broken.parquet': 'not a Parquet file',
    [`${directory}/inner.txt`]: 'inside',
  };
  for (const [name, contents] of Object.entries(files)) writeFileSync(`${source}/${name}`, contents);
  await fluvial('dataset', 'create', 'odd', '--mount', source, '--description', MARKUP, '--wait');
  await fluvial('process', 'odd', '--name', 'odd', '--mount-path', '/mnt', '--wait', '--', 'echo', MARKUP);
  const dialogs: string[] = [];
  page.on('dialog', (dialog) => void (dialogs.push(dialog.message()) && dialog.dismiss()));

  await visit(page, 'operations/default/odd/DataProcess');
  await shows(panel(page, 'Log'), MARKUP);
  await link(page, 'odd').click();
  await shows(page.locator('.lead'), MARKUP);
  await link(page, 'Files').click();
  await link(page, `${MARKUP}.html`).click();
  await shows(page.locator('pre'), '<script>alert(1)</script>');
  for (const name of ['picture.svg', 'picture.png']) {
    await link(page, name).click();
    const picture = page.getByRole('img', { name: `Preview of ${name}` });
    await picture.evaluate((image: HTMLImageElement) => image.decode());
    assert.match((await picture.getAttribute('src')) ?? '', /^data:image\//);
  }
  await link(page, 'table.csv').click();
  await shows(table(page, 'Rows of the file'), `a, "b"${MARKUP}beyond the header`);
  await link(page, 'prices.csv').click();
  await shows(table(page, 'Rows of the file'), 'Käse1,50');
  await link(page, 'broken.parquet').click();
  await shows(panel(page, 'broken.parquet'), /18 B.*Download.*cannot be previewed: it has no Parquet footer/);
  await link(page, directory).click();
  await link(page, 'inner.txt').click();
  await shows(page.locator('pre'), 'inside');

  await link(page.getByRole('banner').first(), 'Datasets').click();
  await page.getByRole('searchbox', { name: 'Dataset, column, README or file name' }).fill(`' or 1=1 --`);
  await page.getByText('No dataset matches.').waitFor();
  assert.deepEqual(dialogs, []);
});

/** The status of a request to `fluvial ui`. Unlike fetch, this sends any Host and path. */
const status = (path: string, headers: Record<string, string> = {}, body?: string) =>
  new Promise<number | undefined>((resolve, reject) => {
    const method = body === undefined ? 'GET' : 'POST';
    request(ui.origin, { path, method, headers }, (answer) => resolve(answer.resume().statusCode))
      .on('error', reject)
      .end(body);
  });

test('`fluvial ui` answers only its own page, and a link works once', async () => {
  const code = (await ui.nextLink()).replace(/.*=/, '');
  assert.equal(await status('/ui/session', {}, 'wrong'), 401);
  assert.equal(await status('/ui/session', { origin: 'http://example.org' }, code), 403);
  const { token } = (await (await fetch(`${ui.origin}/ui/session`, { method: 'POST', body: code })).json()) as {
    token: string;
  };
  assert.equal(await status('/ui/session', {}, code), 401);

  const authorization = `Bearer ${token}`;
  assert.equal(await status('/apis', { authorization }), 200);
  assert.equal(await status('/apis', { authorization, host: 'localhost:8080' }), 200);
  assert.equal(await status('/apis', { authorization, host: 'example.org' }), 403);
  assert.equal(await status('/apis', { authorization, origin: 'http://127.0.0.1:1' }), 403);
  for (const path of ['/apis', '/ui/../apis', '/ui/..%2fapis', '/ui/..']) assert.equal(await status(path), 401, path);
  assert.equal(await status('/apis', { authorization: `Bearer ${code}` }), 401);

  const policy = (await fetch(`${ui.origin}/ui/`)).headers.get('content-security-policy') ?? '';
  assert.match(policy, /default-src 'none'; script-src 'self';.*frame-ancestors 'none'.*connect-src 'self'$/);
  const etag = (await fetch(`${ui.origin}/ui/icon.svg`)).headers.get('etag') ?? '';
  assert.equal(await status('/ui/icon.svg', { 'if-none-match': etag }), 304);
});

pageTest('another site in the same browser can neither act nor frame the page', '', async (page) => {
  const site = createServer((_, response) =>
    response.writeHead(200, { 'content-type': 'text/html' }).end(`<iframe src="${ui.origin}/ui/"></iframe>`),
  );
  await new Promise<void>((listening) => site.listen(0, '127.0.0.1', listening));
  try {
    const other = await page.context().newPage();
    await other.goto(`http://127.0.0.1:${(site.address() as AddressInfo).port}/`);
    assert.equal(other.frames()[1]?.url(), 'chrome-error://chromewebdata/');
    await other.evaluate(async (url) => {
      await fetch(url, { method: 'POST', mode: 'no-cors', credentials: 'include', body: '{"cluster": "other"}' });
    }, `${ui.origin}/apis/fluvial.io/v1alpha1/tokens`);
    assert.doesNotMatch(await fluvial('token', 'list', '-o', 'json'), /"other"/);
    assert.deepEqual(await page.context().cookies(), []);
    await other.close();
  } finally {
    site.close().closeAllConnections();
  }
});

test('`fluvial ui` opens its link in the browser', { timeout: DEADLINE }, async () => {
  const [program, opened] = [`${fleet.folder}/browser`, `${fleet.folder}/opened`];
  writeFileSync(opened, '');
  writeFileSync(program, `#!/bin/sh\nprintf %s "$1" >'${opened}'\n`, { mode: 0o755 });
  const own = await startUi([], { BROWSER: program });
  try {
    for (const end = Date.now() + DEADLINE / 2; !readFileSync(opened, 'utf8') && Date.now() < end;) {
      await new Promise((done) => setTimeout(done, 50));
    }
    assert.equal(readFileSync(opened, 'utf8'), await own.nextLink());
  } finally {
    own.stop();
  }
});
