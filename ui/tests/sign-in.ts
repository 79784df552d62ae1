// Signing in at the hub's own address. The browser does not know the fleet's CA, so it is told to ignore that.
//
// All open tabs share the sign-in. Signing out of the page does not end the user's session at the provider.
import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { assertAccessible, browserTest, button, shows } from './browser.ts';
import { fleet } from './context.ts';
import { fluvial } from './fleet.ts';
import { CLIENT, startProvider } from './provider.ts';

const UNKNOWN_CA = { ignoreHTTPSErrors: true };
const address = `${/https:\/\/[\d.:]+/.exec(readFileSync(`${fleet.folder}/fleet/kubeconfig`, 'utf8'))?.[0] ?? ''}/ui/`;

browserTest(
  'a user signs in with OpenID Connect, and the token is renewed',
  async (page) => {
    const provider = await startProvider(fleet.folder, address);
    const apply = (annotations: object) => {
      const spec = { issuer: provider.issuer, audiences: [CLIENT], caBundle: provider.cert };
      const object = {
        apiVersion: 'fluvial.io/v1alpha1',
        kind: 'IdentityProvider',
        metadata: { name: 'corp', annotations },
        spec,
      };
      writeFileSync(`${fleet.folder}/provider.json`, JSON.stringify(object));
      return fluvial('apply', '-f', `${fleet.folder}/provider.json`);
    };
    try {
      await apply({});
      assert.deepEqual(await (await page.request.get(`${address}config`)).json(), { providers: [] });
      await apply({ 'fluvial.io/web-client-id': CLIENT });
      await fluvial('dataset', 'share', 'trips', '--with', 'corp:ann');

      await page.goto(`${address}?code=planted&state=planted`);
      await shows(page.getByRole('alert'), 'not begun in this tab');
      await assertAccessible(page);

      provider.refusal.error = 'access_denied';
      await button(page, 'Sign in with corp').click();
      await shows(page.getByRole('alert'), 'access_denied');
      provider.refusal.error = undefined;

      await page.goto(`${address}#/datasets`);
      await button(page, 'Sign in with corp').click();
      await shows(page.locator('.user'), 'corp:ann');
      await shows(page.getByRole('table'), 'trips');
      assert.equal(await page.locator('tbody tr').count(), 1);
      assert.equal(page.url(), `${address}#/datasets`);
      assert.deepEqual(provider.grants, ['authorization_code', 'refresh_token']);
      assert.deepEqual(await page.context().cookies(), []);

      await page.getByRole('link', { name: 'trips', exact: true }).click();
      await page.getByRole('link', { name: 'Copies', exact: true }).click();
      await shows(page.getByRole('main'), 'You may not list the caches of this namespace.');

      await fluvial('delete', 'identityproviders', 'corp');
      await shows(page.getByRole('heading'), 'Sign in to Fluvial');
    } finally {
      provider.stop();
    }
  },
  UNKNOWN_CA,
);

browserTest(
  'a user signs in with a token, and out again, in all tabs',
  async (page) => {
    const token = /token"?: *"?([^\s"]+)/.exec(await fluvial('user', 'create', 'bob', '--token'))?.[1] ?? '';
    await page.goto(address.slice(0, -1));
    for (const offered of ['wrong', token]) {
      await page.getByText('Use a token').click();
      await page.getByLabel('Token').fill(offered);
      await button(page, 'Sign in').click();
      await (offered === token ? shows(page.locator('.user'), 'bob') : shows(page.getByRole('alert'), 'token'));
    }
    const other = await page.context().newPage();
    await other.goto(`${address}#/flows`);
    await shows(other.locator('.user'), 'bob');
    await button(other, 'Sign out').click();
    await shows(page.getByRole('heading'), 'Sign in to Fluvial');
    await page.reload();
    await shows(page.getByRole('heading'), 'Sign in to Fluvial');
  },
  UNKNOWN_CA,
);
