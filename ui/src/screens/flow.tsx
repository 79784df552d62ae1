// The steps of a flow, as a graph and on a time line.
import { briefly, duration, elapsed } from '../format.ts';
import { type Operation, verbOf } from '../hub/kinds.ts';
import { Badge, Panel, toneOf } from '../parts/basics.tsx';
import { Graph } from '../parts/graph.tsx';
import { Table } from '../parts/table.tsx';
import { operationHref } from '../route.ts';

export function FlowSteps({ flow: { metadata, spec, status } }: { flow: Operation }) {
  const steps = (spec.steps ?? []).map((step) => {
    const state = status?.steps?.find(({ name }) => name === step.name);
    return {
      ...step,
      phase: state?.phase ?? 'Pending',
      message: state?.message,
      href: state?.operation && operationHref(step.kind, metadata.namespace, state.operation),
      offset: state?.startedTime ? (elapsed(status?.startedTime, state.startedTime) ?? 0) : 0,
      seconds: elapsed(state?.startedTime, state?.finishedTime),
    };
  });
  const span = Math.max(0.001, ...steps.map((step) => step.offset + (step.seconds ?? 0)));
  const percent = (seconds: number) => `${Math.max(0, (100 * seconds) / span)}%`;
  return (
    <Panel title="Steps">
      <Graph
        label="Graph of the steps"
        nodes={steps.map(({ name, kind, spec, phase, dependsOn = [], href }) => ({
          id: name,
          after: dependsOn,
          title: name,
          detail: `${verbOf({ kind, spec })} · ${phase}`,
          tone: toneOf(phase),
          href,
        }))}
      />
      <Table
        label="Steps"
        rows={steps}
        columns={[
          {
            title: 'Step',
            cell: (step) => (
              <a class="name" href={step.href}>
                {step.name}
              </a>
            ),
          },
          { title: 'State', cell: (step) => <Badge state={step.phase} /> },
          {
            title: 'Message',
            class: 'fill prose wide',
            cell: (step) => <span class="clamp dim">{briefly(step.message)}</span>,
          },
          {
            title: 'Time',
            class: 'number',
            cell: (step) => (
              <span class="sized timeline">
                <span class={`meter ${toneOf(step.phase)}`}>
                  {step.seconds !== null && (
                    <span style={{ marginLeft: percent(step.offset), width: percent(step.seconds) }} />
                  )}
                </span>
                <span>{duration(step.seconds)}</span>
              </span>
            ),
          },
        ]}
      />
    </Panel>
  );
}
