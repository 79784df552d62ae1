// Makes the nodes of a lineage graph: runs, the versions that they read and wrote, and the later versions with their files.
import { ago } from '../../format.ts';
import type { DatasetName } from '../../hub/kinds.ts';
import type { GraphNode } from '../../parts/graph.tsx';
import { datasetHref, operationHref } from '../../route.ts';

export interface VersionId {
  /** Set if it differs from that of the dataset that was asked about. */
  namespace?: string;
  dataset: string;
  uid: string;
  /** Absent for an input that a reported run has written, and no scan has found yet. */
  version?: number;
  /** The dataset is gone, and another may have its name. */
  deleted?: boolean;
}

export interface Run {
  name: string;
  uid: string;
  time: string;
  failed?: boolean;
  /** A client reported it, and Fluvial did not run it. */
  reported?: boolean;
  /** How many runs of the job this stands for, if several. */
  runs?: number;
  inputs?: VersionId[];
  /** The places that it read which are no dataset. */
  otherInputs?: string[];
  outputs?: VersionId[];
  /** Later versions that still have files which it wrote. */
  inheritedBy?: VersionId[];
}

export const versionsOf = ({ inputs = [], outputs = [], inheritedBy = [] }: Run) => [
  ...inputs,
  ...outputs,
  ...inheritedBy,
];

const idOf = ({ uid, version }: VersionId) => `${uid}@${version ?? '?'}`;

/** The most places of one run that get a node each. */
const MAX_PLACES = 64;

export function nodesOf(
  runs: Run[],
  asked: DatasetName & { version?: number },
  tagsOf: (version: VersionId) => string[],
): GraphNode[] {
  const nodes = new Map<string, GraphNode>();
  const add = (node: GraphNode) => {
    if (!nodes.has(node.id)) nodes.set(node.id, node);
    return nodes.get(node.id) ?? node;
  };
  const isAsked = (it: VersionId) => it.dataset === asked.name && !it.namespace && !it.deleted;
  const addVersion = (it: VersionId) => {
    const { namespace, dataset, version, deleted } = it;
    return add({
      id: idOf(it),
      after: [],
      title: namespace ? `${namespace}/${dataset}` : dataset,
      detail: version === undefined ? 'Version not known yet' : `Version ${version}`,
      icon: 'datasets',
      tags: deleted ? [] : tagsOf(it),
      marks: deleted ? [['deleted', 'warn']] : [],
      href: deleted ? undefined : datasetHref(namespace ?? asked.namespace, dataset, 'lineage', { version }),
      isCurrent: isAsked(it) && (asked.version ?? version) === version,
    });
  };
  const addPlace = (place: string) =>
    add({
      id: `place ${place}`,
      after: [],
      title: /([^/]+)\/*$/.exec(place)?.[1] ?? place,
      detail: place,
      icon: 'folder',
      marks: [['not a dataset', 'idle']],
    });

  const read = new Set(runs.flatMap((run) => run.inputs ?? []).map(idOf));
  const written = new Set(runs.flatMap((run) => run.outputs ?? []).map(idOf));
  for (const { uid, name, time, failed, reported, outputs = [], inheritedBy = [], ...run } of runs) {
    // The records of one reported job in several datasets may share a uid.
    const id = [uid, ...outputs.map(idOf)].join(' ');
    if (nodes.has(id)) continue;
    const places = (run.otherInputs ?? []).slice(0, MAX_PLACES);
    const morePlaces = (run.otherInputs?.length ?? 0) - places.length;
    if (morePlaces > 0) places.push(`${morePlaces} more places of ${name}`);
    const inputs = [...(run.inputs ?? []).map(addVersion), ...places.map(addPlace)];
    const kind = run.runs ? `${run.runs} runs` : reported ? 'Run' : 'Job';
    add({
      id,
      after: inputs.map((input) => input.id),
      title: name,
      detail: `${kind}, ${ago(time)}`,
      icon: 'sql',
      tone: 'idle',
      marks: [...(failed ? [['failed', 'bad'] as const] : []), ...(reported ? [['reported', 'idle'] as const] : [])],
      // Only a job in the output's own namespace can have written it.
      href: reported ? undefined : operationHref('DataProcess', outputs[0]?.namespace ?? asked.namespace, name),
    });
    for (const output of outputs) addVersion(output).after.push(id);

    // A dataset that changes often has many heirs. Those are shown that connect runs, have a name, or are the newest.
    const matters = (heir: VersionId) =>
      read.has(idOf(heir)) ||
      written.has(idOf(heir)) ||
      tagsOf(heir).length > 0 ||
      (isAsked(heir) && heir.version === asked.version) ||
      !inheritedBy.some((other) => other.uid === heir.uid && (other.version ?? 0) > (heir.version ?? 0));
    for (const heir of inheritedBy.filter(matters)) {
      const origin = outputs.find((output) => output.uid === heir.uid);
      const [node, from] = [addVersion(heir), origin ? idOf(origin) : id];
      if (node.after.includes(from) || node.id === from) continue;
      node.after.push(from);
      node.dashed = [...(node.dashed ?? []), from];
    }
  }
  return [...nodes.values()];
}
