// Who has read a dataset, if that is recorded.
import { bytes, count } from '../../format.ts';
import type { Metadata } from '../../hub/kinds.ts';
import { useRight } from '../../hub/rights.ts';
import { ofDataset } from '../../hub/sql.ts';
import { Panel, Time } from '../../parts/basics.tsx';
import { SqlTable } from '../../parts/table.tsx';

const RECORD_READERS = 'fluvial.io/record-readers';

export function Readers({ namespace, name, annotations }: Metadata) {
  const maySee = useRight({ verb: 'list', resource: 'datasets', namespace });
  const empty =
    annotations?.[RECORD_READERS] !== 'true' ? (
      <>
        Readers are recorded only while the dataset has the annotation <code>{RECORD_READERS}: "true"</code>.
      </>
    ) : maySee === false ? (
      'You may not see who has read it.'
    ) : (
      'No reader has been recorded yet.'
    );
  return (
    <Panel title="By reader">
      <SqlTable<{ reader: string; bytes: number; opens: number; last: string }>
        label="Reads by reader"
        select={`select reader, sum(bytes_read) as bytes, sum(opens) as opens, max(last_used_at) as last
          from readers where ${ofDataset(namespace, name)} group by reader`}
        order="-bytes"
        ties="reader"
        size={20}
        empty={empty}
        columns={[
          { title: 'Reader', class: 'fill prose', cell: (row) => row.reader },
          { title: 'Read', class: 'number', cell: (row) => bytes(row.bytes) },
          { title: 'Files opened', class: 'number wide', cell: (row) => count(row.opens) },
          { title: 'Last use', cell: (row) => <Time value={row.last} /> },
        ]}
      />
    </Panel>
  );
}
