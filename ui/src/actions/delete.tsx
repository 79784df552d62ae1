// Deletes an object of any kind. A dry run first shows whether the hub would refuse, and what it warns of.
import { useState } from 'preact/hooks';
import { command, inNamespace } from '../format.ts';
import { ApiError, json, pause, request, warningsOf, write } from '../hub/api.ts';
import { pathOf, resourceOf } from '../hub/discovery.ts';
import type { Dataset } from '../hub/kinds.ts';
import { ONCE, useLive } from '../hub/live.ts';
import { type Children, Notice, Problem } from '../parts/basics.tsx';
import { Action, ActionDialog, Check, type Closable } from '../parts/controls.tsx';
import { go, queryString } from '../route.ts';
import { LAST_COPY, lossOf, useConsent } from './consent.tsx';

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
async function removeCopies(path: string, query: string) {
  const { removing } = await write<{ removing: string[] }>('DELETE', `${path}/copies${query}`);
  for (const deadline = Date.now() + REMOVAL_TIMEOUT; Date.now() < deadline; await pause(500)) {
    const { status = {} } = await json<Dataset>(path);
    if (status.homes?.some(({ uri }) => removing.includes(uri))) {
      const refusal = status.removal?.refusal;
      // The scan that precedes a removal may find that the source is gone.
      if (refusal?.startsWith('this would lose ')) throw new ApiError(409, refusal, LAST_COPY);
      if (refusal) throw new Error(`the dataset and its copies stay: ${refusal}`);
      continue;
    }
    const newest = status.untracked?.[0];
    if (newest?.reason !== 'InUse' || !removing.includes(newest.uri)) return;
    throw new Error(`the dataset stays, because a copy was not removed: ${newest.message}`);
  }
  throw new Error('its copies are still being removed: delete it again later');
}

/** What deleting `paths` would lose, and the hub's warnings about the last of them. */
async function tryOut(paths: string[], signal: AbortSignal) {
  const attempt = (path: string, allowLoss?: string) =>
    request(`${path}${queryString({ dryRun: 'All', allowLoss })}`, { method: 'DELETE', signal });
  const losses: string[] = [];
  let warnings: string[] = [];
  for (const path of paths) {
    const response = await attempt(path).catch((error: unknown) => {
      losses.push(lossOf(error));
      return attempt(path, 'true');
    });
    warnings = warningsOf(response).filter((warning) => !warning.endsWith(' is given up'));
  }
  return { loss: losses.join(' ') || undefined, warnings };
}

function DeleteDialog({ kind, namespace, name, noun, then, hasCopies, children, close }: Target & Closable) {
  const path = pathOf(kind, namespace, name);
  const [removes, setRemoves] = useState(false);
  const paths = removes ? [`${path}/copies`, path] : [path];
  const trial = useLive(`delete ${paths.join()}`, (signal) => tryOut(paths, signal), ONCE);
  const consent = useConsent('Give that up for good', trial.data?.loss);
  const run = async () => {
    const query = queryString({ allowLoss: consent.allowLoss });
    if (removes) await removeCopies(path, query);
    await write('DELETE', `${path}${query}`);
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
      blocked={!trial.data || consent.isMissing}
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
      {trial.data?.warnings
        .filter((warning) => !(removes && / cop(y|ies) stays?\b/.test(warning)))
        .map((warning) => (
          <Notice tone="warn">{warning}</Notice>
        ))}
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
