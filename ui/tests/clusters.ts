// Clusters join from the page. The controls that approve and deny them are in src/screens/join-requests.tsx.
import { assertAccessible, button, fleet, link, pageTest, shows, table } from './context.ts';
import { fluvial } from './fleet.ts';

pageTest('the command that the page shows lets a cluster join', async (page) => {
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
