// The address in the URL's fragment. It holds every filter and selection, so each view can be linked to.
import { Store, useStore } from './store.ts';

export type Query = Record<string, string | number | null | undefined>;

export function queryString(query: Query): string {
  const pairs = Object.entries(query).flatMap(([key, value]) =>
    value == null || value === '' ? [] : [[key, String(value)]],
  );
  return pairs.length > 0 ? `?${new URLSearchParams(pairs).toString()}` : '';
}

function read() {
  const [path = '', ...query] = location.hash.replace(/^#\/?/, '').split('?');
  // Segments end up in the paths of requests, so only the characters of names pass.
  const segments = path.split('/').filter((segment) => /^\w[\w.-]*$/.test(segment));
  // The earlier address of this section.
  if (segments[0] === 'copies') segments[0] = 'protection';
  return {
    segments,
    query: Object.fromEntries(new URLSearchParams(query.join('?'))) as Partial<Record<string, string>>,
  };
}

const route = new Store(read());
// `popstate` fires as the address changes. `hashchange` is queued, and input that came before it would reach the
// previous screen, whose filters would restore the previous address.
addEventListener('popstate', () => route.set(read()));

export const useRoute = () => useStore(route);
export const href = (segments: string[], query: Query = {}) => `#/${segments.join('/')}${queryString(query)}`;
/** The current address with other parameters. */
export const withQuery = (changes: Query) => href(route.value.segments, { ...route.value.query, ...changes });

/** Goes to an address without an entry in the history. */
export function replace(address: string) {
  history.replaceState(null, '', location.pathname + address);
  route.set(read());
}

export const setFilter = (changes: Query) => replace(withQuery({ page: null, ...changes }));

export function go(address: string) {
  location.hash = address;
}

export const datasetHref = (namespace: string, name: string, tab?: string, query?: Query) =>
  href(['datasets', namespace, name, ...(tab ? [tab] : [])], query);
export const operationHref = (kind: string, namespace: string, name: string) =>
  href([kind === 'DataFlow' ? 'flows' : 'operations', namespace, name, kind]);
export const clusterHref = (name: string) => href(['clusters', name]);
export const storageHref = (name: string) => href(['storages', name]);
export const fileHref = (namespace: string, dataset: string, path: string, version?: number | null) =>
  datasetHref(namespace, dataset, 'files', {
    path: path.replace(/\/?[^/]*$/, ''),
    file: path.replace(/.*\//s, ''),
    version,
  });
