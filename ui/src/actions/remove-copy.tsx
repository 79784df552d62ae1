// Removes the files of a dataset's copies: those in one Storage, or all before the dataset is deleted.
import { command, inNamespace } from '../format.ts';
import { ApiError, json, pause, write } from '../hub/api.ts';
import { pathOf } from '../hub/discovery.ts';
import type { Dataset, DatasetName, Operation } from '../hub/kinds.ts';
import { type Live, ONCE, useLive } from '../hub/live.ts';
import { Notice, Problem } from '../parts/basics.tsx';
import { Action, ActionDialog, type Closable } from '../parts/controls.tsx';
import { queryString } from '../route.ts';
import { LAST_COPY, useConsent, wouldLose } from './consent.tsx';
import { startVerification } from './migrate.ts';

/** The hub's answer to a removal: the URIs of the copies, and the last copies that go with them. */
interface Removal {
  removing: string[];
  lost: string | null;
}

const TIMEOUT = 600_000;
const pathOfDataset = ({ namespace, name }: DatasetName) => pathOf('Dataset', namespace, name);

/** Asks the hub what a removal would do. Without a dataset, nothing is asked. */
export function useRemoval(dataset?: DatasetName, storage?: string): Live<Removal> {
  const path =
    dataset && `${pathOfDataset(dataset)}/copies${queryString({ storage, dryRun: 'All', allowLoss: 'true' })}`;
  const live = useLive(path ?? null, (signal) => json<Removal>(path ?? '', { method: 'DELETE', signal }), ONCE);
  return live.outdated ? {} : live;
}

export const Removing = ({ live }: { live: Live<Removal> }) => (
  <>
    <Problem error={live.error} />
    {live.data?.removing.map((uri) => (
      <Notice tone="warn">the files at {uri} are removed</Notice>
    ))}
  </>
);

/** Returns once the files are gone. If the hub first wants a copy that stays to be verified, this verifies it. */
export async function removeCopies(dataset: DatasetName, options: { storage?: string; allowLoss?: string }) {
  const [path, deadline, verified] = [pathOfDataset(dataset), Date.now() + TIMEOUT, new Set<string>()];
  const ask = () => write<Removal>('DELETE', `${path}/copies${queryString(options)}`);
  const { removing } = await ask();
  for (let verification: string | undefined; Date.now() < deadline; await pause(500)) {
    const phase = verification && (await json<Operation>(verification)).status?.phase;
    const { status = {} } = await json<Dataset>(path);
    if (verification) {
      // The dataset is in use until a moment after the verification has ended.
      if (!/^(Complete|Failed|Cancelled)$/.test(phase ?? '') || status.operationRef?.DataMigrate) continue;
      verification = undefined;
      await ask();
    } else if (status.homes?.some(({ uri }) => removing.includes(uri))) {
      const { refusal, verify } = status.removal ?? {};
      if (!refusal) continue;
      // The scan that precedes a removal may find that the source is gone.
      if (refusal.startsWith('this would lose ')) throw new ApiError(409, refusal, LAST_COPY);
      const storage = verify?.find((it) => !verified.has(it));
      if (!storage) throw new Error(`nothing was removed: ${refusal}`);
      verified.add(storage);
      verification = await startVerification(dataset, storage);
    } else {
      const newest = status.untracked?.[0];
      if (newest?.reason !== 'InUse' || !removing.includes(newest.uri)) return;
      throw new Error(`a copy was not removed: ${newest.message}`);
    }
  }
  throw new Error('the copies are still being checked or removed: try again later');
}

type Copy = DatasetName & { storage: string };

function RemoveCopyDialog({ storage, close, ...dataset }: Copy & Closable) {
  const removal = useRemoval(dataset, storage);
  const consent = useConsent('Give that up for good', wouldLose(removal.data?.lost));
  const options = ['--from', storage, ...consent.flags, ...inNamespace(dataset.namespace)];
  return (
    <ActionDialog
      title={`Remove the copy of ${dataset.name} in ${storage}`}
      verb="Remove it"
      danger
      blocked={!removal.data || consent.isMissing}
      command={command('dataset', 'remove-copy', dataset.name, ...options)}
      close={close}
      run={() => removeCopies(dataset, { storage, allowLoss: consent.allowLoss }).catch(consent.ask)}
    >
      <p>Fluvial first checks that the source or another copy has the files, and may verify that copy.</p>
      <Removing live={removal} />
      {consent.question}
    </ActionDialog>
  );
}

export const RemoveCopy = ({ storage, ...dataset }: Copy) => (
  <Action label="Remove" style="small" right={{ verb: 'delete', resource: 'datasets/copies', ...dataset }}>
    {(close) => <RemoveCopyDialog {...{ ...dataset, storage, close }} />}
  </Action>
);
