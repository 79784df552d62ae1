// A dataset's front page: what it is, whose it is, what is in it, and how to load it.
import { useState } from 'preact/hooks';
import { DetailsDialog } from '../../actions/details.tsx';
import { count, sentence } from '../../format.ts';
import { isMarkdown } from '../../formats/names.ts';
import { type About, aboutPath, type Contents, useAbout } from '../../hub/about.ts';
import { CREATOR, type Dataset, type DatasetName, DESCRIPTION, OWNER } from '../../hub/kinds.ts';
import { Command, Empty, labelTexts, Loaded, Notice, Panel, Tags, Time } from '../../parts/basics.tsx';
import { Action } from '../../parts/controls.tsx';
import { Markdown } from '../../parts/markdown.tsx';
import { useSize } from '../../parts/size.ts';
import { datasetHref, fileHref, replace, useRoute } from '../../route.ts';
import { useVersions, versionIn, VersionSelect } from './history.tsx';
import { SkippedFiles, Tables } from './tables.tsx';

/** The height in pixels up to which a README leaves room for the tables below it. */
const FOLD = 420;

function Readme({
  readme: { path, text, truncated },
  folds,
  ...dataset
}: DatasetName & { version?: number; readme: NonNullable<Contents['readme']>; folds: boolean }) {
  const [body, { height }] = useSize();
  const [isUnfolded, setUnfolded] = useState(false);
  const isFolded = folds && !isUnfolded && height > 1.25 * FOLD;
  const file = fileHref(dataset.namespace, dataset.name, path, dataset.version);
  return (
    <Panel title={path} aside={<a href={file}>Open the file</a>}>
      {/* The keyboard can reach a link below the fold, which scrolls this box. */}
      <div
        class={isFolded ? 'folded' : undefined}
        style={{ maxHeight: isFolded ? `${FOLD}px` : undefined }}
        onScroll={() => setUnfolded(true)}
      >
        <div ref={body}>
          {isMarkdown(path) ? <Markdown {...dataset} path={path} text={text} /> : <pre class="plain-text">{text}</pre>}
          {truncated && <p class="padded dim">This is only the beginning of the file.</p>}
        </div>
      </div>
      {isFolded && (
        <div class="pager">
          <button onClick={() => setUnfolded(true)}>Show all</button>
        </div>
      )}
    </Panel>
  );
}

function Described({ about, ...dataset }: DatasetName & { about: About }) {
  const { contents, contentsState: state, contentsMessage } = about;
  const version = about.contentsVersion ?? undefined;
  const isEarlier = contents && version !== about.version;
  const hasTables = !!contents?.tables.length;
  return (
    <>
      {state !== 'Described' && (
        <Notice tone={state === 'Pending' ? 'busy' : state === 'Unavailable' ? 'warn' : 'idle'}>
          {sentence(contentsMessage)} {isEarlier && `The README and the tables are those of version ${count(version)}.`}
        </Notice>
      )}
      {contents?.readme && <Readme {...dataset} version={version} readme={contents.readme} folds={hasTables} />}
      {hasTables && <Tables {...contents} />}
      {contents && contents.skippedFiles + contents.omittedTables > 0 && (
        <SkippedFiles {...dataset} version={version} contents={contents} />
      )}
      {contents && !contents.readme && !hasTables && (
        <div class="panel">
          <Empty>
            No README or table was found. A <code>README.md</code> at the top of the dataset would appear here.{' '}
            <a href={datasetHref(dataset.namespace, dataset.name, 'files', { version })}>Browse the files.</a>
          </Empty>
        </div>
      )}
    </>
  );
}

const MAX_READERS = 12;
const ADMINISTRATORS = 'system:masters';

function Readers({ readers }: { readers: NonNullable<About['readers']> }) {
  const [showsAll, setShowsAll] = useState(false);
  const names = readers
    .filter(({ kind, name }) => kind !== 'Group' || name !== ADMINISTRATORS)
    .map(({ kind, name }) => (kind === 'Group' ? `group ${name}` : name));
  const shown = showsAll ? names : names.slice(0, MAX_READERS);
  if (names.length === 0) return <>Only the fleet’s administrators</>;
  return (
    <>
      <Tags values={shown} />{' '}
      {shown.length < names.length && (
        <button class="small" onClick={() => setShowsAll(true)}>
          {count(names.length - shown.length)} more
        </button>
      )}
      <small>and the fleet’s administrators</small>
    </>
  );
}

function Details({ dataset: { metadata }, about }: { dataset: Dataset; about?: About }) {
  const { namespace, name, labels, annotations = {} } = metadata;
  const none = <span class="dim">None</span>;
  const edit = (
    <Action label="Edit" right={{ verb: 'patch', resource: 'datasets', namespace, name }}>
      {(close) => <DetailsDialog dataset={metadata} close={close} />}
    </Action>
  );
  const details = {
    Owner: annotations[OWNER] || annotations[CREATOR] || none,
    Description: annotations[DESCRIPTION] || none,
    Labels: labelTexts(labels).length > 0 ? <Tags values={labelTexts(labels)} /> : none,
    'Last changed': about?.changedTime && <Time value={about.changedTime} />,
    Created: (
      <>
        <Time value={metadata.creationTimestamp} />
        {annotations[CREATOR] && ` by ${annotations[CREATOR]}`}
      </>
    ),
    'Who may read it':
      about && (about.readers ? <Readers readers={about.readers} /> : <span class="dim">You may not see this.</span>),
  };
  return (
    <Panel title="Details" aside={edit}>
      <dl class="details">
        {Object.entries(details).map(
          ([title, value]) =>
            value && (
              <div key={title}>
                <dt>{title}</dt>
                <dd>{value}</dd>
              </div>
            ),
        )}
      </dl>
    </Panel>
  );
}

function VersionChoice({ value, ...dataset }: DatasetName & { value?: number }) {
  const versions = useVersions(dataset).data;
  if (!versions || versions.length < 2) return null;
  const change = (version: string) => replace(datasetHref(dataset.namespace, dataset.name, 'about', { version }));
  return <VersionSelect label="Version" any="Current version" versions={versions} value={value} change={change} />;
}

export function AboutTab({ dataset }: { dataset: Dataset }) {
  const { namespace, name } = dataset.metadata;
  const version = versionIn(useRoute().query.version);
  const isScanned = !!dataset.status?.root;
  const live = useAbout(isScanned ? aboutPath({ namespace, name }, version) : null, dataset.status?.version);
  return (
    <div class="about">
      <div class="stacked">
        {isScanned ? (
          <Loaded live={live}>
            {(about) => (
              <>
                <Panel title="Load it in Python" aside={<VersionChoice {...{ namespace, name }} value={version} />}>
                  <div class="padded">
                    <Command text={about.python} python />
                  </div>
                </Panel>
                <Described {...{ namespace, name, about }} />
              </>
            )}
          </Loaded>
        ) : (
          <Empty>Its sources have not been listed yet.</Empty>
        )}
      </div>
      <Details dataset={dataset} about={live.data} />
    </div>
  );
}
