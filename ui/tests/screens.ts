// Every screen shows its data and passes axe; the keyboard reaches it; nothing comes from outside.
//
// On the map, a source is under "Unknown location" unless it is a folder, or its address, a Storage around it or
// `dataset create --cloud` tells where it is. A failed operation needs attention until the same work succeeds or the
// operation is deleted. The sample fleet has no jobs unless it runs as root.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { assertAccessible, browserTest, button, link, panel, shows, table } from './browser.ts';
import { pageTest, ui } from './context.ts';
import { settled, visit } from './fleet.ts';
import { SCREENS } from './tour.ts';

const LOOKS = [
  { colorScheme: 'light', viewport: { width: 1280, height: 800 } },
  { colorScheme: 'dark', viewport: { width: 375, height: 720 } },
] as const;

pageTest(
  'every screen is accessible: light on a laptop, and dark on a phone',
  '',
  async (page) => {
    for (const [address, text] of SCREENS) {
      await visit(page, address);
      await shows(page.getByRole('main'), text);
      for (const { colorScheme, viewport } of LOOKS) {
        await Promise.all([page.emulateMedia({ colorScheme }), page.setViewportSize(viewport)]);
        await assertAccessible(page);
      }
    }
  },
  {},
);

browserTest('the first screen loads at most 150 KiB, all from the hub', async (page) => {
  await page.goto(await ui.nextLink());
  await settled(page);
  const loaded = await page.evaluate(() =>
    (
      ['navigation', 'resource'].flatMap((type) => performance.getEntriesByType(type)) as PerformanceResourceTiming[]
    ).map(({ name, encodedBodySize }) => ({ name, encodedBodySize })),
  );
  assert.deepEqual(
    loaded.filter(({ name }) => !name.startsWith(ui.origin) || name.endsWith('markdown.js')),
    [],
  );
  const size = loaded.filter(({ name }) => name.includes('/ui/')).reduce((sum, file) => sum + file.encodedBodySize, 0);
  assert.ok(size > 50_000 && size <= 150 * 1024, `${size} bytes`);
});

pageTest('the keyboard alone finds a dataset and runs a query', '', async (page) => {
  await page.keyboard.press('/');
  await page.keyboard.type('micro');
  await shows(page.getByRole('option', { selected: true }), 'microscopy');
  await assertAccessible(page);
  await page.keyboard.press('Enter');
  await shows(page.getByRole('heading', { level: 1 }), 'microscopy');

  await page.keyboard.press('Control+k');
  await page.keyboard.type('sql');
  await page.keyboard.press('Enter');
  await settled(page);
  await page.keyboard.press('Tab');
  await page.keyboard.press('Control+a');
  await page.keyboard.type('select 0, cloud, count(*) / 1 as n from storages group by 2');
  await page.keyboard.press('Control+Enter');
  await shows(page.getByRole('img', { name: 'n: 4 values up to 2' }), 'azure');
  await page.getByLabel('Statement').fill('delete from datasets');
  await page.keyboard.press('Control+Enter');
  await shows(page.getByRole('alert'), /cannot modify datasets/);
});

pageTest(
  'what is typed right after a click on a link goes to the new screen',
  'datasets/default/trips',
  async (page) => {
    // A busy browser handles input before its other tasks. This script does both steps in one task, to force that order.
    const clickAndType = async (section: string, text: string) => {
      await link(page.getByRole('navigation', { name: 'Sections' }), section).evaluate(
        async (it: HTMLElement, text) => {
          it.click();
          await Promise.resolve();
          const field = document.querySelector<HTMLInputElement>('main :is([type=search], textarea)');
          if (!field) throw new Error('the screen has no field');
          field.focus();
          field.value = text;
          field.dispatchEvent(new Event('input'));
        },
        text,
      );
      await settled(page);
    };
    await clickAndType('Datasets', 'til');
    await page.keyboard.type('es');
    assert.equal(new URL(page.url()).hash, '#/datasets?q=tiles');
    await clickAndType('SQL', 'select');
    await page.keyboard.type(' 1');
    assert.equal(await page.getByLabel('Statement').inputValue(), 'select 1');
  },
);

pageTest('each example has an answer, and statements get the rules of PostgreSQL', 'sql', async (page) => {
  const examples = page.getByLabel('Examples');
  for (const label of (await examples.locator('option').allInnerTexts()).slice(1)) {
    await examples.selectOption({ label });
    await settled(page);
    assert.deepEqual(await page.locator('.console .notice').allInnerTexts(), [], label);
    await panel(page, 'Result').waitFor();
  }
  await visit(page, `sql?sql=${encodeURIComponent(`select 'A' like 'a' as same`)}`);
  await shows(panel(page, 'Result'), 'samefalse');
});

pageTest('a saved result has every digit of a large integer', 'sql', async (page) => {
  await visit(page, `sql?sql=${encodeURIComponent('select 9007199254740993 as large, 0.5 as half')}`);
  await shows(panel(page, 'Result'), '9007199254740993');
  const [saved] = await Promise.all([page.waitForEvent('download'), button(page, 'Save as CSV').click()]);
  assert.match(readFileSync(await saved.path(), 'utf8'), /^9007199254740993,0\.5$/m);
});

pageTest('a step of a flow leads to its log', '', async (page) => {
  await link(page, 'Flows').click();
  await link(page, 'train-fares').click();
  await link(table(page, 'Steps'), 'train').click();
  await shows(panel(page, 'Log'), /4000 trips: .* per km/);
});

pageTest('a long list is read a page at a time', 'audit', async (page) => {
  const numbers = async () => (await table(page, 'Audit log').locator('td:first-child').allInnerTexts()).map(Number);
  const first = await numbers();
  assert.equal(first.length, 50);
  await button(page, 'Next').click();
  await shows(page.locator('.pager'), '51–');
  await settled(page);
  assert.ok(Math.min(...(await numbers())) < Math.min(...first));
});

pageTest('the theme is remembered', '', async (page) => {
  const background = () => page.evaluate(() => getComputedStyle(document.documentElement).backgroundColor);
  const light = await background();
  await button(page, 'Switch between light and dark').click();
  await page.reload();
  await settled(page);
  assert.notEqual(await background(), light);
  await button(page, 'Switch between light and dark').click();
});
