// A dataset's screen shows its cache at work.
import assert from 'node:assert/strict';
import { mkdirSync, writeFileSync } from 'node:fs';
import { before } from 'node:test';
import type { Page } from 'playwright-core';
import { assertAccessible, openFleet, panel, shows, table } from './browser.ts';
import { fluvial, settled, until, visit } from './fleet.ts';

const { fleet, pageTest } = await openFleet('empty');
const USAGE = 'datasets/default/set/usage';

const figure = (page: Page, name: string) => panel(page, 'Cache').getByRole('group', { name, exact: true });
const totalIs = (page: Page, name: string, text: string) =>
  shows(figure(page, name).locator('strong'), new RegExp(`^${text}$`));

before(async () => {
  mkdirSync(`${fleet.folder}/set`);
  writeFileSync(`${fleet.folder}/set/file`, 'x'.repeat(2048));
  await fluvial('dataset', 'create', 'set', '--source', `${fleet.folder}/set`, '--wait');
});

pageTest('the plots follow a load and its readers while the page is open', USAGE, async (page) => {
  await shows(panel(page, 'Cache'), 'No cache has reported');
  await fluvial('placement', 'create', 'near', '--dataset', 'set', '--wait');
  await totalIs(page, 'From the store', '2.0 KiB');
  await totalIs(page, 'Saved', '-2.0 KiB');
  for (let read = 0; read < 4; read++) await fluvial('dataset', 'cat', 'set:file');
  await totalIs(page, 'Hits', '4 of 4 opens, 100%');
  await totalIs(page, 'Saved', '6.0 KiB');
  await totalIs(page, 'From other nodes', '0 B');
  await totalIs(page, 'Waited', '0.0 s');
});

pageTest('a period without a report is a gap, and a reported zero is not', USAGE, async (page) => {
  const plot = figure(page, 'From other nodes').getByRole('img');
  await plot.waitFor();
  const titles = await plot.locator('[title]').evaluateAll((all) => all.map((it) => it.getAttribute('title')));
  assert.equal(titles.length, 60);
  assert.match(titles[0] ?? '', /: no data$/);
  assert.ok(titles.some((title) => title?.endsWith(': 0 B')));
  assert.equal((await plot.locator('.axis').textContent())?.trim(), '0');
});

pageTest(
  'each period and cluster has the same sums, and is accessible on a phone',
  USAGE,
  async (page) => {
    await until('select 1 from cache_usage group by dataset having sum(hits) = 4');
    await page.getByLabel('Cluster', { exact: true }).selectOption('local');
    for (const [period, steps] of Object.entries({ hours: 72, days: 30, '': 60 })) {
      await page.getByLabel('Period of the cache').selectOption(period);
      await settled(page);
      await totalIs(page, 'Saved', '6.0 KiB');
      assert.equal(await figure(page, 'Saved').locator('[title]').count(), steps);
      // The list of values may still be open from the period before.
      const values = table(page, 'Values of the plots');
      if (!(await values.isVisible())) await panel(page, 'Cache').getByText('Show the values').click();
      await assertAccessible(page);
    }
    await shows(table(page, 'Values of the plots'), '100%');
    await visit(page, `${USAGE}?cluster=elsewhere`);
    await shows(panel(page, 'Cache'), 'No cache has reported');
  },
  { viewport: { width: 400, height: 800 } },
);
