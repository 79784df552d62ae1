// Verifies the copies of a dataset.
import { useState } from 'preact/hooks';
import { command, flags, inNamespace } from '../format.ts';
import type { DatasetName } from '../hub/kinds.ts';
import { ActionDialog, Check, type Closable } from '../parts/controls.tsx';
import { LABELS } from '../remedies.ts';
import { start } from './migrate.ts';

export function VerifyDialog({ close, ...dataset }: DatasetName & Closable) {
  const [repair, setRepair] = useState(false);
  const [takeOver, setTakeOver] = useState(false);
  return (
    <ActionDialog
      title={`Verify ${dataset.name}`}
      verb="Verify"
      command={command('verify', dataset.name, ...flags({ repair, takeOver }), ...inNamespace(dataset.namespace))}
      close={close}
      run={() => start(dataset, { mode: 'verify', repair, takeOver })}
    >
      <p>Reads every byte of its copies again and names the files that differ.</p>
      <Check checked={repair} change={setRepair}>
        Repair them from another copy or the source
      </Check>
      <Check checked={takeOver} change={setTakeOver}>
        {LABELS.takeOver}
      </Check>
    </ActionDialog>
  );
}
