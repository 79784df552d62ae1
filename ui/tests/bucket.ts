// A dataset whose source is a bucket.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { button, link, panel, shows, table } from './browser.ts';
import { fleet, pageTest } from './context.ts';
import { fluvial, startMinio, visit } from './fleet.ts';

const SVG = '<svg xmlns="http://www.w3.org/2000/svg" width="9" height="9"/>';

pageTest("a bucket's files are listed, previewed and downloaded", '', async (page) => {
  const minio = await startMinio(`${fleet.folder}/source-bucket`);
  const objects = {
    'notes.txt': Buffer.from('from the bucket'),
    'picture.svg': Buffer.from(SVG),
    'values.parquet': readFileSync('tests/values.parquet'),
    'weights.bin': randomBytes(9 << 20),
    'year 2026/prices.csv': Buffer.from('name,price\nKäse,1.50\n'),
  };
  const signed = '--aws-sigv4 aws:amz:us-east-1:s3 -u page:page-secret -H x-amz-content-sha256:UNSIGNED-PAYLOAD';
  const s3 = (method: string, key: string, input: Buffer) => {
    const url = `${minio.endpoint}/archive/data/${encodeURI(key)}`;
    execFileSync('curl', ['-fsS', ...signed.split(' '), '-X', method, '--data-binary', '@-', url], { input });
  };
  try {
    for (const [key, contents] of Object.entries(objects)) s3('PUT', key, contents);
    const options = Object.values(minio.fields).flatMap((text) => text.split('\n').flatMap((it) => ['--option', it]));
    await fluvial('dataset', 'create', 'bucket', '--source', 's3://archive/data', ...options, '--wait');
    await visit(page, 'datasets/default/bucket/files');
    const names = await page.locator('a.entry').allInnerTexts();
    assert.deepEqual(names.sort(), ['notes.txt', 'picture.svg', 'values.parquet', 'weights.bin', 'year 2026']);

    await link(page, 'notes.txt').click();
    await shows(page.locator('pre'), 'from the bucket');
    await link(page, 'picture.svg').click();
    await page.getByRole('img', { name: 'Preview of picture.svg' }).evaluate((it: HTMLImageElement) => it.decode());
    await link(page, 'values.parquet').click();
    await table(page, 'Rows of the file').locator('tbody tr').first().waitFor();
    for (const name of ['values.parquet', 'weights.bin'] as const) {
      await link(page, name).click();
      const [saved] = await Promise.all([page.waitForEvent('download'), button(panel(page, name), 'Download').click()]);
      assert.equal(saved.suggestedFilename(), name);
      assert.ok(readFileSync(await saved.path()).equals(objects[name]), name);
    }
    await link(page, 'year 2026').click();
    await link(page, 'prices.csv').click();
    await shows(table(page, 'Rows of the file'), /Käse1\.5/);
    assert.doesNotMatch(await page.content(), /page-secret/);

    // An object that has left the bucket is that file's error, and not an outage of the hub.
    s3('DELETE', 'weights.bin', Buffer.alloc(0));
    await visit(page, 'datasets/default/bucket/files?file=weights.bin');
    await panel(page, 'weights.bin').getByRole('alert').waitFor();
    assert.equal(await page.getByText('may be out of date').count(), 0);
    await fluvial('delete', 'dataset', 'bucket');
    await shows(page.getByRole('alert'), 'The dataset bucket has been deleted.');
  } finally {
    minio.stop();
  }
});
