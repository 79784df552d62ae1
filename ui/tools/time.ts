// Times the page's lists on the fleet of $FLUVIAL_KUBECONFIG. Arguments are further addresses, such as `datasets?q=logs`.
import { settled, startBrowser, startUi } from '../tests/fleet.ts';

const [ui, browser] = await Promise.all([startUi([]), startBrowser()]);
try {
  const page = await browser.newPage();
  await page.goto(await ui.nextLink());
  await settled(page);
  const rows = [];
  for (const address of ['overview', 'datasets', 'clusters', 'operations', ...process.argv.slice(2)]) {
    // Loading the page anew makes it forget earlier answers.
    const url = `${page.url().replace(/#.*/, '')}#/${address}`;
    await page.goto('about:blank');
    const started = performance.now();
    const seconds = () => Math.round((performance.now() - started) / 10) / 100;
    await page.goto(url);
    await page.locator('main a, main .empty:not(.loading)').first().waitFor();
    const firstAnswer = seconds();
    await settled(page);
    rows.push({ address, firstAnswer, complete: seconds(), errors: await page.getByRole('alert').count() });
  }
  console.table(rows);
} finally {
  ui.stop();
  await browser.close();
}
