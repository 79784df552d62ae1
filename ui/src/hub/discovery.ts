// The kinds that the hub serves, from its discovery documents. Paths, `apiVersion`s and rights are derived from them.
import { json } from './api.ts';

interface Served {
  kind: string;
  /** The resource, such as `datasets`. */
  name: string;
  namespaced: boolean;
  apiVersion: string;
}

let served: Served[] = [];
export const hasKinds = () => served.length > 0;
const rootOf = (apiVersion: string) => `${apiVersion.includes('/') ? '/apis' : '/api'}/${apiVersion}`;

/** The shell calls this before it shows a screen. */
export async function loadKinds(signal: AbortSignal) {
  const { groups } = await json<{ groups: { preferredVersion: { groupVersion: string } }[] }>('/apis', { signal });
  const lists = ['v1', ...groups.map((group) => group.preferredVersion.groupVersion)].map(async (apiVersion) => {
    const { resources } = await json<{ resources: Served[] }>(rootOf(apiVersion), { signal });
    return resources.filter(({ name }) => !name.includes('/')).map((resource) => ({ ...resource, apiVersion }));
  });
  served = (await Promise.all(lists)).flat();
}

function find(field: 'kind' | 'name', value: string): Served {
  const found = served.find((it) => it[field] === value);
  if (!found) throw new Error(`the hub does not serve ${value}`);
  return found;
}

export const resourceOf = (kind: string) => find('kind', kind).name;
/** The API group of a resource or `resource/subresource`. */
export const groupOf = (resource: string) =>
  find('name', resource.replace(/\/.*/, '')).apiVersion.replace(/\/?[^/]*$/, '');
export const typeOf = (kind: string) => ({ apiVersion: find('kind', kind).apiVersion, kind });

export function pathOf(kind: string, namespace = '', name?: string): string {
  const { apiVersion, namespaced, name: resource } = find('kind', kind);
  const parts = [...(namespaced && namespace ? ['namespaces', namespace] : []), resource, ...(name ? [name] : [])];
  return [rootOf(apiVersion), ...parts.map(encodeURIComponent)].join('/');
}
