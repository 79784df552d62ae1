// Runs a failed or cancelled operation again: a failed flow in place, any other as a new one. A sync is planned first.
import { useState } from 'preact/hooks';
import { command, inNamespace, numberIn } from '../format.ts';
import { write } from '../hub/api.ts';
import { pathOf, resourceOf, typeOf } from '../hub/discovery.ts';
import { datasetOf, type Operation } from '../hub/kinds.ts';
import { Action, ActionDialog, AMOUNT, Check, type Closable, Field } from '../parts/controls.tsx';
import { go, operationHref } from '../route.ts';
import { LABELS } from '../remedies.ts';
import { BandwidthField, bandwidthIn, bandwidthText } from './limits.tsx';
import { SyncDialog } from './sync.tsx';

/** Clears the spec fields that applied only to the earlier run. */
const ONE_TIME = { pause: undefined, cancel: undefined, takeOver: undefined, attempt: undefined };

/**
 * Whether the user can retry a failed or cancelled operation here. Scheduled operations run again by themselves, parts
 * are retried with their parent, and operations that a member cluster created must be created again there.
 */
function canRetry({ metadata: { labels = {}, ownerReferences = [] }, spec, status }: Operation): boolean {
  const isPart = 'fluvial.io/target-of' in labels || ownerReferences.some(({ kind }) => kind === 'DataFlow');
  const isOwn = !isPart && !('fluvial.io/cluster' in labels) && !['Cron', 'OnEvent'].includes(spec.policy ?? '');
  return isOwn && ['Failed', 'Cancelled'].includes(status?.phase ?? '');
}

/**
 * The settings for retrying a sync. A CopyRule's limits are dropped: they protect unattended syncs and would refuse the
 * retry too, whereas here the user reviews the plan.
 */
function syncSettings({ metadata, spec }: Operation): Operation['spec'] {
  const { to, version, keepForeign } = spec;
  const isOfRule = metadata.annotations?.['fluvial.io/copy-rule'] !== undefined;
  return isOfRule ? { to, version, keepForeign } : { ...spec, ...ONE_TIME };
}

function RetryDialog({ operation, close }: Closable & { operation: Operation }) {
  const { kind, metadata, spec, status } = operation;
  const { namespace, name, labels = {} } = metadata;
  const canRepair = spec.mode === 'verify' && !spec.oldSource;
  const [repair, setRepair] = useState(canRepair && (!!spec.repair || status?.reason === 'Damaged'));
  const [limit, setLimit] = useState(String(spec.maxCost ?? ''));
  const [bandwidth, setBandwidth] = useState(bandwidthText(spec.bytesPerSecond));
  const run = async () => {
    const created = await write<Operation>('POST', `${pathOf(kind, namespace)}?requireReferences=true`, {
      ...typeOf(kind),
      metadata: {
        generateName: metadata.generateName ?? `${name.slice(0, 40)}-`,
        labels: Object.fromEntries(Object.entries(labels).filter(([key]) => !key.includes('/'))),
      },
      spec: {
        ...spec,
        ...ONE_TIME,
        repair: repair || undefined,
        maxCost: numberIn(limit),
        bytesPerSecond: bandwidthIn(bandwidth),
      },
    });
    go(operationHref(kind, namespace, created.metadata.name));
  };
  return (
    <ActionDialog title={`Retry ${name}`} verb="Run it again" close={close} run={run}>
      <p>Starts a new operation with the same settings.</p>
      {spec.maxCost !== undefined && (
        <Field
          of="maxCost"
          label={LABELS.maxCost}
          placeholder="None"
          pattern={AMOUNT}
          value={limit}
          change={setLimit}
        />
      )}
      {!!spec.bytesPerSecond && <BandwidthField value={bandwidth} change={setBandwidth} />}
      {canRepair && (
        <Check checked={repair} change={setRepair}>
          Repair damaged files from another copy or the source
        </Check>
      )}
    </ActionDialog>
  );
}

function FlowDialog({ operation: { kind, metadata, spec }, close }: Closable & { operation: Operation }) {
  const { namespace, name } = metadata;
  const patch = { spec: { attempt: (spec.attempt ?? 0) + 1 } };
  return (
    <ActionDialog
      title={`Retry ${name}`}
      verb="Run it again"
      command={command('flow', 'retry', name, ...inNamespace(namespace))}
      close={close}
      run={() => write('PATCH', pathOf(kind, namespace, name), patch)}
    >
      <p>Runs the failed steps again, and those that depend on them.</p>
    </ActionDialog>
  );
}

export function Retry({ operation }: { operation: Operation }) {
  const { kind, metadata, spec } = operation;
  const [namespace, name] = [metadata.namespace, datasetOf(operation)];
  if (!canRetry(operation)) return null;
  const isInPlace = kind === 'DataFlow' && !spec.cancel;
  const Dialog = isInPlace ? FlowDialog : RetryDialog;
  const right = isInPlace ? { verb: 'patch', name: metadata.name } : { verb: 'create' };
  return (
    <Action label="Retry…" style="primary" right={{ ...right, resource: resourceOf(kind), namespace }}>
      {(close) =>
        name && spec.mode === 'sync' && spec.to?.storage && !spec.dryRun ? (
          <SyncDialog {...{ namespace, name, close }} given={syncSettings(operation)} />
        ) : (
          <Dialog operation={operation} close={close} />
        )
      }
    </Action>
  );
}
