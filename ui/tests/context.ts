// The fleet and the browser that all tests share.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, test } from 'node:test';
import type Axe from 'axe-core';
import type { BrowserContextOptions, Locator, Page, Route } from 'playwright-core';
import { DEADLINE, settled, startBrowser, startFleet, startUi } from './fleet.ts';

const browser = await startBrowser();
export const fleet = await startFleet();
export const ui = await startUi([]);
after(async () => {
  ui.stop();
  await browser.close();
  await fleet.stop();
});

/** Answers with the hub's headers and the file in dist/. */
async function fromDisk(route: Route) {
  const name = new URL(route.request().url()).pathname.replace('/ui/', '') || 'index.html';
  await route.fulfill({ response: await route.fetch(), body: readFileSync(`dist/${name}`) });
}

/** A test in a new browser profile. It also fails on an exception in the page, or a request that the policy blocks. */
export function browserTest(name: string, run: (page: Page) => Promise<void>, options: BrowserContextOptions = {}) {
  test(name, { timeout: 4 * DEADLINE }, async () => {
    const context = await browser.newContext({ reducedMotion: 'reduce', ...options });
    context.setDefaultTimeout(DEADLINE);
    if (process.env.BUNDLE_FROM_DISK) await context.route(/\/ui\/(\w+\.\w+)?(\?.*)?$/, fromDisk);
    const page = await context.newPage();
    const errors: string[] = [];
    page.on('pageerror', (error) => errors.push(error.message));
    page.on(
      'console',
      (message) => /Content Security Policy|Trusted/.test(message.text()) && errors.push(message.text()),
    );
    try {
      await run(page);
      assert.deepEqual(errors, []);
    } catch (error) {
      console.error(`${page.url()} shows:\n${await page.locator('body').innerText()}`);
      throw error;
    } finally {
      await context.close();
    }
  });
}

/** A test that starts on the first screen, as the administrator. */
export function pageTest(name: string, run: (page: Page) => Promise<void>, options?: BrowserContextOptions) {
  const signedIn = async (page: Page) => {
    await page.goto(await ui.nextLink());
    await settled(page);
    await run(page);
  };
  browserTest(name, signedIn, options);
}

export const link = (scope: Page | Locator, name: string) => scope.getByRole('link', { name, exact: true });
export const button = (scope: Page | Locator, name: string) => scope.getByRole('button', { name, exact: true });
export const panel = (page: Page, name: string) => page.getByRole('region', { name, exact: true });
export const table = (page: Page, name: string) => page.getByRole('table', { name, exact: true });
/** Waits until the element has the text. */
export const shows = (scope: Locator, text: string | RegExp) => scope.filter({ hasText: text }).first().waitFor();
export const stateIs = (page: Page, state: string) => shows(page.locator('.title .badge'), state);

const AXE = readFileSync('node_modules/axe-core/axe.min.js', 'utf8');

/** Checks the screen with axe, and that it is no wider than the window. */
export async function assertAccessible(page: Page) {
  if (!(await page.evaluate(() => 'axe' in window))) await page.evaluate(AXE);
  const problems = await page.evaluate(async () => {
    const { violations } = await (window as unknown as { axe: typeof Axe }).axe.run({
      resultTypes: ['violations'],
      preload: false,
    });
    const found = violations.flatMap(({ id, nodes }) =>
      nodes.map((node) => `${id}: ${node.html}: ${node.failureSummary ?? ''}`),
    );
    return document.documentElement.scrollWidth > innerWidth ? [...found, 'wider than the window'] : found;
  });
  assert.deepEqual(problems, [], page.url());
}
