// Makes an earlier version the current one, and follows the sources again.
import { command, inNamespace } from '../format.ts';
import { write } from '../hub/api.ts';
import { pathOf } from '../hub/discovery.ts';
import type { DatasetName } from '../hub/kinds.ts';
import { ActionDialog, type Closable } from '../parts/controls.tsx';

export function RollbackDialog({ namespace, name, close, version }: DatasetName & Closable & { version: number }) {
  return (
    <ActionDialog
      title={`Roll ${name} back to version ${version}`}
      verb="Roll back"
      command={command('dataset', 'rollback', `${name}@${version}`, ...inNamespace(namespace))}
      close={close}
      run={() => write('PUT', `${pathOf('Dataset', namespace, name)}/rollback?version=${version}`)}
    >
      <p>Readers and syncs get this version until you release it. The sources are not changed.</p>
    </ActionDialog>
  );
}

export const ReleaseDialog = ({ namespace, name, close }: DatasetName & Closable) => (
  <ActionDialog
    title={`Release the rollback of ${name}`}
    verb="Release"
    command={command('dataset', 'rollback', name, '--release', ...inNamespace(namespace))}
    close={close}
    run={() => write('DELETE', `${pathOf('Dataset', namespace, name)}/rollback`)}
  >
    <p>What the sources have becomes the current version again.</p>
  </ActionDialog>
);
