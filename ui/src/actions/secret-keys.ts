// The keys of credentials in a Secret that the sources of a dataset share.
import type { Dataset } from '../hub/kinds.ts';

/** The keys of the Secret `secret` that the dataset needs, apart from its source at the index `at`. */
export const keysOfOthers = (spec: Dataset['spec'], at: number, secret: string) =>
  [...(spec.mounts ?? []).filter((_, index) => index !== at), { encryptOptions: spec.sharedEncryptOptions }]
    .flatMap(({ encryptOptions }) => encryptOptions ?? [])
    .filter(({ valueFrom }) => valueFrom.secretKeyRef.name === secret)
    .map(({ name, valueFrom }) => valueFrom.secretKeyRef.key || name);

/** The key for a new value of an option: its name, with a number before it if that key is taken. */
export function freeKey(option: string, taken: string[]): string {
  let key = option;
  for (let number = 2; taken.includes(key); number++) key = `${number}.${option}`;
  return key;
}
