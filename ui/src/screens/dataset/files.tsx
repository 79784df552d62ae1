// Browses the directories of one version, a page at a time, beside a preview of the chosen file.
import { useState } from 'preact/hooks';
import { bytes, plural } from '../../format.ts';
import { type DatasetName, pathOf } from '../../hub/kinds.ts';
import { ONCE, useObject } from '../../hub/live.ts';
import { Loaded, Time } from '../../parts/basics.tsx';
import { Icon } from '../../parts/icon.tsx';
import { Pager, Table } from '../../parts/table.tsx';
import { queryString, setFilter, useRoute, withQuery } from '../../route.ts';
import { useVersions, versionIn, VersionSelect } from './history.tsx';
import { type Entry, Preview } from './preview.tsx';

const PAGE = 100;
const join = (directory: string, name: string) => (directory ? `${directory}/${name}` : name);

function Directory({ base, version, path, file }: { base: string; version?: number; path: string; file?: string }) {
  /** The name after which each page so far begins. */
  const [starts, setStarts] = useState<string[]>([]);
  const live = useObject<{ items: Entry[]; next: string | null }>(
    `${base}/tree${queryString({ path, version, limit: PAGE, after: starts.at(-1) })}`,
    ONCE,
  );
  const link = (entry: Entry) => (
    <a
      class="entry"
      href={withQuery(entry.type === 'directory' ? { path: join(path, entry.name), file: null } : { file: entry.name })}
    >
      <Icon name={entry.type === 'directory' ? 'folder' : entry.type === 'file' ? 'file' : 'arrow'} />
      <span>
        {entry.name}
        {entry.target && <span class="dim"> → {entry.target}</span>}
      </span>
    </a>
  );
  return (
    <Loaded live={live}>
      {({ items, next }) => (
        <>
          <Table
            label="Files"
            rows={items}
            empty="This directory is empty."
            isSelected={(entry) => entry.name === file}
            columns={[
              { title: 'Name', class: 'fill path', cell: link },
              { title: 'Size', class: 'number', cell: (entry) => bytes(entry.size ?? entry.bytes) },
              {
                title: 'Modified',
                class: 'dim wide',
                cell: (entry) =>
                  entry.files === undefined ? <Time value={entry.mtime} /> : plural(entry.files, 'file'),
              },
            ]}
          />
          <Pager
            page={starts.length}
            hasMore={next !== null && !live.outdated}
            turn={(page) => setStarts([...starts, next ?? ''].slice(0, page))}
          />
        </>
      )}
    </Loaded>
  );
}

export function Files({ current, ...dataset }: DatasetName & { current?: number }) {
  const { path = '', file, ...query } = useRoute().query;
  const version = versionIn(query.version) ?? current;
  const versions = useVersions(dataset).data;
  const parts = path.split('/').filter(Boolean);
  const place = `${String(version)}:${path}`;
  return (
    <div class={file ? 'browser previewing' : 'browser'}>
      <div class="panel">
        <div class="panel-head">
          <nav class="trail" aria-label="Directory">
            {[dataset.name, ...parts].map((part, at) => (
              <a href={withQuery({ path: parts.slice(0, at).join('/'), file: null })}>{part}</a>
            ))}
          </nav>
          <VersionSelect
            label="Version"
            versions={versions}
            value={version}
            change={(version) => setFilter({ version })}
          />
        </div>
        <Directory key={place} base={pathOf('Dataset', dataset.namespace, dataset.name)} {...{ version, path, file }} />
      </div>
      {file && <Preview key={`${place}/${file}`} {...dataset} version={version} path={join(path, file)} />}
    </div>
  );
}
