// The page says what a deletion loses, and can undo a copy or a cache. Each test goes on from the last.
import assert from 'node:assert/strict';
import { existsSync, mkdirSync, rmSync, writeFileSync } from 'node:fs';
import type { Page } from 'playwright-core';
import { assertAccessible, button, chooseMore, openFleet, shows, table } from './browser.ts';
import { fluvial, query, until, visit } from './fleet.ts';

const { fleet, pageTest } = await openFleet('empty');
const source = `${fleet.folder}/notes`;
const COPIES = 'datasets/default/notes/copies';

mkdirSync(source);
for (const name of ['a', 'b', 'c']) writeFileSync(`${source}/${name}`, 'first');
await fluvial('dataset', 'create', 'notes', '--source', source);
await fluvial('dataset', 'create', 'other', '--source', source);
for (const name of ['one', 'two']) {
  await fluvial('storage', 'create', name, '--cluster', 'local', '--uri', `${fleet.folder}/${name}`);
  await fluvial('sync', 'notes', '--to', name, '--wait');
}
await fluvial('dataset', 'tag', 'notes', 'paper');

const rowOf = (page: Page, name: string, text: string) => table(page, name).getByRole('row').filter({ hasText: text });
async function confirm(page: Page, verb: string) {
  await button(page, verb).click();
  await page.getByRole('dialog').waitFor({ state: 'detached' });
}
function place(name: string, datasets: object, clusters: string[]) {
  const [file, spec] = [`${fleet.folder}/placement.json`, { datasets, clusters: { names: clusters } }];
  writeFileSync(
    file,
    JSON.stringify({ apiVersion: 'fluvial.io/v1alpha1', kind: 'Placement', metadata: { name }, spec }),
  );
  return fluvial('apply', '-f', file);
}

pageTest('a cache that waits has a row, and its Delete ends no other cache', COPIES, async (page) => {
  await place('hot', { names: ['notes'] }, ['local', 'absent']);
  await shows(rowOf(page, 'Waiting caches', 'absent'), 'Waiting');
  await assertAccessible(page);
  await button(rowOf(page, 'Waiting caches', 'absent'), 'Delete').click();
  await confirm(page, 'Delete it');
  await until(`select 1 from placements where name = 'hot' and cluster_names = '["local"]'`);
  await table(page, 'Waiting caches').waitFor({ state: 'detached' });
  await button(rowOf(page, 'Caches', 'by hot'), 'Delete').click();
  await confirm(page, 'Delete it');
  await until('select 1 where not exists (select 1 from placements)');
});

pageTest('a cache by label is shown only for the datasets that have the label', COPIES, async (page) => {
  const selector = (operator: string) => ({ selector: { matchExpressions: [{ key: 'tier', operator }] } });
  await place('labelled', selector('Exists'), ['absent']);
  await place('plain', selector('DoesNotExist'), ['absent']);
  await button(rowOf(page, 'Waiting caches', 'by plain'), 'Delete').click();
  assert.equal(await rowOf(page, 'Waiting caches', 'by labelled').count(), 0);
  await shows(page.getByRole('dialog'), 'every dataset that it chooses');
  await confirm(page, 'Delete it');
  await fluvial('delete', 'placement', 'labelled');
});

pageTest('one copy is removed, after the one that stays has been verified', COPIES, async (page) => {
  rmSync(source, { recursive: true });
  await button(rowOf(page, 'Sources and copies', '/two/notes'), 'Remove').click();
  await shows(page.getByRole('dialog'), /files at file:.*\/two\/notes are removed/);
  await confirm(page, 'Remove it');
  assert.deepEqual(
    ['one', 'two'].map((storage) => existsSync(`${fleet.folder}/${storage}/notes/a`)),
    [true, false],
  );
});

pageTest('a Storage with a last copy names it, and needs a separate consent', 'storages/one', async (page) => {
  await button(page, 'Delete').click();
  await shows(page.getByRole('dialog'), 'last copy of default/notes@paper (3 files, 15 B, in one)');
  await shows(page.getByRole('dialog'), 'no longer have a copy in it: default/notes');
  assert.ok(await button(page, 'Delete it').isDisabled());
  await button(page, 'Close').click();
});

pageTest('a dataset names what goes with it before the click', '', async (page) => {
  await place('own', { names: ['notes'] }, ['absent']);
  await place('both', { names: ['notes', 'other'] }, ['absent']);
  await visit(page, COPIES);
  await chooseMore(page, 'Delete');
  const dialog = page.getByRole('dialog');
  await shows(dialog, /placement own.*without the dataset: placement both.*tags are deleted: paper.*stays at/);
  await page.getByLabel('Also remove the files of its copies').check();
  await shows(dialog, /one\/notes are removed.*last copy of notes@paper \(3 files, 15 B, in one\)/);
  assert.ok(await button(page, 'Delete it').isDisabled());
  await page.getByLabel('Give that up for good').check();
  await confirm(page, 'Delete it');
  assert.equal(existsSync(`${fleet.folder}/one/notes/a`), false);
  assert.deepEqual(await query('select name, dataset_names from placements'), [
    { name: 'both', dataset_names: '["other"]' },
  ]);
});

pageTest('a Storage shows outdated and kept copies, and a dataset all its sources', '', async (page) => {
  const [left, right] = [`${fleet.folder}/left`, `${fleet.folder}/right`];
  for (const folder of [left, right]) {
    mkdirSync(folder);
    writeFileSync(`${folder}/a`, 'first');
  }
  await fluvial('storage', 'create', 'three', '--cluster', 'local', '--uri', `${fleet.folder}/three`);
  await fluvial('dataset', 'create', 'solo', '--source', left, '--wait');
  await fluvial('sync', 'solo', '--to', 'three', '--wait');
  await visit(page, 'storages/three');
  await shows(rowOf(page, 'Copies', 'solo'), 'Ready');
  writeFileSync(`${left}/b`, 'second');
  await fluvial('dataset', 'rescan', 'solo');
  await shows(rowOf(page, 'Copies', 'solo'), 'Not current');
  await fluvial('delete', 'dataset', 'solo', '--keep-copies');
  await shows(table(page, 'Copies of deleted datasets'), '/three/solo');
  await fluvial('dataset', 'create', 'solo', '--source', left, '--source', right, '--wait');
  await visit(page, 'datasets/default/solo/copies');
  await shows(table(page, 'Sources and copies'), /\/left.*\/right/);
  assert.equal(await rowOf(page, 'Sources and copies', '/three/solo').count(), 0);
});
