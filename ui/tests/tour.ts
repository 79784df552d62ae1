// Every screen of the sample fleet, with a text that it must show. The fleet's jobs need root.

export const SCREENS: [address: string, text: string | RegExp][] = [
  ['overview', /genomes-to-lab.*of [\d.]+ GiB.*sensors-mirror.*lag \d/],
  ['datasets?q=tile', 'rivers/tile-01.svg'],
  ['datasets/default/trips/files?path=2026&file=01.csv', 'The first 100 rows'],
  ['datasets/default/tiles/files?path=rivers&file=tile-03.svg', 'Download'],
  ['datasets/default/catalog/files?path=clusters&file=part-00000.parquet', /aws-ireland.*eu-west-1/],
  ['datasets/default/trips/versions', /june.*april/],
  ['datasets/default/features/lineage', /trips.*prepare.*fare-model/],
  ['datasets/default/trips/copies', /mirror.*iowa in gcp.*Caches.*gcp-iowa/],
  ['datasets/default/trips/usage', 'gcp-iowa'],
  ['datasets/default/trips/activity', 'trips-update'],
  ['copies', /Last good backup.*ago.*Last hub snapshotnever.*iowa in gcp/],
  ['clusters', 'azure-sweden'],
  ['clusters/gcp-iowa', /gpu=h100.*tiles/],
  ['operations', 'crawl-to-gcp'],
  ['operations/default/genomes-to-lab/DataMigrate', /\/s.*left/],
  ['operations/default/tiles-check/DataMigrate', 'tile-07.svg'],
  ['flows', 'train-fares'],
  ['flows/default/train-fares/DataFlow', /prefetch.*prepare.*publish/],
  ['sql', /Chart.*web-crawl/],
  ['audit?q=datasets', 'create datasets'],
];
