// A dataset's front page, as the route `about` gives it.
import { useState } from 'preact/hooks';
import { queryString } from '../route.ts';
import { json } from './api.ts';
import { pathOf } from './discovery.ts';
import type { DatasetName } from './kinds.ts';
import { FAST, type Live, SLOW, useLive } from './live.ts';

export interface DescribedColumn {
  name: string;
  type: string;
  partition?: { first?: string | null; last?: string | null };
}

export interface DescribedTable {
  /** Empty for the whole dataset. */
  path: string;
  format: string;
  files: number | null;
  bytes: number | null;
  rows: number | null;
  rowsEstimated: boolean;
  partitions: number | null;
  note: string;
  columnsUncertain?: boolean;
  /** How many of `files` are only assumed to be like the others. */
  unreadFiles?: number;
  columns: DescribedColumn[];
}

export interface Contents {
  tables: DescribedTable[];
  omittedTables: number;
  readme: { path: string; text: string; truncated: boolean } | null;
  /** The first of `skippedFiles`, and then of `omittedTables`. */
  skipped: { path: string; reason: string }[];
  skippedFiles: number;
}

export interface ColumnChange {
  table: string;
  column: string;
  /** Null if the column was removed. */
  type: string | null;
  /** Null if the column was added. */
  oldType: string | null;
  /** The number of files with this change, and one of them. */
  files: number;
  example: string;
}

export interface About {
  version?: number | null;
  changedTime?: string | null;
  /** Null if the user may not know. The administrators of the fleet are not listed. */
  readers: { kind: string; name: string }[] | null;
  python: string;
  contentsState: 'Described' | 'Pending' | 'Off' | 'Forbidden' | 'Unavailable';
  contentsMessage?: string | null;
  /** The version that `contents` describes. While the state is `Pending`, it may be an earlier one. */
  contentsVersion?: number | null;
  contents: Contents | null;
  columnChanges?: ColumnChange[] | null;
  columnChangesNote?: string | null;
}

export const aboutPath = ({ namespace, name }: DatasetName, version?: number, since?: number) =>
  `${pathOf('Dataset', namespace, name)}/about${queryString({ version, since })}`;

/** Asks often while the files are being read, and seldom afterwards: an answer can have megabytes. */
export function useAbout(path: string | null, current?: number): Live<About> {
  const [isPending, setPending] = useState(false);
  const load = async (signal: AbortSignal) => {
    const about = await json<About>(path ?? '', { signal });
    setPending(about.contentsState === 'Pending');
    return about;
  };
  return useLive(path && `${path} ${String(current)}`, load, isPending ? FAST : SLOW);
}
