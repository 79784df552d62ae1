// One operation or flow: its outcome or progress first, then its steps, log, files and plan.
import { useEffect, useRef } from 'preact/hooks';
import { OperationControls } from '../actions/control.tsx';
import { Delete } from '../actions/delete.tsx';
import { Retry } from '../actions/retry.tsx';
import { command, count, duration, elapsed, inNamespace, inWords, rate, withControls } from '../format.ts';
import { pathOf } from '../hub/discovery.ts';
import { condition, datasetOf, hasEnded, movesFiles, type Operation, OPERATION_KINDS, verbOf } from '../hub/kinds.ts';
import { FAST } from '../hub/live.ts';
import { text, useSql } from '../hub/sql.ts';
import { Deleted, useSubject } from '../hub/subject.ts';
import { appliedChanges, changesText, writtenText } from '../outcome.ts';
import { Badge, Facts, Header, Loaded, Notice, Panel, Time, toneOf } from '../parts/basics.tsx';
import { Events, Raw, Report } from '../parts/details.tsx';
import { Remarks, Warnings } from '../parts/outcome.tsx';
import { Table } from '../parts/table.tsx';
import { isBetweenPasses, PlanDetails, ProgressBar, stateOf } from '../parts/transfer.tsx';
import { clusterHref, datasetHref, operationHref, queryString, replace, useRoute } from '../route.ts';
import { FlowSteps } from './flow.tsx';
import { Log } from './log.tsx';

function Details({ operation }: { operation: Operation }) {
  const { kind, metadata, spec, status = {} } = operation;
  const { namespace, name } = metadata;
  const [path, dataset, state] = [pathOf(kind, namespace, name), datasetOf(operation), stateOf(operation)];
  const problem = state === 'Stalled' ? status.problem : undefined;
  const outcome = problem ?? ((state === 'Stalled' && condition(status, 'Stalled')) || status);
  const owner = metadata.ownerReferences?.find((it) => OPERATION_KINDS.includes(it.kind));
  const reports = [status.report, ...(status.copies ?? []).map((copy) => copy.report)];
  const { filesDone = 0, filesTotal, bytesTotal } = status.progress ?? {};
  const executor = status.executor ?? status.plan?.executor;
  const isApplied =
    !spec.dryRun && (state === 'Complete' || state === 'Following' || (state === 'Failed' && !!status.account));
  // While a pass runs, its report is a plan.
  const hasResult = hasEnded(operation) || state === 'Following' || !!status.follow?.failures;
  const isIdle = isBetweenPasses(operation);
  const changes = isApplied ? appliedChanges(status) : isIdle ? undefined : status.changes;
  const op = (verb: string) => command('op', verb, name, ...inNamespace(namespace));
  return (
    <>
      {outcome.message && (
        <Notice
          tone={toneOf(state)}
          title={state === 'Complete' ? undefined : inWords(state === 'Paused' ? state : outcome.reason)}
        >
          {withControls(outcome.message)}
          {hasResult && <Remarks status={status} />}
        </Notice>
      )}
      <Warnings status={status} />
      {(!!bytesTotal || status.follow) && movesFiles(kind) && <ProgressBar operation={operation} />}
      <Facts
        of={{
          Kind: verbOf(operation),
          'Stalled for': problem && duration(elapsed(problem.since)),
          Dataset: dataset && <a href={datasetHref(namespace, dataset)}>{dataset}</a>,
          Storage: spec.to?.storage?.name,
          'Bandwidth limit': rate(spec.bytesPerSecond),
          'Runs in': executor && <a href={clusterHref(executor)}>{executor}</a>,
          'Part of': owner && <a href={operationHref(owner.kind, namespace, owner.name)}>{owner.name}</a>,
          Files: movesFiles(kind) && !isIdle && filesTotal && `${count(filesDone)} of ${count(filesTotal)}`,
          [isApplied ? 'Changes' : 'Planned changes']: changesText(changes, isApplied),
          Written: isApplied && writtenText(changes),
          Schedule: spec.schedule,
          'Next run': status.runs?.nextScheduleTime && <Time value={status.runs.nextScheduleTime} />,
          Started: status.startedTime && <Time value={status.startedTime} />,
          Duration: duration(elapsed(status.startedTime, status.finishedTime)),
          Creator: metadata.annotations?.['fluvial.io/creator'],
        }}
      />
      {kind === 'DataFlow' && <FlowSteps flow={operation} />}
      {kind === 'DataProcess' && status.executor && !status.runs && (
        <Log key={metadata.uid} path={path} command={op('logs')} />
      )}
      {!!status.targets?.length && (
        <Panel title="Targets">
          <Table
            label="Targets"
            rows={status.targets}
            columns={[
              {
                title: 'Storage',
                cell: (it) => (
                  <a class="name" href={it.operation && operationHref(kind, namespace, it.operation)}>
                    {it.storage}
                  </a>
                ),
              },
              { title: 'State', cell: (it) => <Badge state={it.phase} /> },
              {
                title: 'Changes',
                class: 'prose wide',
                cell: (it) => it.phase === 'Complete' && changesText(it.changes, !spec.dryRun),
              },
              { title: 'Message', class: 'fill prose', cell: (it) => it.message },
            ]}
          />
        </Panel>
      )}
      {!!status.tables?.length && (
        <Panel title="Tables">
          <Table
            label="Tables"
            rows={status.tables}
            columns={[
              { title: 'Table', class: 'path', cell: (it) => it.path },
              {
                title: 'Metadata to register, or problem',
                class: 'fill prose',
                cell: (it) => it.problem ?? it.metadata,
              },
            ]}
          />
        </Panel>
      )}
      {reports.some((report) => Object.keys(report?.reasons ?? {}).length > 0) && (
        <Report
          title={hasEnded(operation) || status.follow || status.report?.failed ? 'Report of files' : 'Planned files'}
          path={path}
          summary={reports}
          command={op('report')}
        />
      )}
      {status.plan && (
        <Panel title="Plan">
          <PlanDetails plan={status.plan} copied={isApplied && spec.mode === 'sync' ? changes?.bytes : undefined} />
        </Panel>
      )}
      <Events kind={kind} namespace={namespace} name={name} />
      <Raw object={operation} command={op('describe')} />
    </>
  );
}

function Actions({ operation }: { operation: Operation }) {
  const {
    kind,
    metadata: { namespace, name },
  } = operation;
  const noun = kind === 'DataFlow' ? 'flow' : 'operation';
  if (!hasEnded(operation)) return <OperationControls operation={operation} />;
  return (
    <>
      <Delete {...{ kind, namespace, name, noun }} then={`#/${noun}s`}>
        Its report and log are deleted, and it no longer needs attention. Copies stay.{' '}
        {operation.status?.runs && 'Its schedule ends.'}
      </Delete>
      <Retry operation={operation} />
    </>
  );
}

/**
 * A rule or a drain replaces its stopped sync with a new one, whose name differs only in its end. If the operation `name`
 * is such a sync and is gone, this goes to the latest one, if possible with the same target. Returns whether it looks for one.
 */
function useSuccessor(namespace: string, name: string, isGone: boolean, knownTarget?: string) {
  const [{ query }, lastTarget] = [useRoute(), useRef<string | undefined>(undefined)];
  lastTarget.current = knownTarget ?? lastTarget.current;
  const target = query.target ?? lastTarget.current;
  const prefix = isGone ? /^(.+-(?:protect|drain)-)[0-9a-z]{8}$/.exec(name)?.[1] : undefined;
  const live = useSql<{ name: string }>(
    prefix
      ? `select name from operations where namespace = ${text(namespace)} and name > ${text(prefix)} and name < ${text(`${prefix}~`)}
        and name != ${text(name)} and kind = 'DataMigrate' and instr(annotations, 'fluvial.io/copy-rule') > 0
        order by target is ${text(target ?? '')} desc, created_at desc limit 1`
      : null,
    FAST,
  );
  const next = live.outdated ? undefined : live.data?.[0]?.name;
  useEffect(() => {
    if (next) replace(operationHref('DataMigrate', namespace, next) + queryString({ target }));
  }, [namespace, next, target]);
  return !!prefix;
}

export function OperationScreen({ kind, namespace, name }: { kind: string; namespace: string; name: string }) {
  const what = `${kind === 'DataFlow' ? 'flow' : 'operation'} ${name}`;
  const live = useSubject<Operation>(what, OPERATION_KINDS.includes(kind) ? pathOf(kind, namespace, name) : null, FAST);
  const operation = live.data;
  const isReplaced = useSuccessor(namespace, name, live.error instanceof Deleted, operation?.spec.to?.storage?.name);
  if (!OPERATION_KINDS.includes(kind)) return <Header title="No such kind of operation" />;
  return (
    <>
      <Header
        title={name}
        trail={[kind === 'DataFlow' ? ['Flows', '#/flows'] : ['Operations', '#/operations']]}
        status={operation && <Badge state={stateOf(operation)} />}
        actions={operation && <Actions operation={operation} />}
      />
      {isReplaced ? (
        <Notice tone="idle">This sync has been removed. If its rule starts another, that one opens here.</Notice>
      ) : (
        <Loaded live={live}>{(operation) => <Details operation={operation} />}</Loaded>
      )}
    </>
  );
}
