// The hub's ranked search, which the command line and the SDK use too.
import { queryString } from '../route.ts';
import { FLEET } from './kinds.ts';
import { ONCE, useObject } from './live.ts';

export interface Match {
  field: string;
  text: string;
}

export interface FoundDataset {
  namespace: string;
  name: string;
  files?: number | null;
  size?: number | null;
  description?: string | null;
  matches: Match[];
}

export interface FoundFile {
  namespace: string;
  dataset: string;
  path: string;
  size: number;
}

export interface Found {
  /** The best first. */
  datasets: FoundDataset[];
  files: FoundFile[];
  moreDatasets: boolean;
  moreFiles: boolean;
  warnings: string[];
}

/** A shorter text is in the names of too many files. */
export const MIN_FILE_SEARCH = 3;

/** Datasets and files are asked for separately, so that the datasets do not wait for the files. */
export function useSearch(only: 'datasets' | 'files', text: string, limit: number, namespace?: string) {
  const isAsked = text.length >= (only === 'files' ? MIN_FILE_SEARCH : 1);
  return useObject<Found>(isAsked ? `${FLEET}/search${queryString({ text, namespace, limit, only })}` : null, ONCE);
}
