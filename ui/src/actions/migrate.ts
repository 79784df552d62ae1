// Creates the DataMigrates that sync and verify a dataset.
import { json, write } from '../hub/api.ts';
import { pathOf, typeOf } from '../hub/discovery.ts';
import type { DatasetName, Operation } from '../hub/kinds.ts';
import { go, operationHref } from '../route.ts';

function creation({ namespace, name }: DatasetName, spec: object) {
  const body = {
    ...typeOf('DataMigrate'),
    metadata: { generateName: `${name}-` },
    spec: { from: { dataset: { name } }, ...spec },
  };
  return { path: `${pathOf('DataMigrate', namespace)}?requireReferences=true`, body };
}

/** Creates a DataMigrate and goes to its screen. */
export async function start(dataset: DatasetName, spec: object) {
  const { path, body } = creation(dataset, spec);
  const { metadata } = await write<Operation>('POST', path, body);
  go(operationHref('DataMigrate', dataset.namespace, metadata.name));
}

/** Starts a verification of the copy in a Storage, and returns its path. */
export async function startVerification(dataset: DatasetName, storage: string): Promise<string> {
  const { path, body } = creation(dataset, { mode: 'verify', to: { storage: { name: storage } } });
  const { metadata } = await write<Operation>('POST', path, body);
  return pathOf('DataMigrate', dataset.namespace, metadata.name);
}

/** Starts a dry run and returns its path. It expires by itself if the tab is closed before it is deleted. */
export async function startDryRun(dataset: DatasetName, spec: object): Promise<string> {
  const { path, body } = creation(dataset, { ...spec, dryRun: true, ttlSecondsAfterFinished: 600 });
  const { metadata } = await json<Operation>(path, { method: 'POST', body });
  return pathOf('DataMigrate', dataset.namespace, metadata.name);
}
