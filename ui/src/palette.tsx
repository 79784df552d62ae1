// Goes to any section, dataset, cluster or operation by a part of its name.
import { useState } from 'preact/hooks';
import { kindName } from './hub/kinds.ts';
import { ONCE } from './hub/live.ts';
import { contains, text, useSql } from './hub/sql.ts';
import { Problem } from './parts/basics.tsx';
import { type Closable, Modal, useSettled } from './parts/controls.tsx';
import { Icon, type IconName } from './parts/icon.tsx';
import { clusterHref, datasetHref, go, href, operationHref } from './route.ts';
import { SECTIONS } from './sections.ts';

interface Found {
  kind: string;
  namespace: string;
  name: string;
}

type Choice = [icon: IconName, title: string, detail: string, href: string];

function search(words: string): string {
  const first = (columns: string, table: string) =>
    `select * from (select ${columns}, name from ${table} where ${contains(['name'], words)} limit 6)`;
  const all = [
    `select * from (select 'Dataset' as kind, namespace, name from datasets where name = ${text(words)} limit 6)`,
    first(`'Dataset', namespace`, 'datasets'),
    first(`'Cluster', ''`, 'clusters'),
    first('kind, namespace', 'operations'),
  ];
  return `select distinct * from (${all.join(' union all ')}) order by name != ${text(words)}, kind != 'Dataset', name`;
}

function choice({ kind, namespace, name }: Found): Choice {
  if (kind === 'Cluster') return ['clusters', name, kind, clusterHref(name)];
  if (kind === 'Dataset') return ['datasets', name, `Dataset in ${namespace}`, datasetHref(namespace, name)];
  return ['operations', name, `${kindName(kind)} in ${namespace}`, operationHref(kind, namespace, name)];
}

export function Palette({ close }: Closable) {
  const [typed, setTyped] = useState('');
  const [position, setPosition] = useState(0);
  const words = typed.trim();
  const settled = useSettled(words);
  const found = useSql<Found>(settled ? search(settled) : null, ONCE);
  const matches = (name: string) => name.toLowerCase().includes(words.toLowerCase());
  const choices: Choice[] = [
    ...SECTIONS.filter(([, title]) => matches(title)).map(([id, title]): Choice => [id, title, '', href([id])]),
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
        placeholder="Go to a dataset, cluster or operation"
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
