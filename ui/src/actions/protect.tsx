// Applies the CopyRule of one dataset, only after its plan and price are shown.
import { useState } from 'preact/hooks';
import { amount, bytes, command, inNamespace, withControls } from '../format.ts';
import { hasCode, json, write } from '../hub/api.ts';
import { pathOf, typeOf } from '../hub/discovery.ts';
import type { CopyRule, DatasetName, LabelSelector, RulePlan } from '../hub/kinds.ts';
import { ONCE, useLive } from '../hub/live.ts';
import { Facts, Notice, Problem } from '../parts/basics.tsx';
import { ActionDialog, type Closable, Field, useSettled } from '../parts/controls.tsx';
import { Table } from '../parts/table.tsx';
import { datasetHref, go } from '../route.ts';
import { NewStorage } from './storage.tsx';

const price = (value?: number | null) => (value == null ? 'unknown' : amount(value));

function selectorText({ matchLabels = {}, matchExpressions = [] }: LabelSelector): string {
  const terms = matchExpressions.map(({ key, operator, values = [] }) => {
    if (operator === 'Exists' || operator === 'DoesNotExist') return operator === 'Exists' ? key : `!${key}`;
    return `${key} ${operator.toLowerCase()} (${values.join(',')})`;
  });
  return [...Object.entries(matchLabels).map((pair) => pair.join('=')), ...terms].join(',');
}

function Plan({ plan }: { plan: RulePlan }) {
  const { problem, copies = [], reasons = {}, removes = [] } = plan.items[0] ?? {};
  const { restorePoints = 0, expiringRestorePoints = 0 } = plan.items[0] ?? {};
  return (
    <>
      {problem && (
        <Notice tone="warn" title="The rule cannot be met now">
          {withControls(problem)}
        </Notice>
      )}
      {plan.warnings.map((warning) => (
        <Notice tone="warn" title="The rule protects less than before">
          {warning}
        </Notice>
      ))}
      {removes.length > 0 && (
        <Notice tone="warn" title="The rule removes copies">
          Those in {removes.join(', ')} go once the others are verified.
        </Notice>
      )}
      {expiringRestorePoints > 0 && (
        <Notice tone="warn" title="The rule gives up restore points">
          {expiringRestorePoints} of {restorePoints} are older than it keeps them.
        </Notice>
      )}
      <section class="panel plan" aria-label="Plan" aria-live="polite">
        <Facts
          of={{
            'Transfer cost': price(plan.cost),
            'Storage a month': price(plan.costPerMonth),
            'To copy at most': bytes(plan.bytes),
            'Earlier versions': bytes(copies.reduce((sum, it) => sum + (it.keptBytes ?? 0), 0)),
          }}
        />
        <Table
          label="Planned copies"
          rows={copies}
          empty="No Storage can take a copy."
          columns={[
            {
              title: 'Storage',
              class: 'fill prose',
              cell: (it) => (
                <>
                  {it.storage} {it.cloud && <span class="dim">in {it.cloud}</span>}
                </>
              ),
            },
            { title: 'Copy', class: 'wide', cell: (it) => (it.exists ? 'exists' : 'new') },
            { title: 'Transfer', class: 'number', cell: (it) => amount(it.cost) },
            { title: 'A month', class: 'number', cell: (it) => amount(it.costPerMonth) },
          ]}
        />
        {Object.keys(reasons).length > 0 && (
          <details class="padded">
            <summary>Why not the other Storages</summary>
            <ul class="reasons">
              {Object.entries(reasons).map((pair) => (
                <li>{pair.join(': ')}</li>
              ))}
            </ul>
          </details>
        )}
      </section>
    </>
  );
}

function Form({ namespace, name, old, close }: DatasetName & Closable & { old: CopyRule | null }) {
  const [copies, setCopies] = useState(String(old?.spec.copies ?? 2));
  const [spreadBy, setSpreadBy] = useState(old?.spec.spreadBy ?? '');
  const [replaceAfter, setReplaceAfter] = useState(old?.spec.replaceAfter ?? '');
  const [keep, setKeep] = useState(old?.spec.keep ?? '');
  const [storages, setStorages] = useState(old?.spec.storages?.names?.join(', ') ?? '');
  const [newStorage, setNewStorage] = useState('');

  const names = storages.split(/[\s,]+/).filter(Boolean);
  const selector = old?.spec.storages?.selector;
  const rule = {
    ...typeOf('CopyRule'),
    metadata: { namespace, name },
    spec: {
      datasets: { names: [name] },
      copies: Number(copies) || 0,
      spreadBy,
      replaceAfter,
      keep,
      storages: { names, selector },
    },
  };
  const path = pathOf('CopyRule', namespace, name);
  const settled = useSettled(JSON.stringify(rule));
  const planned = useLive(
    settled + newStorage,
    (signal) => json<RulePlan>(`${path}/plan?merge=true`, { method: 'POST', body: JSON.parse(settled), signal }),
    ONCE,
  );
  const plan = planned.outdated || settled !== JSON.stringify(rule) ? undefined : planned.data;

  // The command keeps the settings that it does not give, so it must name those that the form has emptied.
  const option = (flag: string, value: string, before?: unknown) => (value || before ? [flag, value] : []);
  const options = [
    ...option('--spread-by', spreadBy, old?.spec.spreadBy),
    ...option('--replace-after', replaceAfter, old?.spec.replaceAfter),
    ...option('--keep', keep, old?.spec.keep),
    ...names.flatMap((storage) => ['--to', storage]),
    ...option('--storage-selector', selectorText(selector ?? {}), !names.length && old?.spec.storages),
  ];
  const run = async () => {
    // The rule's status changes all the time, which is no conflict.
    const metadata = { ...old?.metadata, ...rule.metadata, resourceVersion: undefined };
    const merged = { ...rule, metadata, spec: plan?.spec };
    await (old ? write('PUT', path, merged) : write('POST', pathOf('CopyRule', namespace), merged));
    go(datasetHref(namespace, name, 'copies'));
  };
  return (
    <ActionDialog
      title={`Protect ${name}`}
      verb={old ? 'Change the rule' : 'Protect it'}
      command={command('protect', name, '--copies', copies || 'N', ...options, ...inNamespace(namespace))}
      blocked={!plan}
      close={close}
      run={run}
    >
      <p class="dim">A rule keeps verified copies up to date, with the tagged versions, and replaces a lost one.</p>
      <div class="pair">
        <Field
          of="spec.copies"
          label="Copies beside the source"
          required
          pattern="\d+"
          value={copies}
          change={setCopies}
        />
        <Field
          label="Spread by"
          placeholder="Nothing; or cloud, region, a label"
          value={spreadBy}
          change={setSpreadBy}
        />
        <Field
          of="spec.storages"
          label="Storages to choose from"
          placeholder="All"
          value={storages}
          change={setStorages}
        />
        <Field
          of="spec.replaceAfter"
          label="Replace a lost copy after"
          placeholder="1h"
          value={replaceAfter}
          change={setReplaceAfter}
        />
        <Field of="spec.keep" label="Keep restore points for" placeholder="7d" value={keep} change={setKeep} />
      </div>
      <div class="line">
        <span class="dim">Each copy needs a Storage of its own.</span>
        <NewStorage style={plan?.items[0]?.problem ? 'primary' : undefined} created={setNewStorage} />
      </div>
      <Problem error={planned.error} />
      {!plan && !planned.error && (
        <Notice tone="busy">
          <span aria-busy="true">Planning…</span>
        </Notice>
      )}
      {plan && <Plan plan={plan} />}
    </ActionDialog>
  );
}

export function ProtectDialog({ close, ...dataset }: DatasetName & Closable) {
  const path = pathOf('CopyRule', dataset.namespace, dataset.name);
  const found = useLive(
    `edit ${path}`,
    (signal) =>
      json<CopyRule>(path, { signal }).then(
        (rule) => {
          const { names = [], selector } = rule.spec.datasets;
          if (!selector && names.join() === dataset.name) return rule;
          throw new Error(`the rule ${dataset.name} selects other datasets: change it with \`fluvial apply\``);
        },
        (error: unknown) => {
          if (!hasCode(error, 404)) throw error;
          return null;
        },
      ),
    ONCE,
  );
  if (found.data !== undefined) return <Form {...dataset} old={found.data} close={close} />;
  if (!found.error) return <span aria-busy="true" />;
  return (
    <ActionDialog title={`Protect ${dataset.name}`} close={close} run={() => Promise.resolve()}>
      <Problem error={found.error} />
    </ActionDialog>
  );
}
