// The jobs that made a dataset and those that read it, with the versions between them.
import { pathOf } from '../../hub/discovery.ts';
import type { DatasetName } from '../../hub/kinds.ts';
import { SLOW, useObject } from '../../hub/live.ts';
import { ofDataset, useSql } from '../../hub/sql.ts';
import { Empty, Loaded, Notice, Panel } from '../../parts/basics.tsx';
import { Graph } from '../../parts/graph.tsx';
import { queryString, setFilter, useRoute } from '../../route.ts';
import { useVersions, versionIn, VersionSelect } from './history.tsx';
import { nodesOf, type Run, type VersionId, versionsOf } from './lineage-nodes.ts';

const MAX_RUNS = 100;
/** The most datasets whose tags are asked for. */
const MAX_TAGGED = 150;

function RunGraph({ runs, ...asked }: DatasetName & { runs: Run[]; version?: number }) {
  const namespaceOf = (it: VersionId) => it.namespace ?? asked.namespace;
  const datasets = new Set(runs.flatMap(versionsOf).map((it) => `(${ofDataset(namespaceOf(it), it.dataset)})`));
  const tagged = useSql<{ namespace: string; dataset: string; version: number; tags: string }>(
    `select namespace, dataset, version, tags from versions
    where tags != '[]' and (${[...datasets].slice(0, MAX_TAGGED).join(' or ') || '0'})`,
  );
  const tags = new Map(tagged.data?.map((row) => [`${row.namespace}/${row.dataset}@${row.version}`, row.tags]));
  const tagsOf = (it: VersionId) =>
    JSON.parse(tags.get(`${namespaceOf(it)}/${it.dataset}@${it.version ?? '?'}`) ?? '[]') as string[];
  const nodes = nodesOf(runs, asked, tagsOf);
  const notes = [
    nodes.some((node) => node.dashed) && 'A dashed arrow leads to a later version that still has files of the run.',
    runs.some((run) => run.reported) &&
      'Fluvial did not run what is marked “reported”, and takes a client’s word for it.',
  ].filter(Boolean);
  return (
    <>
      <Graph label="Graph of the lineage" nodes={nodes} />
      {notes.length > 0 && <p class="padded dim">{notes.join(' ')}</p>}
      {tagged.outdated && <span aria-busy="true" />}
    </>
  );
}

export function Lineage(dataset: DatasetName) {
  const version = versionIn(useRoute().query.version);
  const path = `${pathOf('Dataset', dataset.namespace, dataset.name)}/lineage${queryString({ version })}`;
  const live = useObject<{ upstream?: Run[]; downstream?: Run[]; warnings?: string[] }>(path, SLOW);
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
      {live.data?.warnings && (
        <Notice tone="warn" title="This lineage is incomplete">
          <ul>
            {live.data.warnings.map((warning) => (
              <li key={warning}>{warning}</li>
            ))}
          </ul>
        </Notice>
      )}
      <Loaded live={live}>
        {({ upstream = [], downstream = [] }) => {
          const runs = [...upstream, ...downstream].sort((a, b) => b.time.localeCompare(a.time));
          if (runs.length === 0) return <Empty>No job or reported run has read or written it.</Empty>;
          return (
            <>
              <RunGraph {...dataset} version={version} runs={runs.slice(0, MAX_RUNS)} />
              {runs.length > MAX_RUNS && (
                <p class="padded dim">The newest {MAX_RUNS} runs. Choose a version to see others.</p>
              )}
            </>
          );
        }}
      </Loaded>
    </Panel>
  );
}
