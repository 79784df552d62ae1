// One dataset: its totals and actions, above a tab for each aspect.
import { SyncDialog } from '../actions/sync.tsx';
import { TagDialog } from '../actions/tag.tsx';
import { VerifyDialog } from '../actions/verify.tsx';
import { bytes, command, count, inNamespace, plural } from '../format.ts';
import { condition, type Dataset, pathOf } from '../hub/kinds.ts';
import { FAST, useObject } from '../hub/live.ts';
import { ofDataset } from '../hub/sql.ts';
import { Empty, Facts, Header, labelTexts, Loaded, Notice, Tabs, Tags, Time } from '../parts/basics.tsx';
import { Action } from '../parts/controls.tsx';
import { Events, Raw, Report } from '../parts/details.tsx';
import { datasetHref, href } from '../route.ts';
import { Copies } from './dataset/copies.tsx';
import { Files } from './dataset/files.tsx';
import { Lineage } from './dataset/lineage.tsx';
import { Usage } from './dataset/usage.tsx';
import { Versions } from './dataset/versions.tsx';
import { DatasetBadge } from './datasets.tsx';
import { OperationTable } from './operations.tsx';

const TABS = ['Files', 'Versions', 'Lineage', 'Copies', 'Usage', 'Activity'];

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
  if (tab === 'activity') return <Activity dataset={dataset} />;
  if (tab === 'copies') return <Copies namespace={namespace} name={name} />;
  if (tab === 'usage') return <Usage namespace={namespace} name={name} />;
  if (!dataset.status?.root) return <Empty>Its sources have not been listed yet.</Empty>;
  if (tab === 'versions') return <Versions namespace={namespace} name={name} />;
  if (tab === 'lineage') return <Lineage namespace={namespace} name={name} />;
  return <Files namespace={namespace} name={name} current={dataset.status.version} />;
}

function Details({ dataset, tab }: { dataset: Dataset; tab: string }) {
  const { metadata, status = {} } = dataset;
  const { namespace, name, labels } = metadata;
  const isUnusable = status.phase !== 'Bound';
  const problem =
    condition(status, 'Stalled') ??
    (isUnusable
      ? status.conditions?.find((it) => it.status !== 'True' && it.type !== 'Stalled' && it.message)
      : undefined);
  const skipped = (status.report?.failed ?? 0) + (status.report?.leftOut ?? 0);
  return (
    <>
      {problem && (
        <Notice tone={status.phase === 'Failed' ? 'bad' : 'warn'} title={problem.reason}>
          {problem.message}
        </Notice>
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
          Creator: metadata.annotations?.['fluvial.io/creator'],
          Labels: labels && <Tags values={labelTexts(labels)} />,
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

export function DatasetScreen({ namespace, name, tab = 'files' }: { namespace: string; name: string; tab?: string }) {
  const live = useObject<Dataset>(pathOf('Dataset', namespace, name), 2 * FAST);
  const dataset = live.data;
  const version = dataset?.status?.version;
  const migrate = { verb: 'create', resource: 'datamigrates', namespace };
  const actions = !!version && (
    <>
      <Action label="Tag" right={{ verb: 'update', resource: 'datasets', namespace, name }}>
        {(close) => <TagDialog {...{ namespace, name, version, close }} />}
      </Action>
      {!!dataset.status?.homes?.length && (
        <Action label="Verify" right={migrate}>
          {(close) => <VerifyDialog {...{ namespace, name, close }} />}
        </Action>
      )}
      <Action label="Sync…" style="primary" right={migrate}>
        {(close) => <SyncDialog dataset={dataset} close={close} />}
      </Action>
    </>
  );
  return (
    <>
      <Header
        title={name}
        trail={[
          ['Datasets', '#/datasets'],
          [namespace, href(['datasets'], { namespace })],
        ]}
        status={dataset && <DatasetBadge {...dataset.status} />}
        actions={actions}
      >
        {dataset?.metadata.annotations?.['fluvial.io/description']}
      </Header>
      <Loaded live={live}>{(dataset) => <Details dataset={dataset} tab={tab} />}</Loaded>
    </>
  );
}
