// Pauses, resumes and cancels an operation, and changes its bandwidth limit.
import { useState } from 'preact/hooks';
import { command, inNamespace } from '../format.ts';
import { write } from '../hub/api.ts';
import { pathOf, resourceOf } from '../hub/discovery.ts';
import type { Operation } from '../hub/kinds.ts';
import { Action, ActionDialog, type Closable } from '../parts/controls.tsx';
import { BandwidthField, bandwidthIn, bandwidthText } from './limits.tsx';

const CONTROLS = {
  Pause: { spec: { pause: true }, effect: 'It keeps its progress until it is resumed. A job in a pod starts over.' },
  Resume: { spec: { pause: false }, effect: 'It goes on from where it was paused.' },
  Cancel: {
    spec: { cancel: true },
    effect: 'It cannot be resumed. A migration’s unfinished copy is removed; a sync’s copy and cached files stay.',
  },
};

function LimitDialog({ operation: { kind, metadata, spec, status }, close }: Closable & { operation: Operation }) {
  const { namespace, name } = metadata;
  const [text, setText] = useState(bandwidthText(spec.bytesPerSecond));
  const patch = { spec: { bytesPerSecond: bandwidthIn(text) ?? null } };
  return (
    <ActionDialog
      title={`Limit the bandwidth of ${name}`}
      verb="Save"
      close={close}
      run={() => write('PATCH', pathOf(kind, namespace, name), patch)}
    >
      <p>
        Leave it empty to lift the limit. Links still apply.{' '}
        {(status?.targets ?? status?.runs) &&
          'What is being copied now keeps its limit, unless you change that on its own screen.'}
      </p>
      <BandwidthField value={text} change={setText} />
    </ActionDialog>
  );
}

export function OperationControls({ operation }: { operation: Operation }) {
  const { kind, metadata, spec } = operation;
  const { namespace, name } = metadata;
  if (spec.cancel) return null;
  return (
    <>
      {kind === 'DataMigrate' && (!!spec.bytesPerSecond || ['sync', 'copy', 'move'].includes(spec.mode ?? 'copy')) && (
        <Action label="Bandwidth…" right={{ verb: 'patch', resource: resourceOf(kind), namespace, name }}>
          {(close) => <LimitDialog operation={operation} close={close} />}
        </Action>
      )}
      {([spec.pause ? 'Resume' : 'Pause', 'Cancel'] as const).map((verb) => (
        <Action key={verb} label={verb} right={{ verb: 'patch', resource: resourceOf(kind), namespace, name }}>
          {(close) => (
            <ActionDialog
              title={`${verb} ${name}`}
              verb={`${verb} it`}
              danger={verb === 'Cancel'}
              command={command('op', verb.toLowerCase(), name, ...inNamespace(namespace))}
              close={close}
              run={() => write('PATCH', pathOf(kind, namespace, name), { spec: CONTROLS[verb].spec })}
            >
              <p>{CONTROLS[verb].effect}</p>
            </ActionDialog>
          )}
        </Action>
      ))}
    </>
  );
}
