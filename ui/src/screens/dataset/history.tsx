// The versions of a dataset, and the control that chooses one.
import { pathOf } from '../../hub/discovery.ts';
import type { DatasetName, Version } from '../../hub/kinds.ts';
import { type Live, useObject } from '../../hub/live.ts';
import { type Option, Select } from '../../parts/controls.tsx';

/** Newest first. */
export function useVersions({ namespace, name }: DatasetName): Live<Version[]> {
  const live = useObject<{ items: Version[] }>(`${pathOf('Dataset', namespace, name)}/versions`);
  return { ...live, data: live.data?.items.toSorted((a, b) => b.number - a.number) };
}

/** A version's number in the address. */
export const versionIn = (text?: string) => (/^\d{1,15}$/.test(text ?? '') ? Number(text) : undefined);

export function VersionSelect({
  label,
  versions = [],
  value,
  any,
  change,
}: {
  label: string;
  versions?: Version[];
  value?: number;
  /** The label of the option that selects no particular version. */
  any?: string;
  change: (value: string) => void;
}) {
  const options = versions.map(({ number, tags = [] }): Option => [
    String(number),
    [`Version ${number}`, ...tags].join(' · '),
  ]);
  return (
    <Select
      label={label}
      value={String(value ?? '')}
      options={any ? [['', any], ...options] : options}
      change={change}
    />
  );
}
