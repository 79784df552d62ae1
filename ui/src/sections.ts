// The sections of the navigation.
import { FLEET_GROUP } from './hub/kinds.ts';
import { useRights } from './hub/rights.ts';

/** The first segment of the address, the title, and the fleet-wide resource that one must be allowed to list. */
const SECTIONS = [
  ['overview', 'Overview'],
  ['datasets', 'Datasets'],
  ['protection', 'Protection'],
  ['storages', 'Storages', 'storages'],
  ['clusters', 'Clusters', 'clusters'],
  ['operations', 'Operations'],
  ['flows', 'Flows'],
  ['sql', 'SQL'],
  ['audit', 'Audit', 'audit'],
] as const;

/** The navigation sections that the user may see. */
export function useSections() {
  const may = useRights();
  return SECTIONS.filter(
    ([, , resource]) => !resource || may({ verb: 'list', group: FLEET_GROUP, resource }) !== false,
  );
}
