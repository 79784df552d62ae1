// Syncs a dataset to a Storage. The button works only after a dry run has shown the plan and its price.
import { useState } from 'preact/hooks';
import { amount, bytes, command, duration, inNamespace, place } from '../format.ts';
import { json, lines, pause, request } from '../hub/api.ts';
import { type Dataset, type DatasetName, hasEnded, type Operation } from '../hub/kinds.ts';
import { ONCE, useLive } from '../hub/live.ts';
import { contains, useSql, where } from '../hub/sql.ts';
import { Facts, Notice, Problem } from '../parts/basics.tsx';
import { ActionDialog, Check, type Closable, Field, useSettled } from '../parts/controls.tsx';
import { MAX_REPORTED, type ReportedFile, ReportedFiles } from '../parts/details.tsx';
import { changesText, PlanDetails } from '../parts/transfer.tsx';
import { start, startDryRun } from './migrate.ts';

interface Storage {
  name: string;
  cloud: string | null;
  region: string | null;
  cluster: string | null;
  price: number | null;
}

const PLAN_TIMEOUT = 3600_000;
const MAX_STORAGES = 12;

async function dryRun(dataset: DatasetName, spec: object, signal: AbortSignal, report: (message?: string) => void) {
  const path = await startDryRun(dataset, spec);
  try {
    const deadline = Date.now() + PLAN_TIMEOUT;
    for (let wait = 150; Date.now() < deadline; wait = Math.min(2000, wait * 1.5)) {
      await pause(wait);
      const operation = await json<Operation>(path, { signal });
      const { phase, message, plan, changes } = operation.status ?? {};
      report(message);
      if (!hasEnded(operation)) continue;
      if (phase !== 'Complete' || !plan) throw new Error(message);
      // Naming the files needs a right of its own.
      const files = await lines<ReportedFile>(`${path}/report`, signal, MAX_REPORTED).catch(() => []);
      return { plan, changes, message, files };
    }
    throw new Error('there is no plan after an hour');
  } finally {
    request(path, { method: 'DELETE' }).catch(() => undefined);
  }
}

export function SyncDialog({ dataset: { metadata, status }, close }: Closable & { dataset: Dataset }) {
  const { namespace, name } = metadata;
  const [search, setSearch] = useState<string>();
  const [target, setTarget] = useState<Storage>();
  const [path, setPath] = useState('');
  const [limit, setLimit] = useState('');
  const [follows, setFollows] = useState(false);
  const [activity, setActivity] = useState<string>();

  const words = useSettled(search ?? '');
  const storages = useSql<Storage>(
    `select name, cloud, region, cluster, price_per_gb_month as price from storages${where(words && contains(['name', 'cloud', 'region'], words))} order by cloud, name limit ${MAX_STORAGES}`,
    ONCE,
  );
  // The hub shows Storages only to those who may list them. Others can still name one.
  const choices =
    storages.data?.length === 0 && words
      ? [{ name: words, cloud: null, region: null, cluster: null, price: null }]
      : (storages.data ?? []);
  const settledPath = useSettled(path);
  const spec = { mode: 'sync', to: { storage: { name: target?.name, path: settledPath || undefined } } };
  const planned = useLive(
    target ? JSON.stringify(spec) : null,
    (signal) => dryRun(metadata, spec, signal, setActivity),
    ONCE,
  );
  const result = planned.outdated || path !== settledPath ? undefined : planned.data;

  const options = [
    ...(path ? ['--path', path] : []),
    ...(limit ? ['--max-cost', limit] : []),
    ...(follows ? ['--follow'] : []),
  ];
  return (
    <ActionDialog
      title={`Sync ${name}`}
      verb="Start the sync"
      command={command('sync', name, '--to', target?.name ?? 'STORAGE', ...options, ...inNamespace(namespace))}
      blocked={!result}
      close={close}
      run={() =>
        start(metadata, { ...spec, maxCost: limit ? Number(limit) : undefined, follow: follows ? {} : undefined })
      }
    >
      <p class="dim">Choose a Storage to see the plan and its price. Nothing is copied until you start.</p>
      {(search !== undefined || storages.data?.length === 0 || storages.data?.length === MAX_STORAGES) && (
        <Field label="Storage" value={search ?? ''} change={setSearch} />
      )}
      <Problem error={storages.error} />
      <fieldset class="choices" aria-label="Target">
        {choices.map((storage) => (
          <label key={storage.name}>
            <input
              type="radio"
              name="storage"
              checked={storage.name === target?.name}
              onChange={() => setTarget(storage)}
            />
            <span>
              <strong>{storage.name}</strong>
              <small>{place(storage)}</small>
            </span>
          </label>
        ))}
      </fieldset>
      <Problem error={planned.error} />
      {target && !result && !planned.error && (
        <Notice tone="busy" title="Planning">
          <span aria-busy="true">{activity}</span>
        </Notice>
      )}
      {result && (
        <section class="panel plan" aria-label="Plan" aria-live="polite">
          <Facts
            of={{
              'Transfer cost': result.plan.cost == null ? 'unknown' : amount(result.plan.cost),
              'Storage a month': target?.price != null && amount(((status?.totalBytes ?? 0) / 1e9) * target.price),
              'To copy': bytes(result.plan.bytes ?? 0),
              'At least': duration(result.plan.seconds),
            }}
          />
          {result.plan.cost == null && <Notice tone="warn">{result.plan.unpriced?.join('; ')}</Notice>}
          <PlanDetails plan={result.plan} />
          <details class="padded">
            <summary>Files: {changesText(result.changes) || 'none'}</summary>
            <p class="dim">{result.message}</p>
            <ReportedFiles rows={result.files} />
          </details>
        </section>
      )}
      <div class="pair">
        <Field
          label="Directory in the Storage"
          placeholder="That of the last sync, or the name"
          value={path}
          change={setPath}
        />
        <Field label="Cost limit" placeholder="None" pattern="\d+(\.\d+)?" value={limit} change={setLimit} />
      </div>
      <Check checked={follows} change={setFollows}>
        Keep following the source
      </Check>
    </ActionDialog>
  );
}
