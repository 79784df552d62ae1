// Syncs from or to a URI. The hub decides which dataset and Storage that means.
//
// The plan is made only on request, so that no keys are sent to an address that is still being typed.
import { useState } from 'preact/hooks';
import { command, flags, inNamespace, numberIn } from '../format.ts';
import { ApiError, json, write } from '../hub/api.ts';
import { typeOf } from '../hub/discovery.ts';
import { FLEET, type Operation } from '../hub/kinds.ts';
import { ONCE, useLive } from '../hub/live.ts';
import { Notice } from '../parts/basics.tsx';
import { Action, ActionDialog, Check, type Closable, Field, useForm } from '../parts/controls.tsx';
import { go, operationHref } from '../route.ts';
import { withControls } from '../remedies.ts';
import { bandwidthIn, LimitFields, type Switched, switchedSpec, Switches, SYNC_SWITCHES } from './limits.tsx';
import {
  FilterFields,
  filterFlags,
  filtersOf,
  OptionFields,
  optionFlags,
  optionsOf,
  parseOptions,
  uriOf,
} from './location.tsx';
import { Plan, planOf } from './sync-plan.tsx';

interface Answer {
  notes: string[];
  warnings: string[];
  sync: Operation;
  /** For a dry run: the paths below which the reports of files are, by operation. */
  reports?: Record<string, string>;
}

interface Given {
  namespace: string;
  source?: string;
}

const TEXTS = { target: '', exclude: '', include: '', maxDelete: '', maxCost: '', bandwidth: '', ...optionsOf() };

type Form = typeof TEXTS & Required<Given>;
type Chosen = Switched & { follow?: boolean };

const route = (form: Form) => `${FLEET}/namespaces/${encodeURIComponent(form.namespace)}/locations`;

function requestOf(form: Form, { followLinks, follow, ...switches }: Chosen) {
  const { options, secrets } = parseOptions(form);
  const source = uriOf(form.source);
  const spec = {
    ...switchedSpec(switches),
    mode: 'sync',
    version: /^[^/:@]+@(.+)$/.exec(source)?.[1],
    follow: follow ? {} : undefined,
    maxDelete: numberIn(form.maxDelete),
    maxCost: numberIn(form.maxCost),
    bytesPerSecond: bandwidthIn(form.bandwidth),
  };
  return {
    sources: [source],
    targets: [uriOf(form.target)],
    options,
    secretOptions: secrets,
    ...filtersOf(form),
    followLinks,
    sync: { ...typeOf('DataMigrate'), metadata: {}, spec },
  };
}

async function dryRun(form: Form, switches: Chosen, signal: AbortSignal) {
  const body = { ...requestOf(form, switches), dryRun: true };
  // The hub begins to answer a long dry run before it knows the outcome, so the body may be an error.
  const answer = await json<Answer | { code: number; message: string }>(route(form), { method: 'POST', body, signal });
  if ('code' in answer) throw new ApiError(answer.code, answer.message);
  const { notes, warnings, sync, reports } = answer;
  return { notes, warnings, ...(await planOf(sync, reports?.[sync.metadata.name], signal)) };
}

function commandOf(form: Form, { keepNothing, ...switches }: Chosen) {
  const { source, target, maxDelete, maxCost, bandwidth } = form;
  return command(
    'sync',
    source || 'SOURCE',
    ...flags({
      to: target || 'TARGET',
      ...switches,
      keep: keepNothing && '0',
      maxDelete,
      maxCost,
      bwlimit: bandwidth && `${bandwidth}M`,
    }),
    ...filterFlags(form),
    ...optionFlags(form),
    ...inNamespace(form.namespace),
  );
}

function LocationsDialog({ close, namespace, source = '' }: Closable & Given) {
  const [form, field] = useForm({ ...TEXTS, namespace, source });
  const [switches, setSwitches] = useState<Chosen>({});
  const [asked, setAsked] = useState({ settings: '', attempt: 0 });
  const settings = JSON.stringify([form, switches]);
  const isAsked = asked.settings === settings;
  const planned = useLive(isAsked ? `plan ${asked.attempt}` : null, (signal) => dryRun(form, switches, signal), ONCE);
  const result = planned.outdated ? undefined : planned.data;
  const isPlanning = isAsked && !result && !planned.error;
  const run = async () => {
    if (!result) {
      setAsked({ settings, attempt: asked.attempt + 1 });
      return false;
    }
    const { sync } = await write<Answer>('POST', route(form), requestOf(form, switches));
    go(operationHref('DataMigrate', form.namespace, sync.metadata.name));
    return true;
  };
  return (
    <ActionDialog
      title="Sync with a URI"
      verb={result ? 'Start the sync' : 'Show the plan'}
      command={commandOf(form, switches)}
      blocked={isPlanning || !!result?.refusal}
      danger={!!result?.changes.removed || !!result?.changes.replacedForeign}
      refusal={planned.error}
      close={close}
      run={run}
    >
      <div class="pair three">
        <Field label="From" required placeholder="s3://raw/photos" hint="A URI or a dataset." {...field('source')} />
        <Field label="To" required placeholder="s3://archive/photos" hint="A URI or a Storage." {...field('target')} />
        <Field of="metadata.namespace" label="Namespace" required {...field('namespace')} />
      </div>
      <OptionFields field={field} />
      <details>
        <summary>Filters, limits and more</summary>
        <FilterFields field={field} />
        <LimitFields field={field} />
        <Switches names={[...SYNC_SWITCHES, 'followLinks']} values={switches} change={setSwitches} />
        <Check checked={!!switches.follow} change={(follow) => setSwitches({ ...switches, follow })}>
          Keep following the source
        </Check>
      </details>
      {isPlanning && (
        <Notice tone="busy" title="Planning">
          <span aria-busy="true">Comparing the source with the target</span>
        </Notice>
      )}
      {result?.warnings.map((warning) => (
        <Notice key={warning} tone="warn">
          {withControls(warning)}
        </Notice>
      ))}
      {result && <Plan result={result} isCurrent size="select null" />}
      {result?.notes.map((note) => (
        <p key={note} class="dim">
          {withControls(note)}
        </p>
      ))}
    </ActionDialog>
  );
}

export function SyncLocations({ label, ...given }: Given & { label: string }) {
  return (
    <Action label={label} right={{ verb: 'create', resource: 'datamigrates', namespace: given.namespace }}>
      {(close) => <LocationsDialog {...given} close={close} />}
    </Action>
  );
}
