// Open screens show what is true now, while agents and hubs die and return, and shares and datasets go.
import assert from 'node:assert/strict';
import { randomInt } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import type { Page } from 'playwright-core';
import { assertAccessible, browserTest, button, chooseMore, link, panel, shows, stateIs, table } from './browser.ts';
import { fluvial, query, until, visit } from './fleet.ts';
import { eventually, type Process, startProcesses } from './processes.ts';
import { CLIENT, startProvider } from './provider.ts';

type Fleet = Awaited<ReturnType<typeof startProcesses>>;
type Ui = Awaited<ReturnType<Fleet['startUi']>>;

function fleetTest(name: string, run: (page: Page, fleet: Fleet) => Promise<void>) {
  const withFleet = async (page: Page) => {
    const fleet = await startProcesses();
    const errors: Error[] = [];
    page.context().on('weberror', (event) => errors.push(event.error()));
    await run(page, fleet).finally(() => fleet.stop());
    assert.deepEqual(errors, []);
  };
  browserTest(name, withFleet, { ignoreHTTPSErrors: true });
}

async function openTab(beside: Page, ui: Ui, address: string) {
  const tab = await beside.context().newPage();
  await tab.goto(await ui.nextLink());
  await tab.locator('h1').waitFor();
  await visit(tab, address);
  return tab;
}

/** Reads the API with the rights of `ui`. */
async function apiOf(ui: Ui) {
  const body = (await ui.nextLink()).replace(/.*=/, '');
  const signedIn = await fetch(`${ui.origin}/ui/session`, { method: 'POST', body });
  const { token } = (await signedIn.json()) as { token: string };
  return (path: string) => fetch(`${ui.origin}${path}`, { headers: { authorization: `Bearer ${token}` } });
}

const banner = (tab: Page) => tab.getByRole('status').filter({ hasText: 'may be out of date' });

/** How many elements are drawn in the colour of a good state. */
const countGreen = (tab: Page) =>
  tab.evaluate(() => {
    const sample = document.body.appendChild(document.createElement('span'));
    sample.style.color = 'var(--good)';
    const green = getComputedStyle(sample).color;
    sample.remove();
    return [...document.querySelectorAll('main *')].filter((element) => {
      const { color, backgroundColor, fill, stroke } = getComputedStyle(element);
      return [color, backgroundColor, fill, stroke].includes(green);
    }).length;
  });

async function assertAway(tab: Page, errors: string[] = []) {
  await shows(banner(tab), /It is [\d.]+ (s|min) old/);
  assert.equal(await banner(tab).count(), 1, tab.url());
  assert.equal(await countGreen(tab), 0, tab.url());
  assert.deepEqual(await tab.getByRole('alert').allInnerTexts(), errors, tab.url());
}

/** The screen has its title and this message, and nothing else. */
async function assertOnly(tab: Page, message: string) {
  assert.deepEqual(await tab.getByRole('alert').allInnerTexts(), [message]);
  const rest = tab.locator('main').locator('.badge, .facts, .tabs, .panel, .actions, .lead, dialog');
  assert.deepEqual(await rest.allInnerTexts(), []);
}

/** Runs `bringBack`, and checks that the banner outlasts the tab's queries. */
async function assertBannerWaitsForAnswers(tab: Page, bringBack: () => void) {
  const [asked, released] = [Promise.withResolvers<undefined>(), Promise.withResolvers<undefined>()];
  await tab.route('**/query', async (route) => {
    if (route.request().postData()?.includes('"linearizable"')) {
      asked.resolve(undefined);
      await released.promise;
    }
    await route.continue();
  });
  bringBack();
  await asked.promise;
  await tab.waitForResponse((response) => response.url().endsWith('/readyz') && response.ok());
  assert.equal(await banner(tab).count(), 1);
  assert.equal(await countGreen(tab), 0);
  released.resolve(undefined);
  await tab.unrouteAll({ behavior: 'wait' });
}

/** Returns a function that draws a whole number below its argument. */
function seeded() {
  const seed = process.env.FLUVIAL_SEED ?? String(randomInt(2 ** 32));
  console.log(`FLUVIAL_SEED=${seed}`);
  let state = BigInt(seed);
  return (below: number) => {
    state = BigInt.asUintN(64, state * 6364136223846793005n + 1442695040888963407n);
    return Number(state >> 33n) % below;
  };
}

const DATASETS = '/apis/data.fluid.io/v1alpha1/namespaces/default/datasets';
const ATTENTION = '/apis/fluvial.io/v1alpha1/attention';

/** The name and the state in each row or item. */
async function statesIn(rows: ReturnType<Page['locator']>) {
  const texts = await rows.evaluateAll((all) =>
    all.map((row) => ['.name', '.badge'].map((part) => row.querySelector(part)?.textContent).join(' ')),
  );
  return texts.sort();
}
const statesOf = (rows: { name: string; state: string }[]) => rows.map((it) => `${it.name} ${it.state}`).sort();

fleetTest(
  'every open screen agrees with the API after each kill, restart, revocation and deletion',
  async (page, fleet) => {
    const draw = seeded();
    const [, edge] = [await fleet.addAgent('core'), await fleet.addAgent('edge')];
    for (const name of ['shared', 'doomed']) await fleet.addDataset(name, 'core');
    for (const cluster of ['core', 'edge'])
      await fluvial('placement', 'create', `shared-in-${cluster}`, '--dataset', 'shared', '--cluster', cluster);
    await until(`select 1 from cache_locations where phase = 'Ready' group by dataset having count(*) = 2`);
    await fluvial('user', 'create', 'ann', '--file', `${fleet.folder}/ann`);
    await fluvial('dataset', 'share', 'shared', '--with', 'ann');

    const [ui, annsUi] = [await fleet.startUi(), await fleet.startUi('--kubeconfig', `${fleet.folder}/ann`)];
    const [api, annsApi] = [await apiOf(ui), await apiOf(annsUi)];
    const tabs = {
      overview: await openTab(page, ui, 'overview'),
      clusters: await openTab(page, ui, 'clusters'),
      copies: await openTab(page, ui, 'datasets/default/shared/copies'),
      doomed: await openTab(page, ui, 'datasets/default/doomed'),
      preview: await openTab(page, annsUi, 'datasets/default/shared/files?file=shared.txt'),
    };
    await chooseMore(tabs.doomed, 'Tag');
    await tabs.doomed.getByRole('dialog').waitFor();
    assert.ok((await countGreen(tabs.copies)) > 0);
    const uidOf = async (answer: Response) => ((await answer.json()) as { metadata: { uid: string } }).metadata.uid;
    const firstUid = await uidOf(await api(`${DATASETS}/doomed`));

    async function compare() {
      for (const tab of Object.values(tabs)) assert.equal(await banner(tab).count(), 0, tab.url());

      const clusters = await query<{ name: string; state: string }>('select name, state from clusters');
      assert.deepEqual(statesOf(clusters), ['core Ready', `edge ${edge.isRunning() ? 'Ready' : 'Unreachable'}`]);
      assert.deepEqual(await statesIn(table(tabs.clusters, 'Clusters').locator('tbody tr')), statesOf(clusters));

      const { items } = (await (await api(ATTENTION)).json()) as { items: { name: string; state: string }[] };
      const attention = panel(tabs.overview, 'Needs attention');
      assert.equal(statesOf(items).includes('edge Unreachable'), !edge.isRunning());
      assert.deepEqual(await statesIn(attention.locator('li:has(.badge)')), statesOf(items));
      assert.equal(await attention.getByText('No problem was found').count(), items.length === 0 ? 1 : 0);

      const caches = await query<{ name: string; state: string }>(
        `select cluster as name, phase as state from cache_locations where dataset = 'shared'`,
      );
      assert.deepEqual(statesOf(caches), statesOf(clusters));
      assert.deepEqual(await statesIn(table(tabs.copies, 'Caches').locator('tbody tr')), statesOf(caches));

      const doomed = await api(`${DATASETS}/doomed`);
      if (doomed.status === 404) await assertOnly(tabs.doomed, 'The dataset doomed has been deleted.');
      else if ((await uidOf(doomed)) === firstUid) assert.equal(await tabs.doomed.getByRole('dialog').count(), 1);
      else
        await assertOnly(
          tabs.doomed,
          'The dataset doomed has been deleted, and a new one has its name. Open the new one',
        );

      if ((await annsApi(`${DATASETS}/shared`)).status === 403)
        await assertOnly(tabs.preview, 'You have no access to the dataset shared.');
      else assert.deepEqual(await tabs.preview.locator('pre').allInnerTexts(), ['the text of shared']);
    }

    async function killHub() {
      const all = Object.values(tabs);
      const errors = await Promise.all(all.map((tab) => tab.getByRole('alert').allInnerTexts()));
      await fleet.hub.kill();
      for (const [at, tab] of all.entries()) await assertAway(tab, errors[at]);
      await assertAccessible(tabs.copies);
      await tabs.clusters.reload();
      await shows(tabs.clusters.getByRole('heading'), 'The hub does not answer');
    }

    // The steps of each list keep their order, and the seed interleaves the lists.
    const lists: Record<string, () => unknown>[] = [
      { 'kill the hub': killHub, 'start the hub': () => assertBannerWaitsForAnswers(tabs.overview, fleet.hub.start) },
      { 'kill an agent': edge.kill, 'start the agent': edge.start },
      {
        revoke: () => fluvial('dataset', 'unshare', 'shared', '--with', 'ann'),
        'share again': async () => {
          await fluvial('dataset', 'share', 'shared', '--with', 'ann');
          // A tab that has been denied asks again when its user returns to it.
          await eventually(async () => {
            await tabs.preview.evaluate(() => document.dispatchEvent(new Event('visibilitychange')));
            assert.equal(await tabs.preview.getByText('You have no access').count(), 0);
          });
        },
      },
      {
        delete: () => fluvial('delete', 'dataset', 'doomed'),
        'create again': () => fleet.addDataset('doomed', 'core'),
      },
    ];
    const remaining = lists.map((steps) => Object.entries(steps));
    await eventually(compare);
    while (remaining.some((steps) => steps.length > 0)) {
      // Only the first two lists work without a hub.
      const possible = remaining.slice(0, fleet.hub.isRunning() ? undefined : 2).filter((steps) => steps.length > 0);
      const [name, step] = possible[draw(possible.length)]?.shift() ?? assert.fail('no step is possible');
      console.log(name);
      await step();
      if (fleet.hub.isRunning()) await eventually(compare);
    }
    await button(tabs.doomed, 'Open the new one').click();
    await stateIs(tabs.doomed, 'Ready');
  },
);

fleetTest('a refusal also takes a dataset off the screens that were visited before', async (page, fleet) => {
  await fleet.addAgent('core');
  await fleet.addDataset('shared', 'core');
  await fluvial('user', 'create', 'ann', '--file', `${fleet.folder}/ann`);
  await fluvial('dataset', 'share', 'shared', '--with', 'ann');
  const tab = await openTab(page, await fleet.startUi('--kubeconfig', `${fleet.folder}/ann`), 'datasets');
  await link(table(tab, 'Datasets'), 'shared').click();
  await stateIs(tab, 'Ready');
  await fluvial('dataset', 'unshare', 'shared', '--with', 'ann');
  await shows(tab.getByRole('alert'), 'no access');
  // Without new answers, the list could come only from the page's memory.
  await tab.route('**/query', () => undefined);
  await tab.goBack();
  await shows(tab.locator('h1'), 'Datasets');
  assert.equal(await link(tab, 'shared').count(), 0);

  const admin = await openTab(page, await fleet.startUi(), 'datasets/default/never');
  await assertOnly(admin, 'There is no dataset never.');
  const words = (await fluvial('token', 'create', '--reusable')).trim().split(' ').slice(1, -1);
  await assert.rejects(fluvial(...words, `${fleet.folder}/new`, '--cluster', 'new', '--timeout', '1s'), /not approved/);
  await visit(admin, 'clusters/new');
  await button(admin, 'Deny').click();
  await button(admin.getByRole('dialog'), 'Deny').click();
  await eventually(() => assertOnly(admin, 'The cluster new has been deleted.'));
});

fleetTest('three hubs lose their majority and regain it, and nobody is signed out', async (page, fleet) => {
  const others: Process[] = [await fleet.addHub('second'), await fleet.addHub('third')];
  await fleet.addAgent('core');
  await fluvial('status', '--wait', '--hubs', '3');
  await fleet.addDataset('shared', 'core');
  await fluvial('dataset', 'share', 'shared', '--with', 'corp:ann');
  const provider = await startProvider(fleet.folder, `${fleet.url}/ui/`);
  try {
    const metadata = { name: 'corp', annotations: { 'fluvial.io/web-client-id': CLIENT } };
    const spec = { issuer: provider.issuer, audiences: [CLIENT], caBundle: provider.cert };
    const file = `${fleet.folder}/provider.json`;
    writeFileSync(
      file,
      JSON.stringify({ apiVersion: 'fluvial.io/v1alpha1', kind: 'IdentityProvider', metadata, spec }),
    );
    await fluvial('apply', '-f', file);
    await page.goto(`${fleet.url}/ui/#/datasets/default/shared`);
    await button(page, 'Sign in with corp').click();
    await stateIs(page, 'Ready');
    const ui = await fleet.startUi();
    const overview = await openTab(page, ui, 'overview');
    // This tab is told that the hub is ready, as if a load balancer sent that question to another hub.
    const misled = await openTab(page, ui, 'clusters');
    await misled.route('**/readyz', (route) => route.fulfill({ body: 'ok' }));
    assert.ok((await countGreen(misled)) > 0);

    for (const hub of others) await hub.kill();
    for (const tab of [page, overview]) await assertAway(tab);
    await misled.getByRole('alert').first().waitFor();
    assert.equal(await countGreen(misled), 0);
    await misled.close();

    // The last hub's replica can still be read, below the banner.
    const late = await page.context().newPage();
    await late.goto(`${fleet.url}/ui/#/datasets`);
    await shows(table(late, 'Datasets'), 'shared');
    await shows(banner(late), 'Its age is unknown');
    assert.equal(await countGreen(late), 0);

    await assertBannerWaitsForAnswers(late, () => others[0]?.start());
    for (const tab of [page, overview, late]) await banner(tab).waitFor({ state: 'detached' });
    await shows(page.locator('.user'), 'corp:ann');
    assert.ok((await countGreen(page)) > 0);
    await fluvial('dataset', 'unshare', 'shared', '--with', 'corp:ann');
    await eventually(() => assertOnly(page, 'You have no access to the dataset shared.'));
  } finally {
    provider.stop();
  }
});
