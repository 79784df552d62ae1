// The progress of an operation, and the plan of a copy with its price.
import { amount, bytes, count, duration, place, plural, rate } from '../format.ts';
import { condition, hasEnded, movesFiles, type Operation, type Plan } from '../hub/kinds.ts';
import { Meter, Notice, toneOf } from './basics.tsx';
import { Table } from './table.tsx';

/** The phase, made more exact for an operation that is stuck or waits for changes. */
export function stateOf(operation: Operation): string {
  const { phase = 'Pending', reason, follow, problem } = operation.status ?? {};
  if (hasEnded(operation) || phase === 'Paused') return phase;
  if (problem || condition(operation.status, 'Stalled') || follow?.failures) return 'Stalled';
  return reason === 'Following' ? reason : phase;
}

/** Whether a follower is paused or stalled with no pass under way, so that its figures are not of the work that is due. */
export function isBetweenPasses(operation: Operation): boolean {
  const { follow, progress: { bytesDone = 0, bytesTotal = 0 } = {} } = operation.status ?? {};
  const isMidway = bytesDone > 0 && bytesDone < bytesTotal;
  return !!follow?.passes && !isMidway && ['Paused', 'Stalled'].includes(stateOf(operation));
}

export function ProgressBar({ operation }: { operation: Operation }) {
  const { phase, progress = {}, plan, follow, message, problem } = operation.status ?? {};
  const {
    bytesDone = 0,
    bytesTotal = 0,
    filesDone = 0,
    filesTotal = 0,
    bytesPerSecond,
    etaSeconds,
    bottleneck,
    nodes,
  } = progress;
  const [state, isRunning] = [stateOf(operation), phase === 'Executing' && !problem];
  const hasBar = bytesTotal > 0 && movesFiles(operation.kind) && state !== 'Following' && !isBetweenPasses(operation);
  const limit = operation.spec.bytesPerSecond;
  // The files that have failed may be too small to show among the bytes.
  const lacksFiles = hasBar && hasEnded(operation) && phase !== 'Complete' && filesDone < filesTotal;
  const share = Math.min(bytesDone / bytesTotal, lacksFiles ? filesDone / filesTotal : 1);
  const figures = [
    hasBar && `${bytes(bytesDone)} of ${bytes(bytesTotal)}`,
    lacksFiles && `${count(filesDone)} of ${plural(filesTotal, 'file')}`,
    hasBar && isRunning && bytesPerSecond && rate(bytesPerSecond),
    isRunning && etaSeconds && `${duration(etaSeconds)} left`,
    isRunning &&
      bottleneck &&
      (bottleneck === 'limit' ? !limit && 'at a Link’s limit' : `limited by the ${bottleneck}`),
    limit && !hasEnded(operation) && `limited to ${rate(limit)}`,
    isRunning && nodes && `on ${nodes} nodes`,
    follow && `lag ${duration(follow.lagSeconds ?? 0)}`,
    follow && plural(follow.passes ?? 0, 'pass', 'passes'),
    plan?.cost && (phase === 'Complete' || !hasEnded(operation)) && `cost ${amount(plan.cost)}`,
  ].filter(Boolean);
  return (
    <div class="progress">
      {hasBar && <Meter part={share} whole={1} tone={toneOf(state)} />}
      <p class="figures">{figures.length > 0 ? figures.map((figure) => <span>{figure}</span>) : !problem && message}</p>
    </div>
  );
}

/**
 * `copied` is what the pass has turned out to transfer. It replaces the size in a free plan, for which no agent compares
 * the two ends, so that it has only the size of the whole dataset at its last scan.
 */
export function PlanDetails({ plan, copied }: { plan: Plan; copied?: number }) {
  const isFree = !plan.cost && !plan.legs?.some((leg) => leg.link);
  const bound = plan.reasons?.some((reason) => reason.startsWith('at most:')) ? 'at most ' : '';
  const quantityOf = (size: number) =>
    isFree && copied !== undefined && size === plan.bytes ? bytes(copied) : bound + bytes(size);
  const { archived, staysBehind, idleMonth, room, stopSeconds, suggestion } = plan;
  const legs = (plan.legs ?? []).map((leg) => ({
    what: leg.kind,
    where: place(leg.from) === place(leg.to) ? `within ${place(leg.to)}` : `${place(leg.from)} → ${place(leg.to)}`,
    quantity: quantityOf(leg.bytes),
    price:
      leg.link && leg.pricePerGB != null
        ? `${leg.pricePerGB} per GB (${leg.link})`
        : leg.cost == null
          ? 'no price'
          : 'free',
    cost: leg.cost,
  }));
  const requests = (plan.requests ?? []).map(({ uri, reads = 0, writes = 0, cost }) => ({
    what: 'requests',
    where: uri,
    quantity: count(reads + writes),
    price: cost == null ? 'no price' : 'of the Storage',
    cost,
  }));
  return (
    <>
      {archived && (
        <Notice tone="warn" title={`${plural(archived.files ?? 0, 'archived object')}, ${bytes(archived.bytes ?? 0)}`}>
          Archived objects can be copied only after a restore,{' '}
          {archived.cost == null ? 'whose price is unknown' : `which costs ${amount(archived.cost)}`}.
        </Notice>
      )}
      {!!staysBehind?.length && (
        <Notice tone="warn" title="What stays behind">
          {staysBehind.map((sentence) => (
            <p>{sentence}</p>
          ))}
        </Notice>
      )}
      {room && (
        <Notice tone="idle" title="Room for the records of the files">
          About {bytes(room.agentBytes)} on the disk of the agent of {plan.executor}, and {bytes(room.hubBytes)} at each
          hub.
        </Notice>
      )}
      {stopSeconds != null && (
        <Notice tone="idle">Writers must stop for about {duration(stopSeconds)}, once the copy is up to date.</Notice>
      )}
      {suggestion && (
        <Notice tone="idle" title="A relay would cost less">
          {suggestion}
        </Notice>
      )}
      {idleMonth && (
        <Notice tone="idle" title="A month of following, while nothing changes">
          <p>Each end is listed {plural(idleMonth.listings ?? 0, 'time')}.</p>
          {idleMonth.requests?.map(({ uri, reads = 0, writes = 0, cost }) => (
            <p>
              {plural(reads + writes, 'request')} to {uri}: {cost == null ? 'no price' : amount(cost)}
            </p>
          ))}
          {!!idleMonth.queueRequests && <p>{plural(idleMonth.queueRequests, 'request')} to SQS</p>}
        </Notice>
      )}
      <Table
        label="Traffic"
        rows={[...legs, ...requests]}
        empty="Nothing to transfer."
        columns={[
          { title: 'Leg', cell: (row) => row.what },
          { title: 'Where', class: 'fill prose', cell: (row) => row.where },
          { title: 'Amount', class: 'number wide', cell: (row) => row.quantity },
          { title: 'Price', class: 'wide', cell: (row) => row.price },
          { title: 'Cost', class: 'number', cell: (row) => amount(row.cost) },
        ]}
      />
      <details class="padded">
        <summary>
          Why this route: {plan.route} by {plan.executor}
          {plan.through && ` through ${plan.through}`}
        </summary>
        <ul class="reasons">
          {plan.fromUri && (
            <li>
              from {plan.fromUri} to {plan.toUri}
            </li>
          )}
          {plan.connection && <li>the agents connect {plan.connection}</li>}
          {plan.reasons?.map((reason) => (
            <li>{reason}</li>
          ))}
        </ul>
      </details>
    </>
  );
}
