// Asks for a separate consent to a change that the hub refuses because the last copy of something would be lost.
import { useState } from 'preact/hooks';
import { ApiError } from '../hub/api.ts';
import { Notice } from '../parts/basics.tsx';
import { Check } from '../parts/controls.tsx';

/** The reason of such a refusal. Its message is the loss, then `; ` and advice for the command line. */
export const LAST_COPY = 'LastCopy';

/** The sentence for the field `lost` of a dry run's answer. It equals that of a refusal for the same loss. */
export const wouldLose = (lost?: string | null) => (lost ? `This would lose ${lost}.` : undefined);

/** The loss that an error names. Any other error is thrown again. */
function lossOf(error: unknown): string {
  if (!(error instanceof ApiError && error.reason === LAST_COPY)) throw error;
  const [loss = ''] = error.message.split('; ');
  return `${loss.charAt(0).toUpperCase()}${loss.slice(1)}.`;
}

/** `knownLoss` is what a dry run has shown. A consent holds only for the loss for which it was given. */
export function useConsent(label: string, knownLoss?: string) {
  const [refusedLoss, setRefusedLoss] = useState<string>();
  const [acceptedLoss, setAcceptedLoss] = useState<string>();
  const loss = knownLoss ?? refusedLoss;
  const isGiven = loss !== undefined && loss === acceptedLoss;
  return {
    /** The value of the request's parameter `allowLoss`. */
    allowLoss: isGiven ? 'true' : undefined,
    flags: isGiven ? ['--allow-loss'] : [],
    isMissing: loss !== undefined && !isGiven,
    /** Shows a refusal as the question. The result keeps the dialog open. */
    ask: (error: unknown) => {
      setRefusedLoss(lossOf(error));
      return false;
    },
    question: loss && (
      <>
        <Notice tone="bad">{loss}</Notice>
        <Check checked={isGiven} change={(checked) => setAcceptedLoss(checked ? loss : undefined)}>
          {label}
        </Check>
      </>
    ),
  };
}
