// The sample fleet that the tests of page.test.ts share.
import { openFleet } from './browser.ts';
import { fluvial, until } from './fleet.ts';

export const { fleet, ui, pageTest } = await openFleet('sample');

// This sync takes processor time and disk space for as long as it runs, so only its own test resumes it.
await until(`select 1 from operations where name = 'genomes-to-lab' and bytes_done > 0`);
await fluvial('op', 'pause', 'genomes-to-lab');
await until(`select 1 from operations where name = 'genomes-to-lab' and phase = 'Paused'`);
