// Browses the directories of one version, a page at a time, beside a preview of the chosen file.
import { UploadDialog } from '../../actions/upload.tsx';
import { bytes, plural } from '../../format.ts';
import { pathOf } from '../../hub/discovery.ts';
import type { DatasetName } from '../../hub/kinds.ts';
import { ONCE, useObject } from '../../hub/live.ts';
import { contains, ofDataset, text, where } from '../../hub/sql.ts';
import { Loaded, Time } from '../../parts/basics.tsx';
import { Action, Search, useSettled } from '../../parts/controls.tsx';
import { Icon } from '../../parts/icon.tsx';
import { Pager, SqlTable, Table } from '../../parts/table.tsx';
import { queryString, setFilter, useRoute, withQuery } from '../../route.ts';
import type { Entry } from './file-start.ts';
import { useVersions, versionIn, VersionSelect } from './history.tsx';
import { Preview } from './preview.tsx';
import { hasThumbnail, Thumbnails } from './thumbnails.tsx';

const PAGE = 100;
const join = (directory: string, name: string) => (directory ? `${directory}/${name}` : name);

function Directory({ base, version, path, file }: { base: string; version?: number; path: string; file?: string }) {
  /** The name after which each page so far begins. No name has a slash. */
  const starts = useRoute().query.after?.split('/') ?? [];
  const live = useObject<{ items: Entry[]; next: string | null }>(
    `${base}/tree${queryString({ path, version, limit: PAGE, after: starts.at(-1) })}`,
    ONCE,
  );
  const pictures = live.data?.items.filter(hasThumbnail).length ?? 0;
  // Thumbnails read every picture, so they are shown only on request.
  const isGrid = useRoute().query.view === 'grid' && pictures > 0;
  const hrefOf = (entry: Entry) =>
    withQuery(
      entry.type === 'directory' ? { path: join(path, entry.name), file: null, after: null } : { file: entry.name },
    );
  const urlOf = (entry: Entry) => `${base}/file${queryString({ path: join(path, entry.name), version })}`;
  const link = (entry: Entry) => (
    <a class="entry" href={hrefOf(entry)}>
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
          {(isGrid || pictures > 1) && (
            <p class="padded summary">
              <span class="dim">
                {plural(pictures, 'picture')}
                {(next !== null || starts.length > 0) && ' on this page'}
              </span>
              <button class="small" aria-pressed={isGrid} onClick={() => setFilter({ view: isGrid ? null : 'grid' })}>
                Thumbnails
              </button>
            </p>
          )}
          {isGrid ? (
            <Thumbnails entries={items} selected={file} {...{ hrefOf, urlOf }} />
          ) : (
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
          )}
          <Pager
            page={starts.length}
            hasMore={next !== null && !live.outdated}
            turn={(page) => setFilter({ after: [...starts, next ?? ''].slice(0, page).join('/') })}
          />
        </>
      )}
    </Loaded>
  );
}

/** The files in a directory and below it whose names have the words. */
function Matches({
  namespace,
  name,
  version,
  path,
  words,
}: DatasetName & { version?: number; path: string; words: string }) {
  const prefix = join(path, '');
  const filter = where(
    ofDataset(namespace, name),
    version !== undefined && `version = ${version}`,
    // LIKE lets the hub read only that directory, and `instr` is exact.
    prefix && `path like ${text(`${prefix.replaceAll('\\', '_')}%`)} and instr(path, ${text(prefix)}) = 1`,
    contains([words.includes('/') ? 'path' : 'name'], words),
  );
  const link = (file: string) => <a href={withQuery({ file })}>{file}</a>;
  return (
    <SqlTable<{ path: string; size: number }>
      key={filter}
      label="Files"
      select={`select path, size from files${filter}`}
      order="path"
      every={ONCE}
      empty="No file here has such a name."
      columns={[
        { title: 'Name', class: 'fill path', cell: (row) => link(row.path.slice(prefix.length)) },
        { title: 'Size', class: 'number', cell: (row) => bytes(row.size) },
      ]}
    />
  );
}

export function Files({ current, isWritable, ...dataset }: DatasetName & { current?: number; isWritable: boolean }) {
  const { path = '', file, ...query } = useRoute().query;
  const words = useSettled(query.q?.trim() ?? '');
  const version = versionIn(query.version) ?? current;
  const versions = useVersions(dataset).data;
  const parts = path.split('/').filter(Boolean);
  const place = `${String(version)}:${path}`;
  return (
    <div class={file ? `browser previewing${query.wide ? ' widened' : ''}` : 'browser'}>
      <div class="panel">
        <div class="panel-head">
          <nav class="trail" aria-label="Directory">
            {[dataset.name, ...parts].map((part, at) => (
              <a href={withQuery({ path: parts.slice(0, at).join('/'), file: null, after: null })}>{part}</a>
            ))}
          </nav>
          <div class="aside">
            <Search label="Filter" />
            {isWritable && (
              <Action label="Upload" right={{ verb: 'update', resource: 'datasets/source', ...dataset }}>
                {(close) => <UploadDialog {...dataset} directory={path} close={close} />}
              </Action>
            )}
            <VersionSelect
              label="Version"
              versions={versions}
              value={version}
              change={(version) => setFilter({ version, after: null })}
            />
          </div>
        </div>
        {words ? (
          <Matches {...dataset} {...{ version, path, words }} />
        ) : (
          <Directory
            key={place}
            base={pathOf('Dataset', dataset.namespace, dataset.name)}
            {...{ version, path, file }}
          />
        )}
      </div>
      {file && <Preview key={`${place}/${file}`} {...dataset} version={version} path={join(path, file)} />}
    </div>
  );
}
