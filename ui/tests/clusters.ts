// Clusters join from the page. The controls that approve and deny them are in src/screens/join-requests.tsx.
import assert from 'node:assert/strict';
import { assertAccessible, button, link, panel, shows, table } from './browser.ts';
import { fleet, pageTest } from './context.ts';
import { fluvial } from './fleet.ts';

pageTest('the command that the page shows lets a cluster join', '', async (page) => {
  const dialog = page.getByRole('dialog');
  await link(page, 'Clusters').click();
  await button(page, 'Add a cluster').click();
  await dialog.getByLabel('Name').fill('new');
  await button(dialog, 'Create a token').click();
  const shown = await dialog.getByText('fluvial member run').innerText();
  await assertAccessible(page);
  const words = shown.replace(/ && .*/, '').split(' ');
  await fluvial(...words.slice(1, -1), `${fleet.folder}/new`);
  await button(dialog, 'Close').click();
  await shows(table(page, 'Clusters').getByRole('row'), /new.*Pending/);
});

pageTest('clusters that ask to join are approved or denied', '', async (page) => {
  const words = (await fluvial('token', 'create', '--reusable')).trim().split(' ').slice(1, -1);
  const join = (name: string) => fluvial(...words, `${fleet.folder}/${name}`, '--cluster', name, '--timeout', '1s');
  await link(page, 'Clusters').click();
  for (const [name, verb] of [
    ['welcome', 'Approve'],
    ['stranger', 'Deny'],
  ] as const) {
    await assert.rejects(join(name), /is not approved yet/);
    const request = panel(page, 'Awaiting approval').getByRole('listitem').filter({ hasText: name });
    await shows(request, 'jointoken/');
    await button(request, verb).click();
    await button(page.getByRole('dialog'), verb).click();
    await request.waitFor({ state: 'detached' });
  }
  await join('welcome');
  await assert.rejects(join('stranger'), /was denied or removed/);
});
