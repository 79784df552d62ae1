// What the user may do, so that controls can follow it. The hub checks every request itself.
import { json } from './api.ts';
import { groupOf, hasKinds } from './discovery.ts';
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
  /** The API group. Needed only for routes that are not object kinds. */
  group?: string;
  namespace?: string;
  name?: string;
}

/** The pending SelfSubjectRulesReview requests by namespace, shared by all controls of a screen. */
const asked = new Map<string, Promise<Rule[]>>();

export function rulesIn(namespace: string): Promise<Rule[]> {
  const path = '/apis/authorization.k8s.io/v1/selfsubjectrulesreviews';
  const rules =
    asked.get(namespace) ??
    json<{ status: { resourceRules: Rule[] } }>(path, { method: 'POST', body: { spec: { namespace } } })
      .then((review) => review.status.resourceRules)
      .finally(() => asked.delete(namespace));
  asked.set(namespace, rules);
  return rules;
}

export function allows(rules: Rule[], { verb, resource, group = groupOf(resource), name = '' }: Right): boolean {
  const has = (list: string[] | undefined, ...wanted: string[]) =>
    list?.some((it) => it === '*' || wanted.includes(it));
  return rules.some(
    (rule) =>
      has(rule.verbs, verb) &&
      has(rule.apiGroups, group) &&
      has(rule.resources, resource, resource.replace(/.*\//, '*/')) &&
      (!rule.resourceNames?.length || rule.resourceNames.includes(name)),
  );
}

/** Tells what is allowed in a namespace, or fleet-wide. The answer is undefined until it is known. */
export function useRights(namespace = ''): (right: Right) => boolean | undefined {
  const { data, outdated } = useLive(`rules ${namespace}`, () => rulesIn(namespace), SLOW);
  return (right) => (data && !outdated && hasKinds() ? allows(data, right) : undefined);
}

export const useRight = (right: Right) => useRights(right.namespace)(right);
