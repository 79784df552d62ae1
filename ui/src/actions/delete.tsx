// Deletes an object of any kind. A dry run first shows whether the hub would refuse, and what it warns of.
import { useState } from 'preact/hooks';
import { command, inNamespace } from '../format.ts';
import { json, pause, request, warningsOf, write } from '../hub/api.ts';
import { pathOf, resourceOf } from '../hub/discovery.ts';
import { condition, type Dataset } from '../hub/kinds.ts';
import { ONCE, useLive } from '../hub/live.ts';
import { type Children, Notice, Problem } from '../parts/basics.tsx';
import { Action, ActionDialog, Check, type Closable } from '../parts/controls.tsx';
import { go } from '../route.ts';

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

const REMOVAL_TIMEOUT = 600_000;

/** Returns once the files are gone. The hub checks first that they are the dataset's alone. */
async function removeCopies(path: string) {
  const { removing } = await write<{ removing: string[] }>('DELETE', `${path}/copies`);
  for (const deadline = Date.now() + REMOVAL_TIMEOUT; Date.now() < deadline; await pause(500)) {
    const { status = {} } = await json<Dataset>(path);
    if (status.homes?.some(({ uri }) => removing.includes(uri))) {
      if (status.removal?.refusal) throw new Error(`the dataset and its copies stay: ${status.removal.refusal}`);
      continue;
    }
    const newest = status.untracked?.[0];
    if (newest && !removing.includes(newest.uri)) return;
    // An older hub writes only the condition, which has the reason of the newest untracked copy.
    const { reason, message = '' } = newest ?? condition(status, 'UntrackedCopies') ?? {};
    if (reason !== 'InUse') return;
    throw new Error(`the dataset stays, because a copy was not removed: ${message}`);
  }
  throw new Error('its copies are still being removed: delete it again later');
}

function DeleteDialog({ kind, namespace, name, noun, then, hasCopies, children, close }: Target & Closable) {
  const path = pathOf(kind, namespace, name);
  const [removes, setRemoves] = useState(false);
  const trial = useLive(
    `delete ${path}`,
    async (signal) => warningsOf(await request(`${path}?dryRun=All`, { method: 'DELETE', signal })),
    ONCE,
  );
  const run = async () => {
    if (removes) await removeCopies(path);
    await write('DELETE', path);
    if (then) go(then);
  };
  const options = [...(removes ? ['--remove-copies'] : []), ...(namespace ? inNamespace(namespace) : [])];
  return (
    <ActionDialog
      title={`Delete the ${noun} ${name}`}
      verb="Delete it"
      danger
      blocked={!trial.data}
      command={command('delete', kind.toLowerCase(), name, ...options)}
      close={close}
      run={run}
    >
      <p>{children}</p>
      {hasCopies && (
        <Check checked={removes} change={setRemoves}>
          Also remove the files of its copies
        </Check>
      )}
      <Problem error={trial.error} />
      {removes ? (
        <Notice tone="bad" title="This cannot be undone">
          Whatever only the copies have is lost: tagged versions, and all files if the source is gone.
        </Notice>
      ) : (
        trial.data?.map((warning) => <Notice tone="warn">{warning}</Notice>)
      )}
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
