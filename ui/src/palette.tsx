// Goes to any section, dataset, Storage, cluster or operation by a part of its name.
import { useState } from 'preact/hooks';
import { kindName } from './hub/kinds.ts';
import { ONCE } from './hub/live.ts';
import { contains, text, useSql } from './hub/sql.ts';
import { Problem } from './parts/basics.tsx';
import { type Closable, Modal, useSettled } from './parts/controls.tsx';
import { Icon, type IconName } from './parts/icon.tsx';
import { clusterHref, datasetHref, go, href, operationHref, storageHref } from './route.ts';
import { useSections } from './sections.ts';

interface Found {
  kind: string;
  mode: string | null;
  namespace: string;
  name: string;
}

type Choice = [icon: IconName, title: string, detail: string, href: string];

function search(words: string): string {
  const first = (columns: string, table: string) =>
    `select * from (select ${columns}, name from ${table} where ${contains(['name'], words)} limit 6)`;
  const all = [
    `select * from (select 'Dataset' as kind, null as mode, namespace, name from datasets where name = ${text(words)} limit 6)`,
    first(`'Dataset', null, namespace`, 'datasets'),
    first(`'Storage', null, ''`, 'storages'),
    first(`'Cluster', null, ''`, 'clusters'),
    first('kind, mode, namespace', 'operations'),
  ];
  return `select distinct * from (${all.join(' union all ')}) order by name != ${text(words)}, kind != 'Dataset', name`;
}

function choice({ kind, mode, namespace, name }: Found): Choice {
  if (kind === 'Storage') return ['storages', name, kind, storageHref(name)];
  if (kind === 'Cluster') return ['clusters', name, kind, clusterHref(name)];
  if (kind === 'Dataset') return ['datasets', name, `Dataset in ${namespace}`, datasetHref(namespace, name)];
  return ['operations', name, `${kindName(kind, mode)} in ${namespace}`, operationHref(kind, namespace, name)];
}

export function Palette({ close }: Closable) {
  const [typed, setTyped] = useState('');
  const [position, setPosition] = useState(0);
  const sections = useSections();
  const words = typed.trim();
  const settled = useSettled(words);
  const found = useSql<Found>(settled ? search(settled) : null, ONCE);
  const matches = (name: string) =>
    words
      .toLowerCase()
      .split(/[\s*]+/)
      .every((word) => name.toLowerCase().includes(word));
  const choices: Choice[] = [
    ...sections.filter(([, title]) => matches(title)).map(([id, title]): Choice => [id, title, '', href([id])]),
    ...(found.data ?? []).filter(({ name }) => words && matches(name)).map(choice),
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
        placeholder="Go to a dataset, Storage, cluster or operation"
        value={typed}
        onKeyDown={press}
        onInput={(event) => {
          setTyped(event.currentTarget.value);
          setPosition(0);
        }}
      />
      <Problem error={found.error} />
      <div id="choices" role="listbox" aria-label="Results">
        {choices.map(([icon, title, detail, address], at) => (
          <div
            key={address}
            id={`choice-${at}`}
            role="option"
            aria-selected={at === current}
            onClick={() => choose(address)}
          >
            <Icon name={icon} />
            {title}
            <small>{detail}</small>
          </div>
        ))}
      </div>
    </Modal>
  );
}
