// The sample fleet that the tests of page.test.ts share.
import { openFleet } from './browser.ts';

export const { fleet, ui, pageTest } = await openFleet('sample');
