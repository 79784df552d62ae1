// The jobs that made a dataset and those that read it, with the versions between them.
import { ago } from '../../format.ts';
import { pathOf } from '../../hub/discovery.ts';
import type { DatasetName } from '../../hub/kinds.ts';
import { SLOW, useObject } from '../../hub/live.ts';
import { Empty, Loaded, Panel } from '../../parts/basics.tsx';
import { Graph, type GraphNode } from '../../parts/graph.tsx';
import { datasetHref, operationHref, queryString, setFilter, useRoute } from '../../route.ts';
import { useVersions, versionIn, VersionSelect } from './history.tsx';

interface VersionId {
  dataset: string;
  uid: string;
  version: number;
}

interface Run {
  name: string;
  uid: string;
  time: string;
  inputs?: VersionId[];
  outputs?: VersionId[];
}

const MAX_RUNS = 100;

function nodesOf(runs: Run[], { namespace, name }: DatasetName): GraphNode[] {
  const nodes = new Map<string, GraphNode>();
  const add = ({ dataset, uid, version }: VersionId) => {
    const id = `${uid}@${version}`;
    const href = datasetHref(namespace, dataset, 'lineage', { version });
    const node = nodes.get(id) ?? {
      id,
      after: [],
      title: dataset,
      detail: `Version ${version}`,
      icon: 'datasets',
      href,
      isCurrent: dataset === name,
    };
    nodes.set(id, node);
    return node;
  };
  for (const { outputs = [], ...job } of runs) {
    if (nodes.has(job.uid)) continue;
    const after = (job.inputs ?? []).map((input) => add(input).id);
    const href = operationHref('DataProcess', namespace, job.name);
    nodes.set(job.uid, {
      id: job.uid,
      after,
      title: job.name,
      detail: `Job, ${ago(job.time)}`,
      icon: 'sql',
      tone: 'idle',
      href,
    });
    for (const output of outputs) add(output).after.push(job.uid);
  }
  return [...nodes.values()];
}

export function Lineage(dataset: DatasetName) {
  const version = versionIn(useRoute().query.version);
  const path = `${pathOf('Dataset', dataset.namespace, dataset.name)}/lineage${queryString({ version })}`;
  const live = useObject<{ upstream?: Run[]; downstream?: Run[] }>(path, SLOW);
  const choice = (
    <VersionSelect
      label="Version"
      any="All versions"
      versions={useVersions(dataset).data}
      value={version}
      change={(version) => setFilter({ version })}
    />
  );
  return (
    <Panel title="Lineage" aside={choice}>
      <Loaded live={live}>
        {({ upstream = [], downstream = [] }) => {
          const runs = [...upstream, ...downstream].sort((a, b) => b.time.localeCompare(a.time));
          if (runs.length === 0) return <Empty>No job has read or written it.</Empty>;
          return (
            <>
              <Graph label="Graph of the lineage" nodes={nodesOf(runs.slice(0, MAX_RUNS), dataset)} />
              {runs.length > MAX_RUNS && (
                <p class="padded dim">The newest {MAX_RUNS} jobs. Choose a version to see others.</p>
              )}
            </>
          );
        }}
      </Loaded>
    </Panel>
  );
}
