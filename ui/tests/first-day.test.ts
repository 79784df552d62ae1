// Someone has run `fluvial up` and `fluvial ui`, and does everything else on the page. Each test goes on from the last.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import type { Page, Route } from 'playwright-core';
import { assertAccessible, button, chooseMore, link, openFleet, panel, shows, stateIs, table } from './browser.ts';
import { fluvial, query, startMinio, until, visit } from './fleet.ts';
import './units.ts';

const { fleet, pageTest } = await openFleet('empty');
const source = `${fleet.folder}/photos`;
const NAMES = ['a_b.txt', 'axb.txt', 'sub/ÉCOLE du soir.txt', 'notes.txt'];
const PHOTOS = 'datasets/default/photos';

const IN_MENU = /^(Tag|Verify|Rescan)/;

/** Opens a dialog, fills in its fields, and presses `verb`. */
async function submit(page: Page, action: string, verb: string, fields: Record<string, string> = {}) {
  await (IN_MENU.test(action) ? chooseMore(page, action) : button(page, action).click());
  // The inner one, if one dialog has opened another.
  const dialog = page.locator('dialog', { has: button(page, verb), hasNot: page.locator('dialog') });
  for (const [label, value] of Object.entries(fields)) await dialog.getByLabel(label, { exact: true }).fill(value);
  // The only cluster is filled in once it is known.
  await dialog.locator('form:valid').waitFor();
  await button(dialog, verb).click();
  return dialog;
}

/** The same, and waits until it has succeeded. */
const act = async (...given: Parameters<typeof submit>) => (await submit(...given)).waitFor({ state: 'detached' });
const versionIs = (page: Page, version: number) => shows(page.locator('.facts'), `Version${version}`);

pageTest('a folder gets two verified copies, in spite of typing errors', 'overview', async (page) => {
  mkdirSync(`${source}/sub`, { recursive: true });
  for (const name of NAMES) writeFileSync(`${source}/${name}`, 'one\ntwo\n');
  await link(page, 'Create a dataset').click();
  await act(page, 'New dataset', 'Create', { Name: 'photos', Source: `${source}-typo` });
  await shows(page.getByRole('alert'), 'photos-typo');
  await act(page, 'Correct the source', 'Save', { Source: source });
  await link(page, 'Files').click();
  await link(page, 'notes.txt').waitFor();

  await button(page, 'Sync…').click();
  await shows(page.locator('dialog'), 'There is no Storage yet');
  writeFileSync(`${fleet.folder}/file`, '');
  const dialog = await submit(page, 'New Storage', 'Create', { Name: 'one', Location: `${fleet.folder}/file/one` });
  await shows(dialog.getByRole('alert'), 'was not created');
  await assertAccessible(page);
  await dialog.getByLabel('Location').fill(`${fleet.folder}/one`);
  await button(dialog, 'Create').click();
  await button(page, 'Start the sync').click();
  await stateIs(page, 'Complete');

  await link(page, 'photos').click();
  await button(page, 'Protect…').click();
  await shows(page.getByRole('status'), /only 1 of 2 copies.*“New Storage”/);
  await act(page, 'New Storage', 'Create', { Name: 'two', Location: `${fleet.folder}/two` });
  await shows(table(page, 'Planned copies'), 'two');
  await button(page, 'Protect it').click();
  await shows(table(page, 'Rules').locator('.badge'), 'Protected');
  await shows(page.locator('.facts'), 'Copies2 of 2');
  assert.doesNotMatch(
    await table(page, 'Sources and copies').locator('td:first-child').allInnerTexts().then(String),
    /mirror|home/,
  );
  await act(page, 'Verify', 'Verify');
  await stateIs(page, 'Complete');
  await shows(page.getByRole('status'), /is intact.*is intact/);
  for (const storage of ['one', 'two']) {
    for (const name of NAMES)
      assert.equal(readFileSync(`${fleet.folder}/${storage}/photos/${name}`, 'utf8'), 'one\ntwo\n');
  }
});

pageTest('a filter takes words literally, in any order and case', `${PHOTOS}/files`, async (page) => {
  const found = table(page, 'Files').locator('tbody');
  await page.getByRole('searchbox').fill('A_b');
  await shows(found, /^a_b\.txt8 B$/);
  await page.getByRole('searchbox').fill('soir école');
  await link(found, 'sub/ÉCOLE du soir.txt').click();
  await shows(page.locator('pre'), 'two');
  await visit(page, `${PHOTOS}/files?path=sub&q=*.txt`);
  await shows(found, /^ÉCOLE du soir\.txt8 B$/);
});

pageTest('a rescan makes a version, and actions take the one on the screen', 'protection', async (page) => {
  // From here on only the tests change the copies.
  await act(page, 'Delete', 'Delete it');
  await until(`select 1 from datasets where wanted_copies is null`);
  await visit(page, `${PHOTOS}/files`);
  for (const name of NAMES.slice(0, 3)) rmSync(`${source}/${name}`);
  writeFileSync(`${source}/notes.txt`, 'one\nthree\n');
  await act(page, 'Rescan', 'Rescan');
  await versionIs(page, 2);
  await shows(page.locator('.facts'), 'Copies0 current, 2 behind the source');
  await page.getByLabel('Version').selectOption('1');
  await act(page, 'Tag version 1', 'Tag', { Tag: 'first' });
  await until(`select 1 from versions where version = 1 and tags like '%first%'`);
  await button(page, 'Sync version 1…').click();
  await shows(page.locator('dialog'), 'fluvial sync photos@1');
  await button(page, 'Close').click();

  await link(page, 'Versions').click();
  await button(page, 'Lines').click();
  await shows(page.locator('pre'), /2 - two\s+2 \+ three/);
  await button(page, 'Close').click();
  await act(page, 'Roll back', 'Roll back');
  await versionIs(page, 1);
  await act(page, 'Release', 'Release');
  await versionIs(page, 2);
  await act(page, 'Untag', 'Remove it');
  await button(page, 'Untag').waitFor({ state: 'detached' });
});

pageTest('a plan leads with removals, and a retry clears the failure', '', async (page) => {
  await assert.rejects(fluvial('sync', 'photos', '--to', 'one', '--name', 'nightly', '--wait'), /--max-delete 3/);
  await visit(page, 'overview');
  await link(panel(page, 'Needs attention'), 'nightly').click();
  await button(page, 'Retry…').click();
  await shows(panel(page, 'Plan'), /^To remove3 filesTo replace1 file.*The sync would stop3 of the copy's 4 files/);
  assert.ok(await button(page, 'Start the sync').isDisabled());
  await assertAccessible(page);
  await page.getByLabel('Most files to remove').fill('3');
  await shows(page.locator('dialog'), 'fluvial sync photos --to one --max-delete 3');
  await button(page, 'Start the sync').click();
  await stateIs(page, 'Complete');
  assert.ok(!existsSync(`${fleet.folder}/one/photos/a_b.txt`));
  await visit(page, 'overview');
  await shows(panel(page, 'Needs attention'), 'No problem was found');
});

pageTest('a dataset takes an upload, and is shared and cached', 'datasets', async (page) => {
  mkdirSync(`${fleet.folder}/inbox`);
  await button(page, 'New dataset').click();
  await page.getByLabel('Name', { exact: true }).fill('inbox');
  await page.getByLabel('Source').fill(`${fleet.folder}/inbox`);
  await page.getByRole('checkbox').check();
  await button(page, 'Create').click();
  await link(page, 'Files').click();
  // Two pieces.
  const contents = Buffer.alloc((4 << 20) + 1, 'abc');
  writeFileSync(`${fleet.folder}/big.bin`, contents);
  await button(page, 'Upload').click();
  await page.getByLabel('Files to upload').setInputFiles(`${fleet.folder}/big.bin`);
  await button(page.locator('dialog'), 'Upload').click();
  await page.locator('dialog').waitFor({ state: 'detached' });
  await link(page, 'big.bin').waitFor();
  assert.ok(contents.equals(readFileSync(`${fleet.folder}/inbox/big.bin`)));
  // A file that exists does not hold up the next.
  writeFileSync(`${fleet.folder}/small.txt`, 'small');
  await button(page, 'Upload').click();
  await page.getByLabel('Files to upload').setInputFiles(['big.bin', 'small.txt'].map((it) => `${fleet.folder}/${it}`));
  await button(page.locator('dialog'), 'Upload').click();
  await page.getByText('1 of 2 files uploaded. Already there: big.bin.').waitFor();
  assert.equal(readFileSync(`${fleet.folder}/inbox/small.txt`, 'utf8'), 'small');
  await button(page.locator('dialog'), 'Close').click();

  await fluvial('user', 'create', 'ann', '-f', `${fleet.folder}/ann`);
  await act(page, 'Share', 'Save', { Users: 'ann' });
  const rules = async () =>
    (JSON.parse(await fluvial('get', 'roles', 'fluvial:share:inbox', '-o', 'json')) as { rules: unknown[] }).rules;
  const ofPage = await rules();
  assert.match(await fluvial('dataset', 'share', 'inbox', '--with-group', 'lab'), /with user ann, group lab$/m);
  assert.deepEqual(ofPage, await rules());
  await act(page, 'Share', 'Save', { Users: '' });
  assert.match(await fluvial('dataset', 'share', 'inbox'), /with group lab$/m);

  await visit(page, 'datasets/default/inbox/copies');
  await act(page, 'Cache…', 'Cache it');
  await button(table(page, 'Caches'), 'Delete').click();
  await button(page, 'Delete it').click();
  await until('select 1 where not exists (select 1 from placements)');
});

pageTest(
  'a URI is a target or a source, and is registered only after the plan',
  'datasets/default/inbox',
  async (page) => {
    const { fields, stop } = await startMinio(`${fleet.folder}/minio`);
    await button(page, 'Sync…').click();
    const mistyped = { ...fields, Credentials: `${fields.Credentials}-typo`, To: 's3://archive/inbox' };
    const dialog = await submit(page, 'To a URI…', 'Show the plan', mistyped);
    await shows(dialog.getByRole('alert'), 'credentials');
    await dialog.getByLabel('Credentials').fill(fields.Credentials);
    await button(dialog, 'Show the plan').click();
    await shows(panel(page, 'Plan'), '2 added');
    await assertAccessible(page);
    assert.deepEqual(await query(`select 1 from storages where uri like 's3:%'`), []);
    await button(page.getByRole('dialog', { name: 'Sync with a URI' }), 'Start the sync').click();
    await stateIs(page, 'Complete');

    await visit(page, 'datasets');
    await submit(page, 'Sync a URI…', 'Show the plan', { ...fields, From: 's3://archive/inbox', To: 'one' });
    await button(page, 'Start the sync').click();
    await stateIs(page, 'Complete');
    const [copy] = await query<{ uri: string }>(`select uri from homes where storage = 'one' and dataset <> 'photos'`);
    assert.ok(readFileSync(new URL(`${copy?.uri}/big.bin`)).equals(readFileSync(`${fleet.folder}/inbox/big.bin`)));
    stop();
  },
);

pageTest('a Storage is deleted without its files, and a dataset with its copies', '', async (page) => {
  await page.keyboard.press('Control+k');
  await page.getByRole('combobox').fill('two');
  await page.getByRole('option', { name: 'two Storage' }).click();
  await button(page, 'Delete').click();
  await shows(page.locator('dialog').getByRole('status'), '1 dataset copy stays');
  await button(page, 'Delete it').click();
  await link(table(page, 'Storages'), 'one').click();
  await until(`select 1 where not exists (select 1 from homes where storage = 'two')`);
  await link(page, 'photos').click();
  await shows(page.locator('h1'), 'photos');
  await chooseMore(page, 'Delete');
  await page.getByLabel('Also remove the files of its copies').check();
  await shows(page.locator('dialog'), 'This would lose the last copy of photos@');
  assert.ok(await button(page, 'Delete it').isDisabled());
  await page.getByLabel('Give that up for good').check();
  await button(page, 'Delete it').click();
  await shows(page.locator('h1'), 'Datasets');
  await until(`select 1 where not exists (select 1 from datasets where name = 'photos')`);
  assert.deepEqual(
    ['one/', 'two/', ''].map((place) => existsSync(`${fleet.folder}/${place}photos/notes.txt`)),
    [false, true, true],
  );
});

pageTest('a result has the causes and notes of the command line, as text', '', async (page) => {
  const [from, to, markup] = [`${fleet.folder}/pipes`, `${fleet.folder}/pipes-copy`, '<img src=x>'];
  mkdirSync(from);
  writeFileSync(`${from}/a.txt`, 'first');
  execFileSync('mkfifo', [`${from}/${markup}`, `${from}/pipe`]);
  await fluvial('sync', from, '--to', to);
  writeFileSync(`${to}/b.txt`, 'theirs');
  writeFileSync(`${from}/b.txt`, 'ours');
  const printed = await fluvial('sync', from, '--to', to, '--name', 'pipes');
  await visit(page, 'operations/default/pipes/DataMigrate');
  const lines = (name: string) => page.getByRole('list', { name }).getByRole('listitem');
  await shows(lines('Causes'), `2 left out, such as "${markup}"`);
  assert.ok(printed.includes(`  ${await lines('Causes').innerText()}\n`), printed);
  await shows(lines('Notes'), 'the sync replaced 1 file that Fluvial did not write');
  await shows(page.locator('.facts'), 'Changes1 changed, 1 unchangedWritten4 B');
  await assertAccessible(page);
});

pageTest(
  'a hub that hangs is noticed within ten seconds',
  '',
  async (page) => {
    await page.clock.install();
    const held = new Promise<Route>((hold) => void page.route('**/readyz', hold, { times: 1 }));
    const request = await held;
    const warning = page.getByText('the hub is not answering');
    // The pause between two requests is the other three seconds.
    await page.clock.fastForward(7000);
    await warning.waitFor();
    await request.continue();
    await warning.waitFor({ state: 'detached' });
  },
  {},
);
