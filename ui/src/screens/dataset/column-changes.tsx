// The columns that differ between two versions.
import { count, NONE, sentence } from '../../format.ts';
import { aboutPath, type ColumnChange, useAbout } from '../../hub/about.ts';
import type { DatasetName } from '../../hub/kinds.ts';
import { Badge, Loaded } from '../../parts/basics.tsx';
import { Table, usePage } from '../../parts/table.tsx';
import { tableName } from './tables.tsx';

const typeCell = (type: string | null) => (type === null ? NONE : <code>{type}</code>);

function ChangeTable({ changes }: { changes: ColumnChange[] }) {
  const [rows, pager] = usePage(changes, 10);
  return (
    <>
      <Table
        label="Changed columns"
        rows={rows}
        columns={[
          {
            title: 'Change',
            cell: (it) => <Badge state={it.type === null ? 'removed' : it.oldType === null ? 'added' : 'changed'} />,
          },
          {
            title: 'Column',
            class: 'fill path',
            cell: (it) => (
              <>
                {it.column}{' '}
                <span class="dim">
                  in {it.table || tableName('').toLowerCase()}
                  {it.files > 1 && ` (${count(it.files)} files, such as ${it.example})`}
                </span>
              </>
            ),
          },
          { title: 'Old type', class: 'type', cell: (it) => typeCell(it.oldType) },
          { title: 'New type', class: 'type', cell: (it) => typeCell(it.type) },
        ]}
      />
      {pager}
    </>
  );
}

export function ColumnChanges({ from, to, ...dataset }: DatasetName & { from: number; to: number }) {
  return (
    <Loaded live={useAbout(aboutPath(dataset, to, from))}>
      {({ columnChanges: changes, columnChangesNote: note, contents }) => {
        const isSame = changes?.length === 0 && !!contents?.tables.length;
        return (
          <div class="column-changes">
            {!!changes?.length && <ChangeTable changes={changes} />}
            {(note || isSame) && <p class="padded dim">{sentence(note) || 'No column has changed.'}</p>}
          </div>
        );
      }}
    </Loaded>
  );
}
