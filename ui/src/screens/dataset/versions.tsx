// The history of a dataset, and the columns and files that differ between two versions.
import { useState } from 'preact/hooks';
import { RollbackDialog } from '../../actions/rollback.tsx';
import { TagDialog, UntagDialog } from '../../actions/tag.tsx';
import { bytes, command, count, inNamespace, NONE, signedBytes } from '../../format.ts';
import { isBinary } from '../../formats/names.ts';
import type { DatasetName, Version } from '../../hub/kinds.ts';
import { ONCE } from '../../hub/live.ts';
import { ofDataset, useSql } from '../../hub/sql.ts';
import { Badge, Command, Empty, Loaded, Panel, Tags, Time, toneOf } from '../../parts/basics.tsx';
import { Action } from '../../parts/controls.tsx';
import { Icon } from '../../parts/icon.tsx';
import { Pager, SqlTable, Table } from '../../parts/table.tsx';
import { datasetHref, fileHref, setFilter, useRoute, withQuery } from '../../route.ts';
import { ColumnChanges } from './column-changes.tsx';
import { useVersions, versionIn, VersionSelect } from './history.tsx';
import { ChangedLines, MAX_COMPARED } from './lines.tsx';

interface Change {
  change: string;
  path: string;
  size: number | null;
  old_size: number | null;
  reason: string | null;
}

const hasLines = ({ change, path, size, old_size }: Change) =>
  change === 'changed' && !isBinary(path) && Math.max(size ?? 0, old_size ?? 0) <= MAX_COMPARED;

/** The space that earlier versions take in each Storage, beyond the copy itself. */
function KeptBytes({ namespace, name }: DatasetName) {
  const rows = useSql<{ storage: string; kept_bytes: number }>(
    `select storage, kept_bytes from homes where ${ofDataset(namespace, name)} and kept_bytes > 0 order by 1`,
    ONCE,
  ).data;
  if (!rows?.length) return null;
  return (
    <p class="padded dim">
      Restore points and tagged versions take {rows.map((it) => `${bytes(it.kept_bytes)} in ${it.storage}`).join(', ')}.
    </p>
  );
}

function Differences({ namespace, name, from, to }: DatasetName & { from: number; to: number }) {
  const changes = `from file_changes where ${ofDataset(namespace, name)} and from_version = ${from} and to_version = ${to}`;
  const totals = useSql<{ change: string; files: number; growth: number }>(
    `select change, count(*) as files, total(size) - total(old_size) as growth ${changes} group by change`,
    ONCE,
  ).data;
  return (
    <>
      {from !== to && <ColumnChanges {...{ namespace, name, from, to }} />}
      {!!totals?.length && (
        <p class="padded summary">
          {totals.map(({ change, files }) => (
            <Badge state={`${count(files)} ${change}`} tone={toneOf(change)} />
          ))}
          <span class="dim">{signedBytes(totals.reduce((sum, { growth }) => sum + growth, 0))}</span>
        </p>
      )}
      <SqlTable<Change>
        label="Changed files"
        select={`select change, path, size, old_size, reason ${changes}`}
        order="path"
        every={ONCE}
        empty="These versions have the same files."
        columns={[
          { title: 'Change', cell: (row) => <Badge state={row.change} /> },
          {
            title: 'Path',
            class: 'fill path',
            cell: (row) => (
              <span class="line">
                <a href={fileHref(namespace, name, row.path, row.change === 'removed' ? from : to)}>{row.path}</a>
                {row.reason && <span class="dim"> ({row.reason})</span>}
                {hasLines(row) && (
                  <Action
                    label="Lines"
                    style="small"
                    right={{ verb: 'get', resource: 'datasets/file', namespace, name }}
                  >
                    {(close) => <ChangedLines path={row.path} {...{ namespace, name, from, to, close }} />}
                  </Action>
                )}
              </span>
            ),
          },
          { title: 'Before', class: 'number wide', cell: (row) => bytes(row.old_size) },
          { title: 'After', class: 'number wide', cell: (row) => bytes(row.size) },
          { title: 'Growth', class: 'number', cell: (row) => signedBytes((row.size ?? 0) - (row.old_size ?? 0)) },
        ]}
      />
      <div class="padded">
        <Command text={command('dataset', 'diff', name, String(from), String(to), ...inNamespace(namespace))} />
      </div>
    </>
  );
}

function keepersOf({ keptIn, lost, onlyCached, cachedIn = [], readable, incomplete }: Version) {
  if (keptIn?.length) return keptIn.join(', ');
  if (lost) return 'lost';
  if (onlyCached) return `cache in ${cachedIn.join(', ')}`;
  return (
    <span class="dim">{readable ? 'its sources only' : incomplete ? 'incomplete copies only' : 'no copy is left'}</span>
  );
}

const PAGE = 8;

function History({ versions, ...dataset }: DatasetName & { versions: Version[] }) {
  const { namespace, name } = dataset;
  const { query } = useRoute();
  const [page, setPage] = useState(0);
  const before = (number?: number) => versions.find((it) => it.number < (number ?? 0));
  const to = versionIn(query.to) ?? versions[0]?.number;
  const from = versionIn(query.from) ?? before(to)?.number ?? to;
  const choices = (
    <>
      <VersionSelect label="Old version" versions={versions} value={from} change={(from) => setFilter({ from })} />
      <Icon name="arrow" />
      <VersionSelect label="New version" versions={versions} value={to} change={(to) => setFilter({ from, to })} />
    </>
  );
  const right = { verb: 'update', resource: 'datasets', ...dataset };
  const actions = ({ number, tags = [], current, readable }: Version) => (
    <span class="actions">
      {before(number) && <a href={withQuery({ from: null, to: number })}>Changes</a>}
      {!current && readable && (
        <Action label="Roll back" style="small" right={right}>
          {(close) => <RollbackDialog {...dataset} version={number} close={close} />}
        </Action>
      )}
      {tags.length > 0 && (
        <Action label="Untag" style="small" right={right}>
          {(close) => <UntagDialog {...dataset} tags={tags} close={close} />}
        </Action>
      )}
      <Action label="Tag" style="small" right={right}>
        {(close) => <TagDialog {...dataset} version={number} close={close} />}
      </Action>
    </span>
  );
  return (
    <>
      <div class="panel">
        <Table
          label="Versions"
          rows={versions.slice(page * PAGE, (page + 1) * PAGE)}
          keyOf={(it) => it.number}
          isSelected={(it) => versions.length > 1 && it.number === to}
          columns={[
            {
              title: 'Version',
              cell: (it) => (
                <a class="name" href={datasetHref(namespace, name, 'files', { version: it.number })}>
                  Version {it.number}
                </a>
              ),
            },
            {
              title: 'Tags',
              class: 'fill prose',
              cell: (it) => (
                <span title={it.warning}>
                  {it.current && <Badge state="current" tone="busy" />} <Tags values={it.tags} />{' '}
                  {it.keptUntil && <span class="dim">restore point until {it.keptUntil.slice(0, 16)} UTC</span>}
                </span>
              ),
            },
            {
              title: 'Seen',
              class: 'wide',
              cell: (it) => (
                <>
                  <Time value={it.time} /> <span class="dim">by a {it.cause.toLowerCase()}</span>
                </>
              ),
            },
            {
              title: 'Kept in',
              class: 'wide',
              cell: keepersOf,
            },
            { title: 'Files', class: 'number wide', cell: (it) => count(it.files ?? 0) },
            { title: 'Size', class: 'number wide', cell: (it) => bytes(it.bytes ?? 0) },
            {
              title: 'Growth',
              class: 'number wide dim',
              cell: (it) => (before(it.number) ? signedBytes((it.bytes ?? 0) - (before(it.number)?.bytes ?? 0)) : NONE),
            },
            { title: 'Actions', class: 'number', cell: actions },
          ]}
        />
        <Pager page={page} hasMore={versions.length > (page + 1) * PAGE} turn={setPage} />
        <KeptBytes {...dataset} />
      </div>
      <Panel title="What changed" aside={versions.length > 1 && choices}>
        {from && to && versions.length > 1 ? (
          <Differences key={`${from} ${to}`} {...{ ...dataset, from, to }} />
        ) : (
          <Empty>There is only one version so far.</Empty>
        )}
      </Panel>
    </>
  );
}

export function Versions(dataset: DatasetName) {
  return <Loaded live={useVersions(dataset)}>{(versions) => <History {...dataset} versions={versions} />}</Loaded>;
}
