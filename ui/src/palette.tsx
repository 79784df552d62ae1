// Goes to a dataset or file that the hub's search finds, or to a section, Storage, cluster or operation by its name.
import type { ComponentChildren } from 'preact';
import { useState } from 'preact/hooks';
import { kindName } from './hub/kinds.ts';
import { type Live, ONCE } from './hub/live.ts';
import { type FoundDataset, type FoundFile, useSearch } from './hub/search.ts';
import { contains, text, useSql } from './hub/sql.ts';
import { Notice, Problem } from './parts/basics.tsx';
import { type Closable, Modal, useSettled } from './parts/controls.tsx';
import { Icon, type IconName } from './parts/icon.tsx';
import { MatchedField } from './parts/matches.tsx';
import { clusterHref, datasetHref, fileHref, go, href, operationHref, storageHref } from './route.ts';
import { useSections } from './sections.ts';
import { hasWords } from './words.ts';

interface Found {
  kind: string;
  mode: string | null;
  namespace: string;
  name: string;
}

type Choice = [icon: IconName, title: string, detail: string, href: string, match?: ComponentChildren];

function search(words: string): string {
  const first = (columns: string, table: string) =>
    `select * from (select ${columns}, name from ${table} where ${contains(['name'], words)} limit 6)`;
  const all = [
    first(`'Storage' as kind, null as mode, '' as namespace`, 'storages'),
    first(`'Cluster', null, ''`, 'clusters'),
    first('kind, mode, namespace', 'operations'),
  ];
  return `select * from (${all.join(' union all ')}) order by name != ${text(words)}, name`;
}

function choice({ kind, mode, namespace, name }: Found): Choice {
  if (kind === 'Storage') return ['storages', name, kind, storageHref(name)];
  if (kind === 'Cluster') return ['clusters', name, kind, clusterHref(name)];
  return ['operations', name, `${kindName(kind, mode)} in ${namespace}`, operationHref(kind, namespace, name)];
}

function datasetChoice({ namespace, name, matches }: FoundDataset, words: string): Choice {
  const [best] = hasWords(words)(name) ? [] : matches.filter(({ field }) => field !== 'name');
  const match = best && <MatchedField {...best} words={words} />;
  return ['datasets', name, `Dataset in ${namespace}`, datasetHref(namespace, name), match];
}

const fileChoice = ({ namespace, dataset, path }: FoundFile): Choice => [
  'file',
  path,
  `File in ${dataset}`,
  fileHref(namespace, dataset, path),
];

/** The objects that match, with the datasets in the hub's order. */
function useObjects(words: string) {
  const settled = useSettled(words);
  const [datasets, files] = [useSearch('datasets', settled, 6), useSearch('files', settled, 4)];
  const others = useSql<Found>(settled ? search(settled) : null, ONCE);
  // Until the answer for these words is there, what still matches of the last one stays.
  const matches = hasWords(words);
  const keep = ({ outdated }: Live<unknown>, choices: Choice[] = []) =>
    choices.filter(([, title]) => words && ((settled === words && !outdated) || matches(title)));
  const ofDatasets = keep(
    datasets,
    datasets.data?.datasets.map((it) => datasetChoice(it, words)),
  );
  const ofOthers = keep(others, others.data?.map(choice));
  // Another object goes before the datasets only if it alone has exactly this name.
  const exact = ofDatasets[0]?.[1] === words ? [] : ofOthers.filter(([, title]) => title === words);
  const choices = new Set([...exact, ...ofDatasets, ...ofOthers, ...keep(files, files.data?.files.map(fileChoice))]);
  const isIncomplete = words !== '' && [datasets, files].some(({ data }) => data?.warnings.length);
  return { choices, isIncomplete, error: datasets.error ?? others.error ?? files.error };
}

export function Palette({ close }: Closable) {
  const [typed, setTyped] = useState('');
  const [position, setPosition] = useState(0);
  const sections = useSections();
  const words = typed.trim();
  const found = useObjects(words);
  const matches = hasWords(words);
  const choices: Choice[] = [
    ...sections.filter(([, title]) => matches(title)).map(([id, title]): Choice => [id, title, '', href([id])]),
    ...found.choices,
    ...(words
      ? [['search', `Search datasets and files for “${words}”`, '', href(['datasets'], { q: words })] as Choice]
      : []),
  ];
  const current = Math.min(position, choices.length - 1);
  const choose = (address = '') => {
    close();
    go(address);
  };
  const press = (event: KeyboardEvent) => {
    const step = { ArrowDown: 1, ArrowUp: choices.length - 1 }[event.key];
    if (step === undefined && event.key !== 'Enter') return;
    event.preventDefault();
    if (step === undefined) choose(choices[current]?.[3]);
    else setPosition((current + step) % choices.length);
  };
  return (
    <Modal label="Search" style="palette" close={close}>
      <input
        role="combobox"
        aria-label="Search"
        aria-expanded="true"
        aria-controls="choices"
        aria-activedescendant={`choice-${current}`}
        placeholder="Find a dataset, file, Storage, cluster or operation"
        value={typed}
        onKeyDown={press}
        onInput={(event) => {
          setTyped(event.currentTarget.value);
          setPosition(0);
        }}
      />
      <Problem error={found.error} />
      <div id="choices" role="listbox" aria-label="Results">
        {choices.map(([icon, title, detail, address, match], at) => (
          <div
            key={address}
            id={`choice-${at}`}
            role="option"
            aria-selected={at === current}
            onClick={() => choose(address)}
          >
            <Icon name={icon} />
            <span>
              {title}
              {match}
            </span>{' '}
            <small>{detail}</small>
          </div>
        ))}
      </div>
      {found.isIncomplete && <Notice tone="warn">Some matches may be missing. The full search says why.</Notice>}
    </Modal>
  );
}
