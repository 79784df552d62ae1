// The sections of the navigation: the first segment of their addresses, and their titles.

export const SECTIONS = [
  ['overview', 'Overview'],
  ['datasets', 'Datasets'],
  ['copies', 'Copies'],
  ['clusters', 'Clusters'],
  ['operations', 'Operations'],
  ['flows', 'Flows'],
  ['sql', 'SQL'],
  ['audit', 'Audit'],
] as const;
