// The outcome of a sync's dry run.
import { amount, bytes, duration, plural, withControls } from '../format.ts';
import { lines } from '../hub/api.ts';
import type { Operation } from '../hub/kinds.ts';
import { ONCE } from '../hub/live.ts';
import { text, useSql } from '../hub/sql.ts';
import { causeLines, changesText } from '../outcome.ts';
import { Facts, Notice } from '../parts/basics.tsx';
import { MAX_REPORTED, type ReportedFile, ReportedFiles } from '../parts/details.tsx';
import { hasRemarks, Remarks, Warnings } from '../parts/outcome.tsx';
import { PlanDetails } from '../parts/transfer.tsx';

/** Reads a dry run that has ended. Its report of files is below `path`. */
export async function planOf({ spec, status = {} }: Operation, path: string | undefined, signal: AbortSignal) {
  const { phase, message = '', plan, changes = {}, refusal } = status;
  if (phase !== 'Complete' || !plan)
    throw new Error([message, ...causeLines(status), ...(status.notes ?? [])].join('; '));
  // Reading the report of files needs a separate permission, so the plan is shown even if that fails.
  const files = path ? await lines<ReportedFile>(`${path}/report`, signal, MAX_REPORTED).catch(() => []) : [];
  return {
    plan,
    changes,
    files,
    storage: spec.to?.storage?.name ?? '',
    message,
    status,
    refusal,
  };
}

/** Shows the plan of a sync, with the copy's losses first. `size` is a query for the bytes of the version. */
export function Plan({
  result,
  size,
  isCurrent,
}: {
  result: Awaited<ReturnType<typeof planOf>>;
  size: string;
  isCurrent: boolean;
}) {
  const { plan, changes, files, message, refusal, status, storage } = result;
  const monthly = useSql<{ cost: number | null }>(
    `select (${size}) / 1e9 * price_per_gb_month as cost from storages where name = ${text(storage)}`,
    ONCE,
  ).data?.[0]?.cost;
  const loss = (tone: string, files = 0) => files > 0 && <span class={`loss ${tone}`}>{plural(files, 'file')}</span>;
  const rank = ({ reason }: ReportedFile) => ['Changed', 'Removed'].indexOf(reason);
  // Skip the message's standard first clause. The rest warns of foreign files, or of a source that could not be listed.
  const remarks = refusal ? '' : message.split('; ').slice(1).join('; ');
  return (
    <section class="panel plan" aria-label="Plan" aria-live="polite" aria-busy={!isCurrent}>
      <Facts
        of={{
          'To remove': loss('bad', changes.removed),
          'To replace': loss(changes.replacedForeign ? 'bad' : 'warn', changes.changed),
          'Transfer cost': plan.cost == null ? 'unknown' : amount(plan.cost),
          'Storage a month': amount(monthly),
          'To copy': bytes(plan.bytes ?? 0),
          'At least': !!plan.seconds && duration(plan.seconds),
        }}
      />
      {refusal && (
        <Notice tone="bad" title="The sync would stop">
          {withControls(refusal.message)}
        </Notice>
      )}
      {remarks && <Notice tone="warn">{withControls(remarks)}</Notice>}
      {hasRemarks(status) && (
        <Notice tone="warn">
          <Remarks status={status} />
        </Notice>
      )}
      <Warnings status={status} />
      {plan.cost == null && <Notice tone="warn">{plan.unpriced?.join('; ')}</Notice>}
      <PlanDetails plan={plan} />
      <details class="padded">
        <summary>Files: {changesText(changes) || 'none'}</summary>
        <ReportedFiles rows={files.toSorted((a, b) => rank(b) - rank(a))} />
      </details>
    </section>
  );
}
