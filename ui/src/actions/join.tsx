// Creates a join token, and shows the command that a new cluster runs with it.
import { useState } from 'preact/hooks';
import { command } from '../format.ts';
import { write } from '../hub/api.ts';
import { FLEET } from '../hub/kinds.ts';
import { Command, Time } from '../parts/basics.tsx';
import { ActionDialog, type Closable, Field } from '../parts/controls.tsx';
import { useWarnings } from './warned.tsx';

export function JoinDialog({ close }: Closable) {
  const [cluster, setCluster] = useState('');
  const [token, setToken] = useState<{ command: string; expiresAt: string }>();
  const warned = useWarnings(cluster);
  const run = async () => {
    const creation = ['POST', `${FLEET}/tokens`, { cluster, ttlSeconds: 900 }] as const;
    if (await warned.passes(...creation)) setToken(await write<typeof token>(...creation));
    return false;
  };
  if (!token) {
    return (
      <ActionDialog
        title="Add a cluster"
        verb={warned.verb('Create a token')}
        command={command('token', 'create', '--cluster', cluster || 'NAME')}
        close={close}
        run={run}
      >
        <Field
          of="cluster"
          label="Name"
          required
          hint="Lower-case letters, digits and hyphens."
          value={cluster}
          change={setCluster}
        />
        {warned.notices}
      </ActionDialog>
    );
  }
  return (
    <ActionDialog title="Add a cluster" close={close} run={run}>
      <p>
        Run this on the machine. The token works once and expires <Time value={token.expiresAt} />.
      </p>
      <Command text={`${token.command} && ${command('member', 'run', '--data-dir', `fluvial-${cluster}`)}`} />
      <p>Or, for the Kubernetes cluster of your kubectl context:</p>
      <Command text={token.command.replace(/ --data-dir .*/, ' --platform kubernetes')} />
    </ActionDialog>
  );
}
