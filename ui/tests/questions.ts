// The questions of a new user, each answered by a few clicks from the first screen.
import assert from 'node:assert/strict';
import { assertAccessible, button, link, panel, shows, stateIs, table } from './browser.ts';
import { pageTest } from './context.ts';
import { fluvial, query, settled, until } from './fleet.ts';

pageTest('which dataset takes the most room', 'overview', async (page) => {
  await shows(table(page, 'Largest datasets').locator('tbody tr').first(), /web-crawl.*24\.0 GiB/);
  await shows(panel(page, 'Where the data is').getByRole('link'), /us-east-1.*24\.0 GiB/);
  await link(page, 'Datasets').click();
  const first = table(page, 'Datasets').locator('tbody tr').first();
  await shows(first, 'web-crawl');
  await button(page, 'Name').click();
  await shows(first, 'catalog');
  await page.getByRole('searchbox').fill('rivers team=vision');
  await shows(first, 'tiles');
});

// It is noon in this zone at some time in the next hour or so, so the fleet's history lies within one day.
const offset = new Date().getUTCHours() - 12;
const timezoneId = `Etc/GMT${offset < 0 ? '' : '+'}${offset}`;

pageTest(
  'why an operation failed yesterday',
  '',
  async (page) => {
    await link(page, 'Operations').click();
    await page.getByLabel('Time').selectOption('Yesterday');
    await page.getByText('No operation matches.').waitFor();

    await page.clock.setFixedTime(Date.now() + 86_400_000);
    await page.getByLabel('State').selectOption('Failed');
    await shows(table(page, 'Operations').getByRole('row'), /crawl-to-gcpSync of web-crawl.*yesterday/);
    // It was refused, so it has no cost.
    await shows(page.getByRole('row', { name: 'crawl-to-gcp' }).getByRole('cell').nth(3), '–');
    assert.equal(await link(page, 'trips-update').count(), 0);
    await link(page, 'tiles-check').click();
    await stateIs(page, 'Failed');
    await shows(page.getByRole('alert'), '“Verify” can repair it');
    await shows(table(page, 'Reported files').getByRole('row'), /Different.*tile-07\.svg/);
    await shows(table(page, 'Reported files').getByRole('row'), /Missing.*tile-19\.svg/);
    await page.goBack();
    await link(page, 'crawl-to-gcp').click();
    await shows(page.getByRole('alert'), /Over budget.*2\.32/);
  },
  { timezoneId },
);

pageTest('which cluster is unwell', 'overview', async (page) => {
  await until(`select 1 from clusters where state = 'Unreachable'`);
  await link(panel(page, 'Needs attention'), 'factory').click();
  await shows(page.getByRole('alert'), 'Its agent does not answer');
  await link(page.getByRole('banner'), 'Clusters').click();
  await shows(table(page, 'Clusters').locator('tbody tr').first(), /factory.*Unreachable/);
});

pageTest('what changed between two versions', '', async (page) => {
  await link(page, 'Datasets').click();
  await link(page, 'trips').click();
  await link(page, 'Versions').click();
  await shows(panel(page, 'What changed'), /2 added.*1 changed.*1 removed/);
  await settled(page);
  const rows = await table(page, 'Changed files').locator('tbody tr').allInnerTexts();
  assert.deepEqual(
    rows.map((row) => row.trim().split(/\s+/).slice(0, 2).join(' ')),
    ['changed 2026/04.csv', 'added 2026/05.csv', 'added 2026/06.csv', 'removed 2026/draft.csv'],
  );
  // The tag has kept the removed file.
  await link(page, '2026/draft.csv').click();
  await shows(panel(page, 'draft.csv'), 'daystringfromstringtostringkmstringfarestring');
});

pageTest('what a sync to another cloud would cost', 'datasets', async (page) => {
  const { cost } = JSON.parse(await fluvial('sync', 'speech', '--to', 'sweden', '--dry-run', '-o', 'json')) as {
    cost: number;
  };
  assert.equal(cost.toFixed(2), '0.63');
  await link(page, 'speech').click();
  await button(page, 'Sync…').click();
  assert.ok(await button(page, 'Start the sync').isDisabled());
  await page.getByRole('radio', { name: 'sweden' }).check();
  await shows(panel(page, 'Plan'), /Transfer cost0\.63.*To copy6\.5 GiB.*0\.09 per GB \(out-of-aws\)/);
  await shows(page.getByRole('dialog'), 'fluvial sync speech --to sweden');
  await page.getByLabel('Keep following').check();
  await shows(panel(page, 'Plan'), /A month of following.*listed [\d,]+ times/);
  await settled(page);
  await assertAccessible(page);
  await page.keyboard.press('Escape');
  await until(`select 1 where not exists (select 1 from operations where dataset = 'speech')`);
  assert.deepEqual(await query(`select * from homes where dataset = 'speech'`), []);
});

pageTest('what a large sync needs, and what a relay would save', 'datasets', async (page) => {
  // The sample fleet has no bucket that is large enough for these figures, so they are added to the hub's plan.
  const figures = { room: { agentBytes: 2 ** 30, hubBytes: 2 ** 29 }, stopSeconds: 40, suggestion: 'save about 9.50' };
  await page.route('**/datamigrates/*', async (route) => {
    if (route.request().method() !== 'GET') return route.continue();
    const operation = (await (await route.fetch()).json()) as { status?: { plan?: object } };
    if (operation.status?.plan) Object.assign(operation.status.plan, figures);
    return route.fulfill({ json: operation });
  });
  await link(page, 'speech').click();
  await button(page, 'Sync…').click();
  await page.getByRole('radio', { name: 'sweden' }).check();
  await shows(
    panel(page, 'Plan'),
    /About 1\.0 GiB on the disk.*512.* MiB at each hub.*stop for about 40.*save about 9\.50/,
  );
  await page.keyboard.press('Escape');
  await until(`select 1 where not exists (select 1 from operations where dataset = 'speech')`);
});
