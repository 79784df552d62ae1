// A list of CopyRules, with those that are not met first.
import { Delete } from '../actions/delete.tsx';
import { count, plural, withControls } from '../format.ts';
import { where } from '../hub/sql.ts';
import { Badge } from '../parts/basics.tsx';
import { SqlTable } from '../parts/table.tsx';

interface Row {
  namespace: string;
  name: string;
  copies: number;
  spread_by: string | null;
  datasets: number;
  protected: number;
  state: string;
  message: string | null;
}

export function RuleTable({ condition, empty }: { condition?: string; empty?: string }) {
  return (
    <SqlTable<Row>
      label="Rules"
      select={`select namespace, name, copies, spread_by, datasets, protected, message, state,
        state = 'Not met' as is_unmet from copy_rules${where(condition)}`}
      order="-is_unmet"
      ties="namespace, name"
      size={10}
      empty={empty}
      columns={[
        {
          title: 'Rule',
          class: 'fill subject',
          cell: (row) => (
            <>
              {row.namespace !== 'default' && <span class="dim">{row.namespace}/</span>}
              {row.name}{' '}
              <span class="dim">
                keeps {plural(row.copies, 'copy', 'copies')}
                {row.spread_by && `, spread by ${row.spread_by}`}
              </span>
              {row.state !== 'Protected' && <small>{withControls(row.message)}</small>}
            </>
          ),
        },
        { title: 'State', cell: (row) => <Badge state={row.state} /> },
        {
          title: 'Protected',
          class: 'number wide',
          cell: (row) => `${count(row.protected)} of ${plural(row.datasets, 'dataset')}`,
        },
        {
          title: 'Actions',
          class: 'number',
          cell: (row) => (
            <Delete kind="CopyRule" namespace={row.namespace} name={row.name} noun="rule" style="small">
              Its copies stay, but are no longer updated, checked or replaced.
            </Delete>
          ),
        },
      ]}
    />
  );
}
