// Someone looks for data: the search, a dataset's front page, previews, changed columns and lineage.
//
// The README and the tables of About need the right to read the files. Lineage marks tags, failed runs, deleted inputs
// and runs that a client reported. A dashed arrow leads to a later version that still has files of a run. Of such
// versions, the graph has the newest, the tagged ones and those that other runs used. An agent reads tables for
// previews as it does for the catalog, and also compressed text. Thumbnails read each picture in full once it is in
// sight. Texts are compared up to 2 MiB and 2,000 changed lines.
import assert from 'node:assert/strict';
import { mkdirSync, readFileSync, utimesSync, writeFileSync } from 'node:fs';
import { dirname } from 'node:path';
import { before } from 'node:test';
import { gzipSync } from 'node:zlib';
import type { Page } from 'playwright-core';
import { assertAccessible, button, link, openFleet, panel, shows, table } from './browser.ts';
import { fluvial, query, settled, startMinio, until, visit } from './fleet.ts';

const { fleet, ui, pageTest } = await openFleet('empty');
const SHOP = 'datasets/default/shop';

function put(dataset: string, files: Record<string, string | Buffer>) {
  for (const [name, contents] of Object.entries(files)) {
    const path = `${fleet.folder}/${dataset}/${name}`;
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, contents);
  }
}

async function create(name: string, files: Record<string, string | Buffer>, ...flags: string[]) {
  put(name, files);
  await fluvial('dataset', 'create', name, '--source', `${fleet.folder}/${name}`, '--wait', ...flags);
  await until(`select 1 from datasets where name = '${name}' and described_version = version`);
}

const README = `---
license: mit
---
# Orders of the Société

One row for **each order** &mdash; see [the first day](orders/day=2026-01-01/part.csv) and [the terms](https://example.org/terms).

<!-- A hint of the template -->
<script>alert(1)</script>

<img src=x onerror=alert(1)>

[Click](javascript:alert(1)) <b onclick=alert(1)>bold</b> ![Logo](https://example.org/logo.png)

### Splits

| Split | Rows |
|---|--:|
| train | 2 |
`;

const WIDE = Array.from({ length: 2000 }, (_, at) => `gene_${at}`);
const SQUARE = '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 9 9"><path d="M1 1h7v7H1z"/></svg>';
const PNG = 'iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mNkYPhfDwAChwGA60e6kgAAAABJRU5ErkJggg==';

before(async () => {
  await create(
    'shop',
    {
      'README.md': README,
      'orders/day=2026-01-01/part.csv': 'id,email,total\n1,ann@example.org,2\n2,bob@example.org,3\n',
      'orders/day=2026-01-02/part.csv': 'id,email,total\n3,eve@example.org,4\n',
      'values/values.parquet': readFileSync('tests/values.parquet'),
      'broken.parquet': 'not a Parquet file',
    },
    '--label',
    'team=sales',
  );
  await create('shop-copy-final', { 'README.txt': '# Not a *heading*\n', 'big.bin': 'x'.repeat(100_000) });
  await create('samples', {
    'wide.csv': `${WIDE.join()}\n${WIDE.map(() => 1).join()}\n`,
    'long.csv.gz': gzipSync(`n,square\n${Array.from({ length: 300_000 }, (_, at) => `${at},${at * at}\n`).join('')}`),
    'excel.csv': Buffer.from('name;price\r\nK\xe4se;1,50 \x80\r\n', 'latin1'),
    'bars.csv': '# Exported on Monday\nname|age\nZoe|3\n',
    'empty.csv': 'first,second\n',
    'pictures/a.svg': SQUARE,
    'pictures/b.png': Buffer.from(PNG, 'base64'),
    'pictures/damaged.png': 'not a picture',
  });
});

const rowsOf = async (page: Page, name: string) => {
  await settled(page);
  const rows = await table(page, name).locator('tbody tr').allInnerTexts();
  return rows.map((row) => row.trim().replace(/\s+/g, ' '));
};

pageTest('a README is rendered, and its scripts, HTML and unsafe links stay text', '', async (page) => {
  const [origin, outside] = [new URL(page.url()).origin, [] as string[]];
  await page.route(
    (url) => url.origin !== origin,
    (route) => void (outside.push(route.request().url()) && route.abort()),
  );
  await visit(page, SHOP);
  const readme = panel(page, 'README.md').locator('.markdown');
  await readme.getByRole('heading', { name: 'Orders of the Société' }).waitFor();
  await shows(readme.locator('strong'), 'each order');
  await shows(readme.getByRole('row'), 'train2');
  const text = await readme.innerText();
  for (const kept of ['order — see', '<script>alert(1)</script>', '<img src=x onerror=alert(1)>', 'Click <b onclick'])
    assert.ok(text.includes(kept), kept);
  assert.doesNotMatch(text, /license|template|---/);
  assert.equal(await readme.locator('script, img, b').count(), 0);
  assert.deepEqual(await readme.getByRole('link').allInnerTexts(), ['the first day', 'the terms', 'Logo']);
  await assertAccessible(page);
  await link(readme, 'the first day').click();
  await shows(table(page, 'Rows of the file'), 'ann@example.org');
  assert.deepEqual(outside, []);

  await visit(page, 'datasets/default/shop-copy-final');
  await shows(panel(page, 'README.txt').locator('pre'), '# Not a *heading*');
});

pageTest(
  'the front page has the tables, the readers and a line of Python',
  '',
  async (page) => {
    await fluvial('dataset', 'share', 'shop', '--with', 'ann', '--with-group', 'lab');
    await visit(page, SHOP);
    await shows(panel(page, 'Tables').locator('summary'), /orders csv 3 rows 4 columns 2 partitions 2 files/);
    await shows(table(page, 'Columns of orders').getByRole('row'), /day.*partitions from 2026-01-01 to 2026-01-02/);
    await shows(table(page, 'Skipped files').getByRole('row'), /broken\.parquet\w/);
    await shows(panel(page, 'Details'), /Last changed.*Who may read it(?=.*ann)(?=.*group lab)/);
    await button(page, 'Copy the code').click();
    await button(page, 'Copied').waitFor();
    assert.match(await page.evaluate(() => navigator.clipboard.readText()), /fluvial.*shop/s);

    await visit(page, 'datasets/default/samples');
    await shows(panel(page, 'Tables').locator('summary'), /long\.csv\.gz.*about [\d,]+ rows \(an estimate\)/);
    await page.getByRole('searchbox').fill('gene');
    await shows(panel(page, 'Tables'), '1–25 of 2,000');
    await page.getByRole('searchbox').fill('GENE_1999');
    await shows(table(page, 'Columns of wide.csv'), 'gene_1999');
  },
  { permissions: ['clipboard-read', 'clipboard-write'] },
);

pageTest('the owner, the description and the labels are edited', SHOP, async (page) => {
  const dialog = page.getByRole('dialog');
  await button(page, 'Edit').click();
  await dialog.getByLabel('Owner').fill('Sales team');
  await dialog.getByLabel('Description').fill('What was ordered');
  await dialog.getByLabel('Labels').fill('personal');
  await button(dialog, 'Save').click();
  await shows(dialog.getByRole('alert'), 'KEY=VALUE');
  await dialog.getByLabel('Labels').fill('personal=yes');
  await shows(
    dialog,
    `annotate shop --owner 'Sales team' --description 'What was ordered' && fluvial dataset label shop team- personal=yes`,
  );
  // A change that someone else makes meanwhile stays.
  await fluvial('dataset', 'label', 'shop', 'tier=gold');
  await button(dialog, 'Save').click();
  await shows(panel(page, 'Details'), 'OwnerSales teamDescriptionWhat was orderedLabelspersonal=yestier=goldLast');
  assert.deepEqual(await query(`select owner from datasets where name = 'shop'`), [{ owner: 'Sales team' }]);
  await visit(page, 'datasets');
  await shows(table(page, 'Datasets').getByRole('row'), /^shoppersonal=yes.*What was orderedSales team/);
  assert.equal(await table(page, 'Datasets').locator('.badge').count(), 0);
});

pageTest('earlier addresses lead to the same views', `${SHOP}?file=README.md`, async (page) => {
  await panel(page, 'README.md').getByRole('heading', { name: 'Splits' }).waitFor();
  await button(page, 'Source').click();
  await shows(page.locator('pre'), '### Splits');
  await visit(page, 'copies');
  await shows(page.locator('h1'), 'Protection');
});

pageTest("a search has the hub's order, and says where it matched", 'datasets', async (page) => {
  const hits = table(page, 'Datasets').locator('tbody tr');
  await page.getByRole('searchbox').fill('shop');
  await shows(hits.first(), /^shopWhat was ordered\s*name shop/);
  await shows(hits.nth(1), 'shop-copy-final');
  await page.getByRole('searchbox').fill('societe');
  await shows(hits.filter({ hasText: 'README' }).locator('mark'), /^Société$/);
  await assertAccessible(page);
  await page.getByRole('searchbox').fill('excel');
  await link(table(page, 'Files'), 'excel.csv').waitFor();

  await page.keyboard.press('Control+k');
  await page.keyboard.type('email');
  await shows(page.getByRole('option', { selected: true }), /^shopcolumn .*email/);
  await page.getByRole('combobox', { name: 'Search' }).fill('big.bin');
  await page.getByRole('option', { name: 'big.bin File in shop-copy-final' }).click();
  await shows(panel(page, 'big.bin'), 'xxx');
});

pageTest('an incomplete answer says so, and the filter of columns finds nested fields', 'datasets', async (page) => {
  const warning = /the answer may be incomplete.*default\/shop[,)]/;
  await page.getByRole('searchbox').fill('nowhere');
  await shows(panel(page, 'Datasets'), warning);
  await visit(page, `sql?sql=${encodeURIComponent("select path from columns where name = 'nowhere'")}`);
  await page.getByText(warning).waitFor();
  await page.keyboard.press('Control+k');
  await page.getByRole('combobox', { name: 'Search' }).fill('nowhere');
  await page.getByText('Some matches may be missing').waitFor();
  await page.keyboard.press('Escape');

  await create('visits', { 'visits.jsonl': '{"id": 1, "user": {"phone": "1"}}\n' });
  await visit(page, 'datasets/default/visits?column=phone');
  await shows(table(page, 'Columns of visits.jsonl'), 'phone');
});

pageTest('previews read tables as people save them', '', async (page) => {
  const open = async (file: string) => {
    await visit(page, `datasets/default/samples/files?file=${file}`);
    return rowsOf(page, 'Rows of the file');
  };
  assert.equal((await open('long.csv.gz')).at(-1), '99 9801');
  assert.deepEqual(await open('excel.csv'), ['Käse 1,50 €']);
  assert.deepEqual(await open('bars.csv'), ['Zoe 3']);
  assert.deepEqual(await open('empty.csv'), []);
  await shows(table(page, 'Rows of the file').locator('thead'), /first.*second/);
  await button(page, 'Use the whole width').click();
  await table(page, 'Files').waitFor({ state: 'hidden' });

  await visit(page, `${SHOP}/files?path=values&file=values.parquet`);
  await shows(table(page, 'Rows of the file').locator('th'), 'unsigneduint64');
  await shows(table(page, 'Rows of the file'), '18446744073709551615');

  await page.route(/preview=true/, (route) => route.fulfill({ status: 409, json: { message: 'it has changed' } }));
  await visit(page, 'datasets/default/samples/files?file=bars.csv');
  await shows(page.getByRole('alert'), /it has changed/i);
  await button(page, 'Download').waitFor();
});

pageTest('pictures are shown as thumbnails', 'datasets/default/samples/files?path=pictures', async (page) => {
  await button(page, 'Thumbnails').click();
  const grid = page.getByRole('list', { name: 'Pictures' });
  for (const name of ['a.svg', 'b.png']) {
    await link(grid, name)
      .locator('img')
      .evaluate((image: HTMLImageElement) => image.decode());
  }
  await grid.getByTitle('damaged.png').locator('[title]').waitFor();
  await link(grid, 'b.png').click();
  await page.getByRole('img', { name: 'Preview of b.png' }).waitFor();
  await assertAccessible(page);
});

pageTest('a comparison names the changed columns, and offers lines only for text', '', async (page) => {
  await fluvial('dataset', 'tag', 'shop', 'q4', '--allow-loss');
  put('shop', {
    'orders/day=2026-01-01/part.csv': 'id,country,total\n1,fr,2.5\n2,de,3\n',
    'orders/day=2026-01-02/part.csv': 'id,country,total\n3,fr,4.5\n',
  });
  utimesSync(`${fleet.folder}/shop/values/values.parquet`, 1e9, 1e9);
  await fluvial('dataset', 'rescan', 'shop');
  await until(`select 1 from datasets where name = 'shop' and described_version = 2`);
  await visit(page, 'overview');
  await shows(table(page, 'Recently changed').locator('tbody tr').first(), 'shopVersion 2');
  await link(page, 'Version 2').click();
  await table(page, 'Changed columns').waitFor();
  assert.deepEqual(
    (await rowsOf(page, 'Changed columns')).map((row) => row.split(' ', 4).join(' ')),
    ['added country in orders', 'changed total in orders', 'removed email in orders'],
  );
  await button(page, 'Lines').first().waitFor();
  assert.deepEqual(
    (await rowsOf(page, 'Changed files')).map((row) => row.includes('Lines')),
    [true, true, false],
  );
  await shows(table(page, 'Changed files').locator('tbody tr').last(), '(mtime)');
  await assertAccessible(page);

  await link(page, 'About').click();
  await shows(table(page, 'Columns of orders'), 'country');
  await page.getByLabel('Version', { exact: true }).selectOption('1');
  await shows(table(page, 'Columns of orders'), 'email');
});

pageTest(
  'the lineage marks each kind of run and input, and stays connected through later versions',
  '',
  async (page) => {
    const time = new Date().toISOString();
    const of = (dataset: string, version: number, rest = {}) => ({ dataset, uid: dataset, version, ...rest });
    const notebook = {
      ...{ name: 'notebook', uid: '1', time, reported: true, otherInputs: ['postgres://db/public.orders'] },
      inputs: [of('samples', 1, { deleted: true }), of('rates', 4, { namespace: 'finance' })],
      outputs: [of('shop', 1)],
      inheritedBy: [of('shop', 2), of('shop', 3), of('shop', 4)],
    };
    const train = { name: 'train', uid: '2', time, failed: true, inputs: [of('shop', 2)] };
    const warnings = ['the record of job notebook lacks about 3 inputs'];
    await page.route('**/shop/lineage', (route) =>
      route.fulfill({ json: { upstream: [notebook], downstream: [train], warnings } }),
    );
    await visit(page, `${SHOP}/lineage`);
    const nodes = await page
      .locator('.node')
      .evaluateAll((all) => all.map((it) => [it.textContent, it.getAttribute('href')]));
    assert.deepEqual(Object.fromEntries(nodes), {
      'samplesVersion 1deleted': null,
      'finance/ratesVersion 4': '#/datasets/finance/rates/lineage?version=4',
      'public.orderspostgres://db/public.ordersnot a dataset': null,
      'notebookRun, just nowreportedafter samples, finance/rates, public.orders': null,
      'shopVersion 1q4after notebook': `#/${SHOP}/lineage?version=1`,
      'shopVersion 2after shop': `#/${SHOP}/lineage?version=2`,
      'shopVersion 4after shop': `#/${SHOP}/lineage?version=4`,
      'trainJob, just nowfailedafter shop': '#/operations/default/train/DataProcess',
    });
    await page.getByText('lacks about 3 inputs').waitFor();
    await assertAccessible(page);
  },
  {},
);

pageTest('recorded readers are listed', `${SHOP}/usage`, async (page) => {
  await shows(panel(page, 'By reader'), 'recorded only while');
  const metadata = { name: 'watched', annotations: { 'fluvial.io/record-readers': 'true' } };
  const spec = { mounts: [{ name: 'data', path: '/', mountPoint: `file://${fleet.folder}/watched` }] };
  put('watched', { 'a.txt': 'secret' });
  const { apiVersion } = JSON.parse(await fluvial('get', 'datasets', 'shop', '-o', 'json')) as { apiVersion: string };
  writeFileSync(`${fleet.folder}/watched.json`, JSON.stringify({ apiVersion, kind: 'Dataset', metadata, spec }));
  await fluvial('apply', '-f', `${fleet.folder}/watched.json`);
  await until(`select 1 from datasets where name = 'watched' and phase = 'Bound'`);
  await fluvial('dataset', 'cat', 'watched:a.txt');
  await visit(page, 'datasets/default/watched/usage');
  await shows(table(page, 'Reads by reader').getByRole('row'), /admin.*6 B/);
});

pageTest('a bucket of unknown location is not put into the cloud of the cluster that scans it', '', async (page) => {
  const { fields, stop } = await startMinio(`${fleet.folder}/minio`);
  await fluvial('cluster', 'label', 'local', 'fluvial.io/cloud=aws');
  const flags = Object.values(fields).flatMap((text) => text.split('\n').flatMap((pair) => ['--option', pair]));
  await fluvial('storage', 'create', 'archive', '--uri', 's3://archive', '--cluster', 'local', ...flags);
  await fluvial('sync', 'shop-copy-final', '--to', 'archive', '--path', 'shop', '--wait');
  // A source inside a Storage would be where that Storage is.
  await fluvial('delete', 'storage', 'archive');
  await fluvial('dataset', 'create', 'bucket', '--source', 's3://archive/shop', '--wait', ...flags);
  await visit(page, 'overview');
  await shows(panel(page, 'Where the data is').locator('.cloud'), /^Unknown location.*unknown.*1 dataset$/);
  await shows(panel(page, 'Where the data is').locator('.cloud'), /^aws.*5 datasets/);
  await panel(page, 'Where the data is').getByRole('link', { name: 'unknown' }).click();
  await shows(table(page, 'Result'), 's3://archive/shop');
  await visit(page, 'datasets/default/bucket/copies');
  assert.doesNotMatch((await rowsOf(page, 'Sources and copies')).join(), /aws/);
  stop();
});

pageTest('the menu of rare actions works with the keyboard', SHOP, async (page) => {
  await button(page, 'More').press('Enter');
  await assertAccessible(page);
  await page.keyboard.press('Tab');
  await page.keyboard.press('Enter');
  await shows(page.getByRole('dialog'), 'Tag version 2');
  await page.keyboard.press('Escape');
  await button(page, 'More').and(page.locator(':focus[aria-expanded=false]')).waitFor();
  await button(page, 'More').click();
  await page.locator('h1').click();
  await button(page, 'Rescan').waitFor({ state: 'hidden' });
});

pageTest("the console's tables are grouped by subject", 'sql', async (page) => {
  await shows(panel(page, 'Tables').locator('.schema > div'), /^Contentscolumns.*directories.*files.*tables/);
});

pageTest('a run that a program has reported stays in the lineage after a README is added', '', async (page) => {
  await create('model', { weights: 'trained' });
  const session = await fetch(`${ui.origin}/ui/session`, {
    method: 'POST',
    body: (await ui.nextLink()).replace(/.*=/, ''),
  });
  const { token } = (await session.json()) as { token: string };
  const folder = (name: string) => ({ namespace: 'file', name: `${fleet.folder}/${name}` });
  const event = {
    eventType: 'COMPLETE',
    eventTime: new Date().toISOString(),
    run: { runId: crypto.randomUUID() },
    job: { namespace: 'airflow', name: 'train' },
    inputs: [folder('samples'), { namespace: 'postgres://db', name: 'public.orders' }],
    outputs: [folder('model')],
  };
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' };
  const answer = await fetch(`${ui.origin}/api/v1/lineage`, { method: 'POST', headers, body: JSON.stringify(event) });
  assert.ok(answer.ok, await answer.text());
  await until(`select 1 from lineage where output_dataset = 'model'`);
  put('model', { 'README.md': '# A model' });
  await fluvial('dataset', 'tag', 'model', 'prod', '--allow-loss');
  await until(`select 1 from lineage where output_dataset = 'model' and output_version = 2`);
  await visit(page, 'datasets/default/model/lineage?version=2');
  await shows(page.locator('.node'), /train.*reportedafter samples, .*public\.orders/);
  await shows(page.locator('.node.current'), 'modelVersion 2prodafter model');
});
