// Pauses, resumes and cancels an operation.
import { command, inNamespace } from '../format.ts';
import { write } from '../hub/api.ts';
import { pathOf, resourceOf } from '../hub/discovery.ts';
import type { Operation } from '../hub/kinds.ts';
import { Action, ActionDialog } from '../parts/controls.tsx';

const CONTROLS = {
  Pause: { spec: { pause: true }, effect: 'It keeps its progress until it is resumed. A job in a pod starts over.' },
  Resume: { spec: { pause: false }, effect: 'It goes on from where it was paused.' },
  Cancel: {
    spec: { cancel: true },
    effect: 'It cannot be resumed. A migration’s unfinished copy is removed; a sync’s copy and cached files stay.',
  },
};

export function OperationControls({ operation: { kind, metadata, spec } }: { operation: Operation }) {
  const { namespace, name } = metadata;
  if (spec.cancel) return null;
  return (
    <>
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
