// Starts what the tests and the pictures need: a fleet, `fluvial ui`, and Chromium.
import { execFile, spawn } from 'node:child_process';
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { createInterface } from 'node:readline';
import { promisify } from 'node:util';
import { type BrowserContext, chromium, type Page } from 'playwright-core';

export const PROGRAM = process.env.FLUVIAL_BIN ?? 'fluvial';
/** Generous, because other tests keep the machine busy. */
export const DEADLINE = 120_000;

export async function fluvial(...words: string[]): Promise<string> {
  return (await promisify(execFile)(PROGRAM, words, { timeout: 5 * DEADLINE })).stdout;
}

export const query = async <Row>(sql: string) => JSON.parse(await fluvial('query', '-o', 'json', sql)) as Row[];

/** Waits until a query has a row. */
export async function until(sql: string) {
  for (const end = Date.now() + DEADLINE; (await query(sql)).length === 0;) {
    if (Date.now() > end) throw new Error(`no row in time: ${sql}`);
    await new Promise((done) => setTimeout(done, 500));
  }
}

/** Runs `fluvial demo --keep` or `fluvial up`, and points all later commands at that fleet. */
export async function startFleet(contents: 'sample' | 'empty' = 'sample') {
  const home = mkdtempSync(join(tmpdir(), 'fluvial-'));
  const folder = join(home, 'demo');
  Object.assign(process.env, { HOME: home, FLUVIAL_KUBECONFIG: join(folder, 'fleet/kubeconfig') });
  const stop = async () => {
    await fluvial('down', '--data-dir', join(folder, 'fleet'));
    rmSync(home, { recursive: true, force: true });
  };
  // The fleet is detached, and would outlive an interrupted run.
  for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => void stop().finally(() => process.exit(1)));
  const sample = ['demo', '--keep', '--data-dir', folder];
  const empty = [
    'up',
    '--detach',
    '--data-dir',
    join(folder, 'fleet'),
    '--listen',
    '127.0.0.1:0',
    '--members',
    'local',
  ];
  await fluvial(...{ sample, empty }[contents]).catch(async (error: unknown) => {
    await stop();
    throw error;
  });
  return { folder, stop };
}

export async function freeAddress() {
  const probe = createServer();
  await new Promise<void>((done) => probe.listen(0, '127.0.0.1', done));
  const address = `127.0.0.1:${(probe.address() as AddressInfo).port}`;
  await new Promise((done) => probe.close(done));
  return address;
}

/** Runs MinIO with the bucket `archive`, and returns the texts of a form's options and credentials. */
export async function startMinio(folder: string) {
  mkdirSync(join(folder, 'archive'), { recursive: true });
  const address = await freeAddress();
  const env = {
    ...process.env,
    MINIO_BROWSER: 'off',
    MINIO_UPDATE: 'off',
    MINIO_CI_CD: '1',
    MINIO_ROOT_USER: 'page',
    MINIO_ROOT_PASSWORD: 'page-secret',
  };
  const child = spawn('minio', ['server', '--address', address, folder], { env, stdio: 'ignore' });
  child.unref();
  const stop = () => child.kill('SIGKILL');
  process.once('exit', stop);
  const isReady = async () => (await fetch(`http://${address}/minio/health/cluster`).catch(() => undefined))?.ok;
  for (const end = Date.now() + DEADLINE; !(await isReady());) {
    if (Date.now() > end) throw new Error('MinIO did not start');
    await new Promise((done) => setTimeout(done, 200));
  }
  return {
    stop,
    endpoint: `http://${address}`,
    fields: { Options: `endpoint=http://${address}`, Credentials: 'access_key_id=page\nsecret_access_key=page-secret' },
  };
}

/** Runs `fluvial ui`. Each of its links signs one browser in, after which it prints the next. */
export async function startUi(words: string[], environment: Record<string, string> = {}) {
  const flags = environment.BROWSER ? [] : ['--no-browser'];
  const child = spawn(PROGRAM, ['ui', ...flags, ...words], { env: { ...process.env, ...environment } });
  process.once('exit', () => child.kill());
  let errors = '';
  child.stderr.on('data', (text: Buffer) => (errors += text.toString()));
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  const read = async (deadline = DEADLINE) => {
    const timer = deadline ? setTimeout(() => child.kill(), deadline) : undefined;
    const line = await lines.next().finally(() => clearTimeout(timer));
    if (line.done) throw new Error(`fluvial ui printed no link: ${errors}`);
    return line.value;
  };
  const unused = [await read()];
  return {
    origin: new URL(unused[0] ?? '').origin,
    /** A deadline of 0 is none. */
    nextLink: async (deadline?: number) => unused.pop() ?? read(deadline),
    stop: () => child.kill(),
  };
}

/** The headless shell is Chromium without its own user interface, which would take more processor time than the page. */
export function startBrowser() {
  const onPath = process.env.PATH?.split(delimiter).map((folder) => join(folder, 'chromium-headless-shell'));
  const executablePath = process.env.CHROMIUM ?? onPath?.find((path) => existsSync(path));
  if (!executablePath)
    throw new Error('chromium-headless-shell is not on PATH: run tests/bed/install chromium, or set CHROMIUM');
  return chromium.launch({ executablePath, args: ['--disable-gpu', '--disable-quic', '--font-render-hinting=none'] });
}

/** With BUNDLE_FROM_DISK set, the browser gets the files in dist/, with the hub's headers. */
export async function chooseBundle(context: BrowserContext) {
  if (!process.env.BUNDLE_FROM_DISK) return;
  await context.route(/\/ui\/\w+\.(js|css)$/, async (route) => {
    const name = new URL(route.request().url()).pathname.replace('/ui/', '');
    await route.fulfill({ response: await route.fetch(), body: readFileSync(`dist/${name}`) });
  });
}

/** Waits until the page shows every answer that it has asked for. */
export async function settled(page: Page) {
  await page.locator('h1').waitFor();
  // A panel that has loaded may add others, so it takes several quiet frames in a row.
  await page.evaluate(async (deadline) => {
    for (let quiet = 0, end = performance.now() + deadline; quiet < 5;) {
      if (performance.now() > end) throw new Error('the page is still loading');
      await new Promise(requestAnimationFrame);
      quiet = document.querySelector('[aria-busy=true]') ? 0 : quiet + 1;
    }
  }, DEADLINE);
}

export async function visit(page: Page, address: string) {
  await page.goto(`${page.url().replace(/#.*/, '')}#/${address}`);
  await settled(page);
}
