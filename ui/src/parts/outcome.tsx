// What follows an operation's message: each cause once, the notes, and the warnings.
import { plain, withControls } from '../format.ts';
import type { Operation } from '../hub/kinds.ts';
import { causeLines } from '../outcome.ts';
import { Notice } from './basics.tsx';

interface Given {
  status: NonNullable<Operation['status']>;
}

function Lines({ label, lines }: { label: string; lines: (string | undefined)[] }) {
  if (lines.length === 0) return null;
  return (
    <ul class="remarks" aria-label={label}>
      {lines.map((line) => (
        <li>{line}</li>
      ))}
    </ul>
  );
}

export const hasRemarks = (status: Given['status']) => !!status.notes?.length || causeLines(status).length > 0;

export const Remarks = ({ status }: Given) => (
  <>
    <Lines label="Causes" lines={causeLines(status).map(withControls)} />
    <Lines label="Notes" lines={(status.notes ?? []).map(plain).map(withControls)} />
  </>
);

export const Warnings = ({ status: { warnings = [] } }: Given) => (
  <>
    {warnings.map((warning) => (
      <Notice key={warning} tone="warn">
        {withControls(warning)}
      </Notice>
    ))}
  </>
);
