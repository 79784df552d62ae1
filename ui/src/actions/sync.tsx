// Syncs a dataset to a Storage. The button works only after a dry run has shown the plan and its price.
import { useState } from 'preact/hooks';
import { command, flags, inNamespace, messageOf, numberIn, place } from '../format.ts';
import { json, pause, request } from '../hub/api.ts';
import { type DatasetName, FLEET, hasEnded, type Operation } from '../hub/kinds.ts';
import { ONCE, useLive, useObject } from '../hub/live.ts';
import { useRight } from '../hub/rights.ts';
import { contains, ofDataset, useSql, where } from '../hub/sql.ts';
import { type Children, Notice, Problem } from '../parts/basics.tsx';
import { ActionDialog, Check, type Closable, Field, useForm, useSettled } from '../parts/controls.tsx';
import { causeLines } from '../outcome.ts';
import { advises, type Control, LABELS } from '../remedies.ts';
import {
  bandwidthIn,
  bandwidthText,
  LimitFields,
  type Switched,
  switchedSpec,
  Switches,
  SYNC_SWITCHES,
} from './limits.tsx';
import { start, startDryRun } from './migrate.ts';
import { NewStorage } from './storage.tsx';
import { SyncLocations } from './sync-locations.tsx';
import { Plan, planOf } from './sync-plan.tsx';

interface Storage {
  name: string;
  cloud: string | null;
  region: string | null;
  cluster: string | null;
}

const PLAN_TIMEOUT = 3600_000;
const MAX_STORAGES = 12;
/** The fields of a spec that have a flag of the same name. */
const FLAGS =
  'maxCost maxDelete noDelete allowEmpty allowStale keep keepForeign deleteForeign deleteBefore takeOver serverSide verify parallelism priority storageClass'.split(
    ' ',
  );

type Spec = Operation['spec'] & { headers?: string[] };

async function dryRun(dataset: DatasetName, spec: Spec, signal: AbortSignal, report: (message?: string) => void) {
  const path = await startDryRun(dataset, spec);
  try {
    const deadline = Date.now() + PLAN_TIMEOUT;
    for (let wait = 150; Date.now() < deadline; wait = Math.min(2000, wait * 1.5)) {
      await pause(wait);
      const operation = await json<Operation>(path, { signal });
      report(operation.status?.message);
      if (hasEnded(operation)) return await planOf(operation, path, signal);
    }
    throw new Error('there is no plan after an hour');
  } finally {
    request(path, { method: 'DELETE' }).catch(() => undefined);
  }
}

function Targets({ target, choose, children }: Children & { target: string; choose: (name: string) => void }) {
  const [search, setSearch] = useState<string>();
  const words = useSettled(search?.trim() ?? '');
  const mayList = useRight({ verb: 'list', resource: 'storages' });
  const { data, error } = useSql<Storage>(
    `select name, cloud, region, cluster from storages${where(words && contains(['name', 'cloud', 'region'], words))} order by cloud, name limit ${MAX_STORAGES}`,
  );
  // SQL has the Storages only for those who may list them all. A team gets its own from the API, and can still name one.
  const granted = useObject<{ items: { metadata: { name: string } }[] }>(
    mayList === false ? `${FLEET}/storages?visible=true` : null,
    ONCE,
  );
  const own = (granted.data?.items ?? []).map((it) => it.metadata.name).filter((name) => name.includes(words));
  const named = [...new Set([...own, target, mayList === false ? words : ''])].filter(
    (name) => name && !data?.some((it) => it.name === name),
  );
  const choices = [...(data ?? []), ...named.map((name) => ({ name, cloud: null }))];
  const isFirst = mayList && !words && data?.length === 0;
  return (
    <>
      <div class="line">
        <p class="dim">
          {isFirst
            ? 'There is no Storage yet. Create one: a folder or bucket that holds the copy.'
            : 'Choose a Storage to see the plan and its price. Nothing is copied until you start.'}
        </p>
        {children}
        <NewStorage style={isFirst ? 'primary' : undefined} created={choose} />
      </div>
      {(search !== undefined || mayList === false || data?.length === MAX_STORAGES) && (
        <Field
          label="Storage"
          hint={mayList ? undefined : 'Those that you may use are below. You can also type the name of one.'}
          value={search ?? ''}
          change={setSearch}
        />
      )}
      <Problem error={error} />
      <fieldset class="choices" aria-label="Target">
        {choices.map((storage) => (
          <label key={storage.name}>
            <input
              type="radio"
              name="storage"
              checked={storage.name === target}
              onChange={() => choose(storage.name)}
            />
            <span>
              <strong>{storage.name}</strong>
              <small>{place(storage)}</small>
            </span>
          </label>
        ))}
      </fieldset>
    </>
  );
}

function commandOf({ namespace, name }: DatasetName, { version, to, follow, restoreArchived, ...spec }: Spec) {
  const words = flags({
    to: to?.storage?.name || 'STORAGE',
    path: to?.storage?.path,
    ...Object.fromEntries(Object.entries(spec).filter(([field]) => FLAGS.includes(field))),
    bwlimit: spec.bytesPerSecond && `${bandwidthText(spec.bytesPerSecond)}M`,
    follow: !!follow,
    interval: follow?.intervalSeconds && `${follow.intervalSeconds}s`,
  });
  for (const header of spec.headers ?? []) words.push('--header', header);
  if (restoreArchived) words.push(`--restore-archived=${restoreArchived}`);
  return command('sync', version ? `${name}@${version}` : name, ...words, ...inNamespace(namespace));
}

/** `given` has the version on the screen, or the settings of a sync that is tried again. */
export function SyncDialog({ close, given: initial, ...dataset }: DatasetName & Closable & { given: Spec }) {
  const [given] = useState(initial);
  const [form, field] = useForm({
    target: given.to?.storage?.name ?? '',
    path: given.to?.storage?.path ?? '',
    maxCost: String(given.maxCost ?? ''),
    maxDelete: String(given.maxDelete ?? ''),
    bandwidth: bandwidthText(given.bytesPerSecond),
  });
  const [follows, setFollows] = useState(!!given.follow);
  const wasOn = (name: (typeof SYNC_SWITCHES)[number]) => (name === 'keepNothing' ? given.keep === '0' : !!given[name]);
  const [switches, setSwitches] = useState<Switched>(() =>
    Object.fromEntries(SYNC_SWITCHES.filter(wasOn).map((name) => [name, true])),
  );
  const [offered] = useState(() => new Set<Control>(SYNC_SWITCHES.filter(wasOn)));
  const [activity, setActivity] = useState<string>();

  const spec: Spec = {
    ...given,
    mode: 'sync',
    to: { storage: { name: form.target, path: form.path || undefined } },
    maxCost: numberIn(form.maxCost),
    maxDelete: numberIn(form.maxDelete),
    bytesPerSecond: bandwidthIn(form.bandwidth),
    ...switchedSpec(switches, given),
    follow: follows ? (given.follow ?? {}) : undefined,
  };
  const wanted = form.target && JSON.stringify(spec);
  const settled = useSettled(wanted);
  const planned = useLive(
    settled || null,
    (signal) => dryRun(dataset, JSON.parse(settled) as Spec, signal, setActivity),
    ONCE,
  );
  // The last plan stays while a field is edited, so that the form does not move.
  const result = planned.data?.storage === form.target ? planned.data : undefined;
  const isCurrent = !planned.outdated && settled === wanted;
  // A switch that the hub has advised is shown from then on. The others are folded away.
  const status = result?.status ?? {};
  const advice = [
    planned.error ? messageOf(planned.error) : '',
    status.refusal?.message,
    status.message,
    ...causeLines(status),
  ];
  for (const name of SYNC_SWITCHES) if (advice.some((text) => advises(text, name))) offered.add(name);
  if (result?.plan.archived) offered.add('restoreArchived');
  const { namespace, name } = dataset;
  const version = given.version ? `version = ${numberIn(given.version) ?? 0}` : 'current = 1';
  return (
    <ActionDialog
      title={given.version ? `Sync version ${given.version} of ${name}` : `Sync ${name}`}
      verb="Start the sync"
      command={commandOf(dataset, spec)}
      blocked={!result || !isCurrent || !!result.refusal}
      danger={!!result?.changes.removed || !!result?.changes.replacedForeign}
      refusal={planned.error}
      close={close}
      run={() => start(dataset, spec)}
    >
      <Targets target={form.target} choose={field('target').change}>
        <SyncLocations
          label="To a URI…"
          namespace={namespace}
          source={given.version ? `${name}@${given.version}` : name}
        />
      </Targets>
      {form.target && !result && !planned.error && (
        <Notice tone="busy" title="Planning">
          <span aria-busy="true">{activity}</span>
        </Notice>
      )}
      {result && (
        <Plan
          result={result}
          isCurrent={isCurrent}
          size={`select bytes from versions where ${ofDataset(namespace, name)} and ${version}`}
        />
      )}
      <LimitFields field={field} />
      <Field of="storage.path" label={LABELS.path} placeholder="The last sync’s, or the name" {...field('path')} />
      <Switches names={SYNC_SWITCHES.filter((name) => offered.has(name))} values={switches} change={setSwitches} />
      {!given.version && (
        <Check checked={follows} change={setFollows}>
          Keep following the source
        </Check>
      )}
      <details>
        <summary>More options</summary>
        <Switches names={SYNC_SWITCHES.filter((name) => !offered.has(name))} values={switches} change={setSwitches} />
      </details>
    </ActionDialog>
  );
}
