// The browser, tests that run in it, and ways to find things on the page.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, test } from 'node:test';
import type Axe from 'axe-core';
import type { BrowserContextOptions, Locator, Page } from 'playwright-core';
import { chooseBundle, DEADLINE, startBrowser, startFleet, startUi, visit } from './fleet.ts';

const browser = await startBrowser();
after(() => browser.close());

type Run = (page: Page) => Promise<void>;
const LIMIT = { timeout: 4 * DEADLINE };

async function newProfile(options?: BrowserContextOptions): Promise<Page> {
  const context = await browser.newContext({ reducedMotion: 'reduce', ...options });
  context.setDefaultTimeout(DEADLINE);
  await chooseBundle(context);
  return context.newPage();
}

/** Also fails on an exception in the page, a request that the policy blocks, or an invalid query of the page's own. */
async function watch(page: Page, run: Run) {
  const errors: string[] = [];
  page.on('pageerror', (error) => errors.push(error.stack ?? error.message));
  page.on(
    'console',
    (message) => /Content Security Policy|Trusted/.test(message.text()) && errors.push(message.text()),
  );
  page.on('response', (response) => {
    if (!response.url().endsWith('/query') || ![400, 422].includes(response.status())) return;
    const query = response.request().postData() ?? '';
    // Only what the user has typed is answered as a table.
    if (!query.includes('"format":"table"')) errors.push(`the hub refused ${query}`);
  });
  try {
    await run(page);
    assert.deepEqual(errors, []);
  } catch (error) {
    console.error(`${page.url()} shows:\n${await page.locator('body').innerText()}`, errors);
    throw error;
  } finally {
    for (const event of ['pageerror', 'console', 'response', 'dialog']) page.removeAllListeners(event);
  }
}

/** A test in a new browser profile. */
export function browserTest(name: string, run: Run, options?: BrowserContextOptions) {
  test(name, LIMIT, async () => {
    const page = await newProfile(options);
    await watch(page, run).finally(() => page.context().close());
  });
}

/** An address with the navigation, and without a screen that asks the hub. */
const BLANK = 'blank';

/** Starts a fleet and `fluvial ui` for the tests of one file. */
export async function openFleet(contents: 'sample' | 'empty') {
  const fleet = await startFleet(contents);
  const ui = await startUi([]);
  after(async () => {
    ui.stop();
    await fleet.stop();
  });
  const signIn = async (page: Page) => {
    await page.goto(await ui.nextLink());
    await page.locator('h1').waitFor();
    return page;
  };
  let shared: Page | undefined;

  /** A test that starts at an address, as the administrator. Tests without `options` take turns in one tab. */
  function pageTest(name: string, address: string, run: Run, options?: BrowserContextOptions) {
    const start = async (page: Page) => {
      await visit(page, address || BLANK);
      await run(page);
    };
    if (options) {
      browserTest(name, (page) => signIn(page).then(start), options);
      return;
    }
    test(name, LIMIT, async () => {
      const page = (shared ??= await signIn(await newProfile()));
      await watch(page, start).finally(async () => {
        // The next test must get the hub's own answers.
        await page.unrouteAll({ behavior: 'ignoreErrors' });
        await visit(page, BLANK);
      });
    });
  }
  return { fleet, ui, pageTest };
}

export const link = (scope: Page | Locator, name: string) => scope.getByRole('link', { name, exact: true });
export const button = (scope: Page | Locator, name: string) => scope.getByRole('button', { name, exact: true });
/** Presses a button of a dataset's menu of rare actions. */
export async function chooseMore(page: Page, name: string) {
  await button(page, 'More').click();
  await button(page.locator('.menu'), name).click();
}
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
