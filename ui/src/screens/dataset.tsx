// One dataset: its totals and actions, above a tab for each aspect.
import { Delete } from '../actions/delete.tsx';
import { ProtectDialog } from '../actions/protect.tsx';
import { ReleaseDialog } from '../actions/rollback.tsx';
import { ShareDialog } from '../actions/share.tsx';
import { RescanDialog, SourceDialog } from '../actions/source.tsx';
import { SyncDialog } from '../actions/sync.tsx';
import { TagDialog } from '../actions/tag.tsx';
import { VerifyDialog } from '../actions/verify.tsx';
import { bytes, command, count, inNamespace, inWords, plural, withoutRepeats } from '../format.ts';
import { useAttentionOf } from '../hub/attention.ts';
import { pathOf } from '../hub/discovery.ts';
import { condition, type Dataset, DESCRIPTION, RESCAN_REQUESTED } from '../hub/kinds.ts';
import { FAST } from '../hub/live.ts';
import { ofDataset, text, useSql } from '../hub/sql.ts';
import { useSubject } from '../hub/subject.ts';
import { Empty, Facts, Header, Loaded, Notice, Panel, Problem, Tabs, Time } from '../parts/basics.tsx';
import { Action } from '../parts/controls.tsx';
import { Events, Raw, Report } from '../parts/details.tsx';
import { Menu } from '../parts/menu.tsx';
import { datasetHref, href, useRoute } from '../route.ts';
import { AboutTab } from './dataset/about.tsx';
import { Copies } from './dataset/copies.tsx';
import { Description } from './dataset/description.tsx';
import { Files } from './dataset/files.tsx';
import { versionIn } from './dataset/history.tsx';
import { Lineage } from './dataset/lineage.tsx';
import { Usage } from './dataset/usage.tsx';
import { Versions } from './dataset/versions.tsx';
import { DatasetBadge } from './datasets.tsx';
import { OperationTable } from './operations.tsx';
import { Items } from './overview/attention.tsx';

const TABS = ['About', 'Files', 'Versions', 'Lineage', 'Copies', 'Usage', 'Activity'];

/** What the catalog has worked out about a dataset's copies. */
interface Safety {
  places: number;
  copies: number;
  wanted_copies: number | null;
  risk: string | null;
  checked_at: string | null;
  backed_up_at: string | null;
}

function Activity({ dataset }: { dataset: Dataset }) {
  const { namespace, name } = dataset.metadata;
  const report = dataset.status?.report;
  const of = (verb: string) => command('dataset', verb, name, ...inNamespace(namespace));
  return (
    <>
      {report && (
        <Report
          title="Left out by the last scan"
          path={pathOf('Dataset', namespace, name)}
          summary={report}
          command={of('report')}
        />
      )}
      <div class="panel">
        <OperationTable conditions={[ofDataset(namespace, name)]} />
      </div>
      <Events kind="Dataset" namespace={namespace} name={name} />
      <Raw object={dataset} command={of('describe')} />
    </>
  );
}

function Tab({ tab, dataset }: { tab: string; dataset: Dataset }) {
  const { namespace, name } = dataset.metadata;
  if (tab === 'about') return <AboutTab dataset={dataset} />;
  if (tab === 'activity') return <Activity dataset={dataset} />;
  if (tab === 'copies') return <Copies dataset={dataset} />;
  if (tab === 'usage') return <Usage dataset={dataset.metadata} />;
  if (!dataset.status?.root) return <Empty>Its sources have not been listed yet.</Empty>;
  if (tab === 'versions') return <Versions namespace={namespace} name={name} />;
  if (tab === 'lineage') return <Lineage namespace={namespace} name={name} />;
  const isWritable = !!dataset.spec.accessModes?.some((mode) => mode.startsWith('ReadWrite'));
  return <Files namespace={namespace} name={name} isWritable={isWritable} current={dataset.status.version} />;
}

/** The copies of the current version, and beside them those that are behind, so that "0" does not seem to deny those. */
function CopyCount({ copies, wanted_copies: wanted, outdated, href }: Safety & { outdated: number; href: string }) {
  return (
    <>
      {count(copies)}
      {!!wanted && ` of ${wanted}`}
      {outdated > 0 && (
        <>
          {' '}
          current, <a href={href}>{count(outdated)} behind the source</a>
        </>
      )}
    </>
  );
}

function Details({ dataset, safety, tab }: { dataset: Dataset; safety?: Safety; tab: string }) {
  const { metadata, status = {} } = dataset;
  const { namespace, name } = metadata;
  const isUnusable = status.phase !== 'Bound';
  const problem =
    condition(status, 'Stalled') ??
    condition(status, 'Scanned', 'False') ??
    (isUnusable
      ? status.conditions?.find((it) => it.status !== 'True' && it.type !== 'Stalled' && it.message)
      : undefined);
  const requested = metadata.annotations?.[RESCAN_REQUESTED];
  const found = useAttentionOf(namespace, name);
  // The notice above the list already says why the sources are not listed.
  const items = found.data?.items.filter(({ check }) => !problem || check !== 'unlisted') ?? [];
  const outdated = found.data?.copies?.filter(({ standing }) => standing === 'behind the source').length ?? 0;
  const skipped = (status.report?.failed ?? 0) + (status.report?.leftOut ?? 0);
  return (
    <>
      {problem && (
        <Notice tone={status.phase === 'Failed' ? 'bad' : 'warn'} title={inWords(problem.reason)}>
          {withoutRepeats(problem.message ?? '')}
        </Notice>
      )}
      {!problem && requested && requested !== status.rescanHandled && (
        <Notice tone="busy">Its sources are being listed again.</Notice>
      )}
      {status.rollback && (
        <Notice tone="warn" title={`It is rolled back to version ${count(status.version)}`}>
          Changes of its sources do not become current.{' '}
          <Action label="Release" style="small" right={{ verb: 'update', resource: 'datasets', namespace, name }}>
            {(close) => <ReleaseDialog {...{ namespace, name, close }} />}
          </Action>
        </Notice>
      )}
      <Problem error={found.error} />
      {items.length > 0 && (
        <Panel title="Needs attention">
          <ul class="items">
            <Items items={items} />
          </ul>
        </Panel>
      )}
      <Facts
        of={{
          Size: status.root && bytes(status.totalBytes ?? 0),
          Files: status.root && count(status.files ?? 0),
          'Left out': skipped && (
            <a href={datasetHref(namespace, name, 'activity')}>{plural(skipped, 'entry', 'entries')}</a>
          ),
          Version: status.version,
          Scanned: status.scannedTime && <Time value={status.scannedTime} />,
          Copies: safety && status.root && (
            <CopyCount {...safety} outdated={outdated} href={datasetHref(namespace, name, 'copies')} />
          ),
          Checked: safety?.checked_at && <Time value={safety.checked_at} />,
          'Backed up': safety?.backed_up_at && <Time value={safety.backed_up_at} />,
        }}
      />
      <Tabs
        label="Aspects of the dataset"
        current={tab}
        tabs={TABS.map((title) => [title.toLowerCase(), title, datasetHref(namespace, name, title.toLowerCase())])}
      />
      <Tab tab={tab} dataset={dataset} />
    </>
  );
}

function Actions({ dataset }: { dataset: Dataset }) {
  const { metadata, spec, status } = dataset;
  const { namespace, name } = metadata;
  const { query } = useRoute();
  // Tags and syncs are of the version on the screen.
  const version = versionIn(query.version ?? query.to) ?? status?.version;
  const earlier = version === status?.version ? undefined : String(version);
  const which = earlier ? ` version ${earlier}` : '';
  const hasCopies = !!status?.homes?.length;
  const change = (verb: string) => ({ verb, resource: 'datasets', namespace, name });
  const create = (resource: string) => ({ verb: 'create', resource, namespace });
  const hasSources = !!spec.mounts?.length;
  const hasFailed = status?.phase === 'Failed';
  const editSource = (label: string, style?: string) =>
    hasSources && (
      <Action label={label} style={style} right={change('patch')}>
        {(close) => <SourceDialog dataset={dataset} close={close} />}
      </Action>
    );
  return (
    <>
      {hasFailed && editSource('Correct the source', 'primary')}
      {!!version && (
        <>
          <Action label={`Sync${which}…`} style={hasFailed ? undefined : 'primary'} right={create('datamigrates')}>
            {(close) => <SyncDialog {...{ namespace, name, close }} given={{ version: earlier }} />}
          </Action>
          <Action label="Protect…" right={create('copyrules')}>
            {(close) => <ProtectDialog {...{ namespace, name, close }} />}
          </Action>
          <Action label="Share" right={create('rolebindings')}>
            {(close) => <ShareDialog dataset={metadata} close={close} />}
          </Action>
        </>
      )}
      <Menu label="More">
        {!!version && (
          <Action label={`Tag${which}`} right={change('update')}>
            {(close) => <TagDialog {...{ namespace, name, version, close }} />}
          </Action>
        )}
        {!!version && hasCopies && (
          <Action label="Verify" right={create('datamigrates')}>
            {(close) => <VerifyDialog {...{ namespace, name, close }} />}
          </Action>
        )}
        {hasSources && (
          <Action label="Rescan" right={change('patch')}>
            {(close) => <RescanDialog {...{ namespace, name, close }} />}
          </Action>
        )}
        {editSource('Edit source')}
        <Delete kind="Dataset" noun="dataset" then="#/datasets" style="destructive" {...{ namespace, name, hasCopies }}>
          Its versions, tags and caches are deleted. The files of its sources stay.
        </Delete>
      </Menu>
    </>
  );
}

export function DatasetScreen({ namespace, name, tab }: { namespace: string; name: string; tab?: string }) {
  const live = useSubject<Dataset>(`dataset ${name}`, pathOf('Dataset', namespace, name), 2 * FAST);
  const dataset = live.data;
  const description = dataset?.metadata.annotations?.[DESCRIPTION];
  // Links to files may leave out the tab.
  const { query } = useRoute();
  tab ??= ['path', 'file', 'q', 'version'].some((key) => key in query) ? 'files' : 'about';
  const safety = useSql<Safety>(
    `select places, copies, wanted_copies, risk, checked_at, backed_up_at from datasets
    where namespace = ${text(namespace)} and name = ${text(name)}`,
    2 * FAST,
  ).data?.[0];
  return (
    <>
      <Header
        title={name}
        trail={[
          ['Datasets', '#/datasets'],
          [namespace, href(['datasets'], { namespace })],
        ]}
        status={dataset && <DatasetBadge phase={dataset.status?.phase} {...safety} />}
        actions={dataset && <Actions dataset={dataset} />}
      >
        {description && <Description text={description} />}
      </Header>
      <Loaded live={live}>{(dataset) => <Details dataset={dataset} safety={safety} tab={tab} />}</Loaded>
    </>
  );
}
