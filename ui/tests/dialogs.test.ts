// The checks, limits and remedies of the dialogs, and the page's small comforts. Each test goes on from the last.
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { mkdirSync, writeFileSync } from 'node:fs';
import { test } from 'node:test';
import type { Page } from 'playwright-core';
import { withControls } from '../src/remedies.ts';
import { assertAccessible, button, chooseMore, link, openFleet, panel, shows, stateIs, table } from './browser.ts';
import { fluvial, query, until, visit } from './fleet.ts';

const { fleet, pageTest } = await openFleet('empty');
const PHOTOS = 'datasets/default/photos';
const dialogOf = (page: Page) => page.getByRole('dialog');
const field = (page: Page, label: string) => dialogOf(page).getByLabel(label, { exact: true });
const problemAt = (page: Page, label: string) =>
  page.locator('.field', { has: page.getByLabel(label, { exact: true }) }).getByRole('alert');

async function createDataset(name: string, files: Record<string, string | Buffer>, ...flags: string[]) {
  for (const [path, content] of Object.entries(files)) {
    mkdirSync(`${fleet.folder}/${name}/${path}`.replace(/[^/]*$/, ''), { recursive: true });
    writeFileSync(`${fleet.folder}/${name}/${path}`, content);
  }
  await fluvial('dataset', 'create', name, '--source', `${fleet.folder}/${name}`, '--wait', ...flags);
}

const many = Object.fromEntries(Array.from({ length: 120 }, (_, at) => [`many/${1000 + at}.txt`, 'x']));
await createDataset('photos', { ...many, 'README.md': '[The folder](many)' }, '--description', 'Long. '.repeat(150));
await fluvial('storage', 'create', 'disk', '--uri', `${fleet.folder}/disk`, '--cluster', 'local');

test('remedies name controls, and leave commands and the names of files alone', () => {
  for (const [advice, shown] of [
    ['to remove them, use --max-delete 12', 'to remove them, set “Most files to remove” to 12'],
    ['otherwise use another --path', 'otherwise use another “Directory in the Storage”'],
    ['it cannot be kept; --keep 0 replaces it', 'it cannot be kept; “Keep no old files” replaces it'],
    ['"a --force b" is missing', '"a --force b" is missing'],
    ['run `fluvial cutover d --path x`', 'run `fluvial cutover d --path x`'],
    ['create the bucket, or add --create-bucket', 'create the bucket'],
    ['use --constructor', 'use --constructor'],
  ])
    assert.equal(withControls(advice), shown);
});

pageTest('a share warns of an unknown user and of a list, and the audit log says with whom', PHOTOS, async (page) => {
  await button(page, 'Share').click();
  for (const [typed, warning] of [
    ['bob, ann', 'name of one user'],
    ['bbo', 'there is no user "bbo"'],
  ] as const) {
    await field(page, 'Users').fill(typed);
    await button(page, 'Save').click();
    await shows(dialogOf(page).getByRole('status'), warning);
  }
  assert.match(await fluvial('dataset', 'share', 'photos'), /shared with nobody/);
  await button(page, 'Save anyway').click();
  await dialogOf(page).waitFor({ state: 'detached' });
  await fluvial('dataset', 'unshare', 'photos', '--with', 'bbo');
  await visit(page, 'audit?q=bbo');
  await shows(table(page, 'Audit log'), /revoked dataset photos from user bbo.*shared dataset photos with user bbo/);
  assert.match(await fluvial('audit', '--user', 'bbo'), /shared dataset photos with user bbo/);
});

pageTest('a token for a running cluster is created only after a warning', 'clusters', async (page) => {
  await button(page, 'Add a cluster').click();
  await field(page, 'Name').fill('Not a name');
  await button(page, 'Create a token').click();
  await shows(problemAt(page, 'Name'), /^Must /);
  await field(page, 'Name').fill('local');
  await button(page, 'Create a token').click();
  await shows(dialogOf(page).getByRole('status'), 'this token rejoins it');
  await button(page, 'Create a token anyway').click();
  await shows(dialogOf(page), 'fluvial member join');
});

pageTest('bad input gets a message at its field', 'datasets', async (page) => {
  await button(page, 'New dataset').click();
  const good = { Name: 'other', Namespace: 'default', Source: fleet.folder, Options: '' };
  for (const [label, typed, message] of [
    ['Name', 'Not a name', /^Must have/],
    ['Name', 'photos', 'is taken'],
    ['Namespace', 'nowhere', 'There is no namespace'],
    ['Source', 'photos', 'neither an absolute path'],
    ['Options', 'region', 'KEY=VALUE'],
    ['Options', 'secret_access_key=x', 'secret_access_key holds a secret'],
  ] as const) {
    for (const [name, value] of Object.entries({ ...good, [label]: typed })) await field(page, name).fill(value);
    await button(page, 'Create').click();
    await shows(problemAt(page, label), message);
    assert.equal(await dialogOf(page).getByRole('alert').count(), 1);
  }
  await assertAccessible(page);
});

pageTest('the plan of a free route has the size of what was copied', '', async (page) => {
  await fluvial('sync', 'photos', '--to', 'disk', '--path', 'taken', '--wait');
  writeFileSync(`${fleet.folder}/photos/new.txt`, 'seven b');
  await fluvial('sync', 'photos', '--to', 'disk', '--path', 'taken', '--wait');
  const [last] = await query<{ name: string }>('select name from operations order by finished_at desc limit 1');
  await visit(page, `operations/default/${last?.name ?? ''}/DataMigrate`);
  await shows(table(page, 'Traffic').getByRole('cell'), /^7 B$/);
});

pageTest('a failed sync has no full bar, and its remedy is a control', '', async (page) => {
  await createDataset('mixed', { large: randomBytes(1 << 20), small: '' });
  mkdirSync(`${fleet.folder}/disk/mixed/small/inner`, { recursive: true });
  await assert.rejects(fluvial('sync', 'mixed', '--to', 'disk', '--path', 'mixed', '--no-delete', '--wait'));
  const [failed] = await query<{ name: string }>(`select name from operations where dataset = 'mixed'`);
  await visit(page, `operations/default/${failed?.name ?? ''}/DataMigrate`);
  await shows(page.locator('.progress'), '1 of 2 files');
  assert.match((await page.locator('.progress .meter span').getAttribute('style')) ?? '', /50%/);
  await shows(page.getByRole('alert'), '“Exclude” in the dataset’s “Edit source”');
  await link(page, 'mixed').click();
  await chooseMore(page, 'Edit source');
  await field(page, 'Exclude').fill('/small');
  await button(page, 'Save').click();
  await until(`select 1 from datasets where name = 'mixed' and files = 1`);
});

pageTest('a refused sync offers the control that its remedy names', 'datasets/default/mixed', async (page) => {
  await button(page, 'Sync…').click();
  await field(page, 'Directory in the Storage').fill('../up');
  await dialogOf(page).getByRole('radio').check();
  await shows(problemAt(page, 'Directory in the Storage'), 'not allowed');
  await field(page, 'Directory in the Storage').fill('taken');
  await shows(dialogOf(page).getByRole('alert'), '“Directory in the Storage”');
  assert.doesNotMatch(await dialogOf(page).getByRole('alert').innerText(), / --[a-z]/);
});

pageTest('a tag is moved with a control', PHOTOS, async (page) => {
  await fluvial('dataset', 'tag', 'photos@1', 'best', '--allow-loss');
  await chooseMore(page, 'Tag');
  await field(page, 'Tag').fill('best');
  await button(dialogOf(page), 'Tag').click();
  await shows(dialogOf(page).getByRole('alert'), 'move it with “Move the tag from another version”');
  await field(page, 'Move the tag from another version').check();
  await shows(dialogOf(page), 'best --force');
});

pageTest('a bandwidth limit is shown, kept by a retry, and lifted', '', async (page) => {
  await createDataset('big', Object.fromEntries(Array.from({ length: 64 }, (_, at) => [at, randomBytes(1 << 20)])));
  await visit(page, 'datasets/default/big');
  await button(page, 'Sync…').click();
  await dialogOf(page).getByRole('radio').check();
  await field(page, 'Most MiB a second').fill('0.1');
  await shows(dialogOf(page), '--bwlimit 0.1M');
  await field(page, 'Most MiB a second').fill('0.125');
  await shows(dialogOf(page), '--bwlimit 0.125M');
  await button(page, 'Start the sync').click();
  await shows(page.locator('.progress'), 'limited to 128 KiB/s');
  await until(`select 1 from operations where dataset = 'big' and phase = 'Executing' and bytes_done > 0`);
  await button(page, 'Cancel').click();
  await button(page, 'Cancel it').click();
  await stateIs(page, 'Cancelled');
  // The button that opened the dialog is gone.
  await page.locator('main:focus').waitFor();
  await until(`select 1 from homes where dataset = 'big' and bytes > 0`);

  await button(page, 'Retry…').click();
  assert.equal(await field(page, 'Most MiB a second').inputValue(), '0.125');
  await button(page, 'Start the sync').click();
  await stateIs(page, 'Executing');
  await visit(page, 'operations?phase=active');
  await shows(table(page, 'Operations'), 'limited to 128 KiB/s');
  await table(page, 'Operations').getByRole('link', { name: /^big-/ }).click();
  await button(page, 'Bandwidth…').click();
  await field(page, 'Most MiB a second').fill('0');
  await dialogOf(page).locator('input:invalid').waitFor();
  await field(page, 'Most MiB a second').fill('');
  await button(page, 'Save').click();
  await stateIs(page, 'Complete');
});

pageTest('a link opens a folder, whose page survives a reload', PHOTOS, async (page) => {
  await link(page, 'The folder').click();
  await link(page, '1000.txt').waitFor();
  await button(page, 'Next').click();
  await link(page, '1100.txt').waitFor();
  await page.reload();
  await link(page, '1100.txt').waitFor();
  await link(page.getByRole('navigation', { name: 'Directory' }), 'photos').click();
  await link(page, 'README.md').waitFor();
});

pageTest('the chart leaves out identifiers and constants', '', async (page) => {
  const run = (columns: string) =>
    visit(page, `sql?sql=${encodeURIComponent(`select name, ${columns} from datasets`)}`);
  await run('files as version, 5 as five, files');
  assert.equal(await page.getByLabel('Value', { exact: true }).inputValue(), 'files');
  await run('files as version, 5 as five');
  await panel(page, 'Result').waitFor();
  assert.equal(await panel(page, 'Chart').count(), 0);
});

pageTest(
  'a long description and a long cluster name fit a phone',
  PHOTOS,
  async (page) => {
    const lead = async () => (await page.locator('.lead').boundingBox())?.height ?? 0;
    assert.ok((await lead()) < 100);
    await button(page, 'Whole description').click();
    await page.locator('.lead [aria-expanded=true]').waitFor();
    assert.ok((await lead()) > 200);

    const name = 'c'.repeat(61);
    const cluster = { apiVersion: 'fluvial.io/v1alpha1', kind: 'Cluster', metadata: { name }, spec: {} };
    writeFileSync(`${fleet.folder}/cluster.json`, JSON.stringify(cluster));
    await fluvial('apply', '-f', `${fleet.folder}/cluster.json`);
    for (const address of ['overview', `clusters/${name}`, 'clusters']) {
      await visit(page, address);
      await assertAccessible(page);
    }
    const badge = await table(page, 'Clusters').locator('.badge').first().boundingBox();
    assert.ok(badge && badge.x + badge.width <= 400);
  },
  { viewport: { width: 400, height: 800 } },
);
