// How safe the data is: the datasets at risk, the rules, and the last good backup, check and hub snapshot.
import { useAttention } from '../hub/attention.ts';
import { FLEET_GROUP } from '../hub/kinds.ts';
import { SLOW } from '../hub/live.ts';
import { useRight } from '../hub/rights.ts';
import { Facts, Header, Panel, Problem, Time } from '../parts/basics.tsx';
import { Attention } from './overview/attention.tsx';
import { RuleTable } from './rules.tsx';

function LastGood() {
  // Only the times are shown here, so one quick check is enough.
  const live = useAttention({ last: 'true', check: 'lost', limit: 1 }, { every: SLOW });
  // Other users see no snapshot, which does not mean that there is none.
  const seesHubs = useRight({ verb: 'list', group: FLEET_GROUP, resource: 'hubs' });
  const last = live.data?.last;
  const when = (time?: string | null) => (time ? <Time value={time} /> : last ? 'never' : '…');
  return (
    <>
      <Problem error={live.error} />
      <Facts
        of={{
          'Last good backup': when(last?.backup),
          'Last good check': when(last?.check),
          'Last hub snapshot': seesHubs && when(last?.hubSnapshot),
        }}
      />
    </>
  );
}

export function Protection() {
  return (
    <>
      <Header title="Protection" />
      <LastGood />
      <Attention
        title="Datasets at risk"
        checks={['lost', 'risks']}
        limit={20}
        empty="No rule is unmet, and no loss has left a dataset or a tagged version in one place."
      />
      <Attention
        title="Copies that cannot be used"
        checks={['unreachable', 'repositories', 'damaged', 'drains']}
        limit={20}
        empty="No copy is known to be damaged, missing or incomplete, and no Storage to be unreachable."
      />
      <Panel title="Rules">
        <RuleTable empty="There is no rule. A dataset’s page has the action Protect." />
      </Panel>
    </>
  );
}
