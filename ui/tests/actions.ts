// Each action changes the real fleet, and the controls follow the user's rights.
import assert from 'node:assert/strict';
import { mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { assertAccessible, browserTest, button, chooseMore, link, panel, shows, stateIs, table } from './browser.ts';
import { fleet, pageTest } from './context.ts';
import { fluvial, query, startUi, until, visit } from './fleet.ts';

browserTest('a viewer of one namespace sees its data and can change nothing', async (page) => {
  const [kubeconfig, binding] = [`${fleet.folder}/viewer.kubeconfig`, `${fleet.folder}/binding.json`];
  await fluvial('user', 'create', 'viewer', '-f', kubeconfig);
  const apiGroup = 'rbac.authorization.k8s.io';
  const rights = {
    subjects: [{ apiGroup, kind: 'User', name: 'viewer' }],
    roleRef: { apiGroup, kind: 'ClusterRole', name: 'view' },
  };
  writeFileSync(
    binding,
    JSON.stringify({ apiVersion: `${apiGroup}/v1`, kind: 'RoleBinding', metadata: { name: 'viewer' }, ...rights }),
  );
  await fluvial('apply', '-f', binding);
  const ui = await startUi(['--kubeconfig', kubeconfig]);
  try {
    await page.goto(await ui.nextLink());
    await shows(table(page, 'Largest datasets'), 'web-crawl');
    await shows(page.locator('.figure'), /Copies[\d.]+ .iB/);
    for (const hidden of [link(page, 'Clusters'), link(page, 'Storages'), page.getByText('Clusters ready')])
      await hidden.waitFor({ state: 'detached' });
    for (const address of [
      'overview',
      'protection',
      'datasets',
      'datasets?q=trips',
      'datasets/default/trips',
      'datasets/default/trips/copies',
      'operations',
    ]) {
      await visit(page, address);
      assert.deepEqual(await page.getByRole('alert').allInnerTexts(), [], address);
    }
    const refused: [string, string[]][] = [
      ['datasets', ['New dataset']],
      ['datasets/default/trips', ['Edit']],
      ['storages', ['New Storage']],
      ['clusters', ['Add a cluster']],
      ['operations/default/genomes-to-lab/DataMigrate', ['Resume', 'Cancel']],
      [
        'datasets/default/trips/files?file=README.md',
        ['Delete', 'Edit source', 'Rescan', 'Share', 'Tag', 'Verify', 'Protect…', 'Sync…'],
      ],
    ];
    for (const [address, names] of refused) {
      await visit(page, address);
      if (names.includes('Rescan')) await button(page, 'More').click();
      for (const name of names) await button(page, name).and(page.locator('[title^="You may not"]:disabled')).waitFor();
    }
    await shows(panel(page, 'README.md'), 'but not read them');
    await link(page, 'About').click();
    await panel(page, 'Load it in Python').waitFor();
    assert.equal(await panel(page, 'Tables').or(panel(page, 'README.md')).count(), 0);
    assert.deepEqual(await query(`select verb, resource from audit where user = 'user/viewer'`), []);
  } finally {
    ui.stop();
  }
  await shows(page.getByRole('status'), 'may be out of date');
});

pageTest(
  'a sync is resumed, shows its speed, and is paused and cancelled',
  'operations/default/genomes-to-lab/DataMigrate',
  async (page) => {
    const press = async (verb: string, state: string) => {
      await button(page, verb).click();
      await shows(page.getByRole('dialog'), `fluvial op ${verb.toLowerCase()} genomes-to-lab`);
      await button(page, `${verb} it`).click();
      await stateIs(page, state);
    };
    await press('Resume', 'Executing');
    await visit(page, 'overview');
    await shows(panel(page, 'In motion'), /genomes-to-lab.*of [\d.]+ GiB.*\/s.*Sync of sensors/);
    await assertAccessible(page);
    await link(panel(page, 'In motion'), 'genomes-to-lab').click();
    await stateIs(page, 'Executing');
    await shows(page.getByRole('main'), /\/s.*left/);
    await press('Pause', 'Paused');
    await press('Cancel', 'Cancelled');
  },
);

pageTest('a dataset is created, synced, tagged and verified', '', async (page) => {
  const [source, dialog] = [`${fleet.folder}/lab-disks/sources/notes`, page.getByRole('dialog')];
  mkdirSync(source);
  writeFileSync(`${source}/a.txt`, 'first');
  await link(page, 'Datasets').click();
  await button(page, 'New dataset').click();
  await dialog.getByLabel('Name', { exact: true }).fill('Not a name');
  await dialog.getByLabel('Source').fill(source);
  await button(dialog, 'Create').click();
  await shows(dialog.getByRole('alert'), 'lower-case letters');
  await assertAccessible(page);
  await dialog.getByLabel('Name', { exact: true }).fill('notes');
  await dialog.getByLabel('Description').fill("Ann's notes");
  await shows(dialog, `fluvial dataset create notes --source ${source} --description 'Ann'\\''s notes'`);
  await button(dialog, 'Create').click();
  await link(page, 'Files').click();
  await link(page, 'a.txt').click();
  const [saved] = await Promise.all([page.waitForEvent('download'), button(page, 'Download').click()]);
  assert.equal(readFileSync(await saved.path(), 'utf8'), 'first');

  await button(page, 'Sync…').click();
  await page.getByRole('radio', { name: 'ireland' }).check();
  await dialog.getByLabel('Directory in the Storage').fill('kept');
  await shows(dialog, 'fluvial sync notes --to ireland --path kept');
  await button(dialog, 'Start the sync').click();
  await stateIs(page, 'Complete');
  assert.equal(readFileSync(`${fleet.folder}/ireland/kept/a.txt`, 'utf8'), 'first');

  await link(page, 'notes').click();
  await chooseMore(page, 'Tag');
  await dialog.getByRole('textbox').fill('v1');
  await shows(dialog, 'fluvial dataset tag notes@1 v1');
  await button(dialog, 'Tag').click();
  await until(`select 1 from versions where dataset = 'notes' and tags like '%v1%'`);
  await dialog.waitFor({ state: 'detached' });

  writeFileSync(`${fleet.folder}/ireland/kept/a.txt`, 'wrong');
  await chooseMore(page, 'Verify');
  await dialog.getByLabel('Repair them').check();
  await button(dialog, 'Verify').click();
  await stateIs(page, 'Complete');
  assert.equal(readFileSync(`${fleet.folder}/ireland/kept/a.txt`, 'utf8'), 'first');
});

pageTest(
  'a rule is planned, needs attention while it is not met, and is deleted',
  'datasets/default/notes',
  async (page) => {
    const dialog = page.getByRole('dialog');
    await button(page, 'Protect…').click();
    await dialog.getByLabel('Spread by').fill('cloud');
    await dialog.getByLabel('Storages to choose from').fill('ireland virginia');
    await shows(dialog.getByRole('status'), 'only 1 of 2 copies');
    await shows(dialog, 'fluvial protect notes --copies 2 --spread-by cloud --to ireland --to virginia');
    await assertAccessible(page);
    await button(dialog, 'Protect it').click();
    await stateIs(page, 'At risk');
    await shows(panel(page, 'Needs attention'), /At risk.*rule notes is not met/);
    await visit(page, 'overview');
    await shows(panel(page, 'Needs attention'), /notes.*At risk.*rule notes is not met.*notes.*Rule.*Not met/);

    await visit(page, 'datasets/default/notes');
    await button(page, 'Protect…').click();
    await shows(dialog, '--to ireland --to virginia');
    await dialog.getByLabel('Storages to choose from').fill('ireland, iowa');
    await shows(panel(page, 'Plan'), /Transfer cost.*iowa in gcp/);
    await button(dialog, 'Change the rule').click();
    await shows(table(page, 'Rules'), /keeps 2 copies.*Protected.*1 of 1 dataset/);
    // The link to a sync that the rule has replaced leads to a sync that exists.
    await visit(page, 'operations/default/notes-protect-00000000/DataMigrate');
    await shows(page.getByRole('heading', { level: 1 }), /^notes-protect-(?!0{8})/);
    await visit(page, 'datasets/default/notes/copies');
    await button(table(page, 'Rules'), 'Delete').click();
    await button(dialog, 'Delete it').click();
    await panel(page, 'Rules').waitFor({ state: 'detached' });
    assert.equal(readFileSync(`${fleet.folder}/iowa/notes/a.txt`, 'utf8'), 'first');
  },
);

pageTest(
  'a lost Storage and a sync that waits need attention, and a repaired copy does not',
  'overview',
  async (page) => {
    const attention = panel(page, 'Needs attention');
    await shows(attention, /tiles-checkVerification.*Failedthe copy in ireland is damaged/);
    await link(attention, 'tiles-check').click();
    await button(page, 'Retry…').click();
    await button(page, 'Run it again').click();
    await stateIs(page, 'Complete');
    await visit(page, 'overview');
    await link(attention, 'crawl-to-gcp').waitFor();
    await link(attention, 'tiles-check').waitFor({ state: 'detached' });

    const attic = `${fleet.folder}/attic`;
    await fluvial('storage', 'create', 'attic', '--cluster', 'lab', '--uri', attic);
    await fluvial('sync', 'notes', '--to', 'attic', '--wait');
    renameSync(attic, `${attic}-lost`);
    writeFileSync(attic, 'not a folder');
    await fluvial('storage', 'create', 'shed', '--cluster', 'factory', '--uri', `${fleet.folder}/shed`, '--no-check');
    await fluvial('sync', 'notes', '--to', 'shed', '--name', 'notes-to-shed');
    await shows(attention, /attic.*Storage.*Unreachable.*notes-to-shed.*Stalled.*factory/);
    await visit(page, 'operations?phase=stalled');
    await shows(table(page, 'Operations').getByRole('row'), /notes-to-shed.*Stalled.*factory/);
    await fluvial('op', 'cancel', 'notes-to-shed');
    await visit(page, 'datasets/default/notes/copies');
    await shows(table(page, 'Sources and copies').getByRole('row'), /attic.*Unreachable/);
  },
);

pageTest('credentials go into a Secret of the dataset, and not into the command', '', async (page) => {
  const dialog = page.getByRole('dialog');
  await link(page, 'Datasets').click();
  await button(page, 'New dataset').click();
  await dialog.getByLabel('Name', { exact: true }).fill('bucket');
  await dialog.getByLabel('Source').fill('s3://bucket/data');
  // The page's own server, which refuses the agent.
  await dialog.getByLabel('Options').fill(`endpoint=${new URL(page.url()).origin}\nregion=none`);
  await dialog.getByLabel('Credentials').fill('access_key_id=id\nsecret_access_key=very=secret');
  await shows(dialog, '--secret-option secret_access_key=env:SECRET_ACCESS_KEY');
  await button(dialog, 'Create').click();
  await shows(page.getByRole('heading', { level: 1 }), 'bucket');
  await chooseMore(page, 'Edit source');
  await dialog.getByLabel('Credentials').fill('session_token=added');
  await button(dialog, 'Save').click();
  await dialog.waitFor({ state: 'detached' });
  const secret = await fluvial('get', 'secrets', 'bucket-options', '-o', 'json');
  assert.match(secret, /ownerReferences[^\]]*"bucket"/);
  assert.match(secret, /secret_access_key.*session_token/s);
  assert.doesNotMatch(await fluvial('get', 'datasets', 'bucket', '-o', 'json'), /very=secret/);
  await fluvial('delete', 'datasets', 'bucket');
});
