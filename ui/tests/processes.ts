// A fleet whose hubs and agents are processes of their own, so that a test can kill each of them.
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { DEADLINE, fluvial, freeAddress, PROGRAM, startUi, until } from './fleet.ts';

/** Repeats `check` until it passes. At the deadline, its last error is thrown. */
export async function eventually<T>(check: () => Promise<T>): Promise<T> {
  for (const end = Date.now() + DEADLINE; ;) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > end) throw error;
      await new Promise((done) => setTimeout(done, 300));
    }
  }
}

function startProcess(...words: string[]) {
  let child: ChildProcess | undefined;
  const start = () => void (child ??= spawn(PROGRAM, words, { stdio: 'ignore' }));
  const kill = async () => {
    const ended = child?.kill('SIGKILL') && once(child, 'exit');
    child = undefined;
    if (ended) await ended;
  };
  start();
  return { start, kill, isRunning: () => !!child };
}

export type Process = ReturnType<typeof startProcess>;

/** Starts one hub, and points all later commands at it. */
export async function startProcesses() {
  const folder = mkdtempSync(join(tmpdir(), 'fluvial-'));
  const kubeconfig = join(folder, 'kubeconfig');
  Object.assign(process.env, { HOME: folder, FLUVIAL_KUBECONFIG: kubeconfig });
  const stops: (() => unknown)[] = [];
  const stopAll = () => Promise.all(stops.map((stop) => stop()));
  const onExit = () => void stopAll();
  process.once('exit', onExit);
  const run = (role: string, name: string) => {
    const started = startProcess(role, 'run', '--data-dir', join(folder, name));
    stops.push(started.kill);
    return started;
  };
  const listen = await freeAddress();
  const url = `https://${listen}`;
  await fluvial('hub', 'init', '--data-dir', join(folder, 'hub'), '--listen', listen, '--kubeconfig', kubeconfig);
  const hub = run('hub', 'hub');
  const add = async (role: string, name: string, ofToken: string[], ofJoin: string[]) => {
    const token = (await eventually(() => fluvial('token', 'create', '-o', 'name', ...ofToken))).trim();
    await fluvial(role, 'join', '--hub', url, '--token', token, '--data-dir', join(folder, name), ...ofJoin);
    return run(role, name);
  };
  return {
    folder,
    url,
    hub,
    addHub: async (name: string) => add('hub', name, ['--hub'], ['--listen', await freeAddress()]),
    async addAgent(name: string) {
      const agent = await add('member', name, ['--cluster', name], []);
      await until(`select 1 from clusters where name = '${name}' and state = 'Ready'`);
      return agent;
    },
    /** Creates a dataset with the one file `NAME.txt`. */
    async addDataset(name: string, cluster: string) {
      const source = join(folder, 'sources', name);
      mkdirSync(source, { recursive: true });
      writeFileSync(join(source, `${name}.txt`), `the text of ${name}`);
      await fluvial('dataset', 'create', name, '--source', source, '--cluster', cluster, '--wait');
    },
    async startUi(...words: string[]) {
      const ui = await startUi(words);
      stops.push(ui.stop);
      return ui;
    },
    async stop() {
      process.off('exit', onExit);
      await stopAll();
      rmSync(folder, { recursive: true, force: true });
    },
  };
}
