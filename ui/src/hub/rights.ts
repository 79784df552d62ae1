// What the user may do, so that controls can follow it. The hub checks every request itself.
import { json } from './api.ts';
import { groupOf } from './kinds.ts';
import { SLOW, useLive } from './live.ts';

interface Rule {
  verbs: string[];
  apiGroups?: string[];
  resources?: string[];
  resourceNames?: string[];
}

/** An action on a resource or `resource/subresource`. Clusters and tokens have no namespace. */
export interface Right {
  verb: string;
  resource: string;
  namespace?: string;
  name?: string;
}

export async function rulesIn(namespace: string, signal: AbortSignal): Promise<Rule[]> {
  const path = '/apis/authorization.k8s.io/v1/selfsubjectrulesreviews';
  const review = await json<{ status: { resourceRules: Rule[] } }>(path, {
    method: 'POST',
    body: { spec: { namespace } },
    signal,
  });
  return review.status.resourceRules;
}

export function allows(rules: Rule[], { verb, resource, name = '' }: Right): boolean {
  const has = (list: string[] | undefined, ...wanted: string[]) =>
    list?.some((it) => it === '*' || wanted.includes(it));
  return rules.some(
    (rule) =>
      has(rule.verbs, verb) &&
      has(rule.apiGroups, groupOf(resource)) &&
      has(rule.resources, resource, resource.replace(/.*\//, '*/')) &&
      (!rule.resourceNames?.length || rule.resourceNames.includes(name)),
  );
}

/** Undefined until it is known. */
export function useRight(right: Right): boolean | undefined {
  const namespace = right.namespace ?? '';
  const { data, outdated } = useLive(`rules ${namespace}`, (signal) => rulesIn(namespace, signal), SLOW);
  return data && !outdated ? allows(data, right) : undefined;
}
