// The lines of a text file that differ between two versions.
import { compare, hunks, type Line, MAX_EDITS } from '../../diff.ts';
import { count } from '../../format.ts';
import { request } from '../../hub/api.ts';
import { pathOf } from '../../hub/discovery.ts';
import type { DatasetName } from '../../hub/kinds.ts';
import { ONCE, useLive } from '../../hub/live.ts';
import { Empty, Loaded } from '../../parts/basics.tsx';
import { ActionDialog, type Closable } from '../../parts/controls.tsx';
import { queryString } from '../../route.ts';

/** The size limit for comparing a file, because both of its versions are read in full. */
export const MAX_COMPARED = 2 << 20;

const Row = ({ mark, number, text }: Line) => (
  <div class={{ '+': 'good', '-': 'bad', ' ': undefined }[mark]}>
    {String(number).padStart(5)} {mark} {text.replace(/\n$/, '')}
  </div>
);

export function ChangedLines({
  namespace,
  name,
  path,
  from,
  to,
  close,
}: DatasetName & Closable & { path: string; from: number; to: number }) {
  const urls = [from, to].map(
    (version) => `${pathOf('Dataset', namespace, name)}/file${queryString({ path, version })}`,
  );
  const live = useLive(
    urls.join(),
    async (signal) => {
      const [before = '', after = ''] = await Promise.all(
        urls.map(async (url) => (await request(url, { signal })).text()),
      );
      if (/[\0\ufffd]/.test(before + after)) return 'This file is not text in UTF-8.';
      if (before === after) return 'Its lines are the same.';
      const lines = compare(before, after);
      return lines ? hunks(lines) : `More than ${count(MAX_EDITS)} lines differ.`;
    },
    ONCE,
  );
  return (
    <ActionDialog title={`${path}, from version ${from} to ${to}`} close={close} run={() => Promise.resolve()}>
      <Loaded live={live}>
        {(found) =>
          typeof found === 'string' ? (
            <Empty>{found}</Empty>
          ) : (
            <pre class="text diff" tabIndex={0}>
              {found.map((hunk) => (
                <div>{hunk.map(Row)}</div>
              ))}
            </pre>
          )
        }
      </Loaded>
    </ActionDialog>
  );
}
