// The datasets and files that a search has found, in the hub's order.
import { bytes, count } from '../../format.ts';
import { MIN_FILE_SEARCH, useSearch } from '../../hub/search.ts';
import { Loaded, Name, Panel, Warnings } from '../../parts/basics.tsx';
import { Marked, MatchedField } from '../../parts/matches.tsx';
import { Table } from '../../parts/table.tsx';
import { datasetHref, fileHref } from '../../route.ts';

interface Question {
  words: string;
  namespace?: string;
}

const LIMIT = 50;

function FoundDatasets({ words, namespace }: Question) {
  const live = useSearch('datasets', words, LIMIT, namespace);
  return (
    <Panel title="Datasets" aside={live.data?.moreDatasets && `The best ${LIMIT}. Add a word to find others.`}>
      <Loaded live={live}>
        {(found) => (
          <>
            <Warnings {...found} />
            <Table
              label="Datasets"
              rows={found.datasets}
              empty="No dataset matches."
              columns={[
                {
                  title: 'Name',
                  class: 'subject hit',
                  cell: (row) => (
                    <>
                      <Name {...row} href={datasetHref(row.namespace, row.name)} />
                      <small>
                        <span class="clamp one">{row.description}</span>
                      </small>
                    </>
                  ),
                },
                {
                  title: 'Found in',
                  class: 'prose',
                  cell: (row) => row.matches.map((match) => <MatchedField {...match} words={words} />),
                },
                { title: 'Files', class: 'number wide slim', cell: (row) => count(row.files) },
                { title: 'Size', class: 'number wide slim', cell: (row) => bytes(row.size) },
              ]}
            />
          </>
        )}
      </Loaded>
    </Panel>
  );
}

function FoundFiles({ words, namespace }: Question) {
  const live = useSearch('files', words, LIMIT, namespace);
  return (
    <Panel title="Files" aside={live.data?.moreFiles && `The first ${LIMIT}`}>
      <Loaded live={live}>
        {(found) => (
          <>
            <Warnings {...found} />
            <Table
              label="Files"
              rows={found.files}
              empty="No file has such a name."
              columns={[
                {
                  title: 'Path',
                  class: 'fill path',
                  cell: (row) => (
                    <a href={fileHref(row.namespace, row.dataset, row.path)}>
                      <Marked text={row.path} words={words} />
                    </a>
                  ),
                },
                {
                  title: 'Dataset',
                  cell: (row) => (
                    <Name namespace={row.namespace} name={row.dataset} href={datasetHref(row.namespace, row.dataset)} />
                  ),
                },
                { title: 'Size', class: 'number', cell: (row) => bytes(row.size) },
              ]}
            />
          </>
        )}
      </Loaded>
    </Panel>
  );
}

export const SearchResults = (question: Question) => (
  <>
    <FoundDatasets {...question} />
    {question.words.length >= MIN_FILE_SEARCH && <FoundFiles {...question} />}
  </>
);
