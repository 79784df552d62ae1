// Panels that several kinds of objects have: events, conditions, the report of files, and the object itself.
import { useState } from 'preact/hooks';
import { count } from '../format.ts';
import { lines } from '../hub/api.ts';
import type { Condition } from '../hub/kinds.ts';
import { ONCE, useLive } from '../hub/live.ts';
import { text, useSql, where } from '../hub/sql.ts';
import { Badge, Command, Loaded, Panel, Time } from './basics.tsx';
import { Pager, Table } from './table.tsx';

interface EventRow {
  type: string;
  reason: string;
  message: string;
  count: number;
  last_seen: string;
}

export function Events({ kind, namespace, name }: { kind: string; namespace?: string; name: string }) {
  const filter = where(namespace && `namespace = ${text(namespace)}`, `kind = ${text(kind)}`, `name = ${text(name)}`);
  const { data } = useSql<EventRow>(`select * from events${filter} order by last_seen desc limit 20`);
  if (!data?.length) return null;
  return (
    <Panel title="Events">
      <Table
        label="Events"
        rows={data}
        columns={[
          { title: 'When', cell: (row) => <Time value={row.last_seen} /> },
          {
            title: 'Reason',
            class: 'wide',
            cell: (row) => <Badge state={row.reason} tone={row.type === 'Warning' ? 'warn' : 'idle'} />,
          },
          {
            title: 'Message',
            class: 'fill prose',
            cell: (row) => row.message + (row.count > 1 ? ` (${row.count} times)` : ''),
          },
        ]}
      />
    </Panel>
  );
}

/** The conditions and the whole object, folded away. */
export function Raw({ object, command }: { object: { status?: { conditions?: Condition[] } }; command: string }) {
  const [isOpen, setOpen] = useState(false);
  const conditions = object.status?.conditions ?? [];
  return (
    <details class="panel" onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary>Conditions and object</summary>
      {conditions.length > 0 && (
        <Table
          label="Conditions"
          rows={conditions}
          columns={[
            { title: 'Condition', cell: (it) => it.type },
            { title: 'Status', cell: (it) => it.status },
            { title: 'Reason', class: 'wide', cell: (it) => it.reason },
            { title: 'Message', class: 'fill prose', cell: (it) => it.message },
          ]}
        />
      )}
      <div class="padded">
        <Command text={command} />
      </div>
      {isOpen && (
        <pre class="text" tabIndex={0}>
          {JSON.stringify(object, (key, value: unknown) => (key === 'managedFields' ? undefined : value), 2)}
        </pre>
      )}
    </details>
  );
}

export interface ReportedFile {
  path: string;
  reason: string;
  message?: string;
  copy?: string;
}

export const MAX_REPORTED = 2000;
const PAGE = 10;

export function ReportedFiles({ rows }: { rows: ReportedFile[] }) {
  const [page, setPage] = useState(0);
  return (
    <>
      <Table
        label="Reported files"
        rows={rows.slice(page * PAGE, (page + 1) * PAGE)}
        columns={[
          { title: 'Reason', cell: (row) => <Badge state={row.reason} /> },
          {
            title: 'File',
            class: 'fill path subject',
            cell: (row) => (
              <>
                {row.path}
                <small>{[row.message, row.copy && `in ${row.copy}`].filter(Boolean).join(' ')}</small>
              </>
            ),
          },
        ]}
      />
      <Pager page={page} hasMore={rows.length > (page + 1) * PAGE} turn={setPage}>
        {rows.length === MAX_REPORTED && `The first ${count(MAX_REPORTED)} files. The command lists all.`}
      </Pager>
    </>
  );
}

/** The files in the report of a scan or an operation. `summary` changes whenever the report does. */
export function Report({
  title,
  path,
  summary,
  command,
}: {
  title: string;
  path: string;
  summary: unknown;
  command: string;
}) {
  const live = useLive(
    path + JSON.stringify(summary),
    (signal) => lines<ReportedFile>(`${path}/report`, signal, MAX_REPORTED),
    ONCE,
  );
  return (
    <Panel title={title} aside={<code class="wide">{command}</code>}>
      <Loaded live={live}>{(rows) => <ReportedFiles rows={rows} />}</Loaded>
    </Panel>
  );
}
