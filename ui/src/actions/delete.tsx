// Deletes an object of any kind. A dry run first shows what the hub says is lost, and what goes with it.
import { useState } from 'preact/hooks';
import { command, inNamespace } from '../format.ts';
import { request, warningsOf, write } from '../hub/api.ts';
import { pathOf, resourceOf } from '../hub/discovery.ts';
import { ONCE, useLive } from '../hub/live.ts';
import { type Children, Notice, Problem } from '../parts/basics.tsx';
import { Action, ActionDialog, Check, type Closable } from '../parts/controls.tsx';
import { go, queryString } from '../route.ts';
import { useConsent, wouldLose } from './consent.tsx';
import { removeCopies, Removing, useRemoval } from './remove-copy.tsx';

interface Target extends Children {
  kind: string;
  namespace?: string;
  name: string;
  /** The word that users know this kind of object by. */
  noun: string;
  /** The address to show afterwards. */
  then?: string;
  /** Whether the object is a dataset with copies, which may be removed together with it. */
  hasCopies?: boolean;
}

function DeleteDialog({ kind, namespace = '', name, noun, then, hasCopies, children, close }: Target & Closable) {
  const path = pathOf(kind, namespace, name);
  const [removes, setRemoves] = useState(false);
  const trial = useLive(
    `delete ${path}`,
    async (signal) => {
      const response = await request(`${path}?dryRun=All&preview=true`, { method: 'DELETE', signal });
      const preview = (await response.json()) as { lost: string | null; staying: string[] };
      return { ...preview, warnings: warningsOf(response) };
    },
    ONCE,
  );
  const removal = useRemoval(removes ? { namespace, name } : undefined);
  const loss = [wouldLose(removal.data?.lost), wouldLose(trial.data?.lost)].filter(Boolean).join(' ');
  const consent = useConsent('Give that up for good', loss || undefined);
  const run = async () => {
    if (removes) await removeCopies({ namespace, name }, { allowLoss: consent.allowLoss });
    await write('DELETE', `${path}${queryString({ allowLoss: consent.allowLoss })}`);
    if (then) go(then);
  };
  const options = [
    ...(removes ? ['--remove-copies'] : []),
    ...consent.flags,
    ...(namespace ? inNamespace(namespace) : []),
  ];
  return (
    <ActionDialog
      title={`Delete the ${noun} ${name}`}
      verb="Delete it"
      danger
      blocked={!trial.data || (removes && !removal.data) || consent.isMissing}
      command={command('delete', kind.toLowerCase(), name, ...options)}
      close={close}
      run={() => run().catch(consent.ask)}
    >
      <p>{children}</p>
      {hasCopies && (
        <Check checked={removes} change={setRemoves}>
          Also remove the files of its copies
        </Check>
      )}
      <Problem error={trial.error} />
      {trial.data &&
        [...trial.data.warnings, ...(removes ? [] : trial.data.staying)].map((warning) => (
          <Notice tone="warn">{warning}</Notice>
        ))}
      <Removing live={removal} />
      {consent.question}
    </ActionDialog>
  );
}

/** The button. Its children say what the deletion does. */
export function Delete({ style, ...target }: Target & { style?: string }) {
  const { kind, namespace, name } = target;
  const right = { verb: 'delete', resource: resourceOf(kind), namespace, name };
  // The key closes the dialog if another object takes this row of a list.
  return (
    <Action key={pathOf(kind, namespace, name)} label="Delete" style={style} right={right}>
      {(close) => <DeleteDialog {...target} close={close} />}
    </Action>
  );
}
