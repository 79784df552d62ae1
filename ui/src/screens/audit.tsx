// The audit log, newest first.
import { contains, where } from '../hub/sql.ts';
import { Badge, Header, Time } from '../parts/basics.tsx';
import { Filter, Search, useSettled } from '../parts/controls.tsx';
import { SqlTable } from '../parts/table.tsx';
import { useRoute } from '../route.ts';
import { during, PERIODS } from './operations.tsx';

interface Row {
  sequence: number;
  time: string;
  user: string;
  address: string | null;
  verb: string;
  resource: string;
  namespace: string | null;
  name: string | null;
  code: number;
  count: number;
  message: string | null;
}

export function Audit() {
  const { q = '', result, when } = useRoute().query;
  const words = useSettled(q);
  const filter = where(
    words && contains(['user', 'verb', 'resource', 'namespace', 'name', 'message'], words),
    result === 'denied' ? 'code in (401, 403)' : result === 'failed' && 'code >= 400',
    during(when, 'time'),
  );
  return (
    <>
      <Header title="Audit log">
        Changes, refusals and reads of Secrets. <code>fluvial audit verify</code> checks that none was altered.
      </Header>
      <div class="filters">
        <Search label="User, action or object" />
        <Filter
          name="result"
          label="Result"
          options={[
            ['', 'Any result'],
            ['denied', 'Denied'],
            ['failed', 'Denied or failed'],
          ]}
        />
        <Filter name="when" label="Time" options={PERIODS} />
      </div>
      <div class="panel">
        <SqlTable<Row>
          main
          label="Audit log"
          select={`select sequence, time, user, address, verb, resource, namespace, name, code, count, message from audit${filter}`}
          order="-sequence"
          empty="No record matches, or you may not read the audit log."
          columns={[
            { title: 'No.', class: 'number dim wide', cell: (row) => row.sequence },
            { title: 'When', class: 'wide', cell: (row) => <Time value={row.time} /> },
            { title: 'Who', class: 'wide', cell: (row) => row.user },
            {
              title: 'What',
              class: 'fill prose',
              cell: (row) => (
                <>
                  {row.message && <p>{row.message}</p>}
                  {row.verb} <span class="dim">{row.resource}</span>{' '}
                  {[row.namespace, row.name].filter(Boolean).join('/')}
                  <small class="narrow">
                    {row.user}, <Time value={row.time} />
                  </small>
                </>
              ),
            },
            { title: 'From', class: 'dim wide', cell: (row) => row.address },
            {
              title: 'Result',
              cell: (row) => (
                <>
                  <Badge state={String(row.code)} tone={row.code < 400 ? 'idle' : 'bad'} />
                  {row.count > 1 && ` ×${row.count}`}
                </>
              ),
            },
          ]}
        />
      </div>
    </>
  );
}
