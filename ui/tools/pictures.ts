// Takes the manual's pictures of a new sample fleet. Given a folder, it writes every screen there instead: light and
// dark, at the widths of a laptop and a phone.
import { resolve } from 'node:path';
import { chooseBundle, settled, startBrowser, startFleet, startUi, until, visit } from '../tests/fleet.ts';
import { SCREENS } from '../tests/tour.ts';

const folder = process.argv[2];
const fleet = await startFleet();
const [ui, browser] = await Promise.all([startUi([]), startBrowser()]);
try {
  await until(`select 1 from clusters where state = 'Unreachable'`);
  await until(`select 1 from usage where dataset = 'trips'`);
  await until(`select 1 from operations where name = 'genomes-to-lab' and bytes_done > 1e8`);
  await until(`select 1 from datasets where name = 'trips' and described_version = version`);
  const page = await browser.newPage({ reducedMotion: 'reduce' });
  await chooseBundle(page.context());
  await page.goto(await ui.nextLink());
  await settled(page);
  const show = async (address: string, width: number, height: number, colorScheme: 'light' | 'dark' = 'light') => {
    await page.setViewportSize({ width, height });
    await page.emulateMedia({ colorScheme });
    await visit(page, address);
  };
  const take = (name: string) => page.screenshot({ path: `../docs/pictures/${name}.png` });

  if (folder) {
    for (const [at, [address]] of SCREENS.entries()) {
      for (const width of [1280, 375]) {
        for (const scheme of ['light', 'dark'] as const) {
          await show(address, width, 720, scheme);
          await page.screenshot({ path: resolve(folder, `${at}-${width}-${scheme}.png`), fullPage: true });
        }
      }
    }
  } else {
    await show('overview', 1280, 800);
    await take('overview');
    await show('datasets/default/trips', 1280, 840);
    await take('about');
    await show('datasets/default/trips/versions', 1280, 760);
    await take('versions');
    await show('flows/default/train-fares/DataFlow', 1280, 700, 'dark');
    await take('flow');
    await show('datasets/default/speech', 1280, 800);
    await page.getByRole('button', { name: 'Sync…' }).click();
    await page.getByRole('radio', { name: 'sweden' }).check();
    await page.getByRole('region', { name: 'Plan' }).getByText('Storage a month').waitFor();
    await take('sync');
  }
} finally {
  ui.stop();
  await browser.close();
  await fleet.stop();
}
