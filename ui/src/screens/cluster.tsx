// One cluster: its state, nodes, Storages, caches and operations.
import { amount, bytes, command, count, place, inWords } from '../format.ts';
import { pathOf } from '../hub/discovery.ts';
import { type Cluster, condition } from '../hub/kinds.ts';
import { text } from '../hub/sql.ts';
import { useSubject } from '../hub/subject.ts';
import { Badge, Facts, Header, labelTexts, Loaded, Name, Notice, Panel, Tags, Time } from '../parts/basics.tsx';
import { Events, Raw } from '../parts/details.tsx';
import { SqlTable, Table } from '../parts/table.tsx';
import { datasetHref, storageHref } from '../route.ts';
import { CacheUse, type Reported, ReportedState } from './clusters.tsx';
import { Approval, awaitsApproval, requester } from './join-requests.tsx';
import { OperationTable } from './operations.tsx';
import { type StorageRow, STORAGES, storageState } from './storages.tsx';

const MAX_NODES = 200;

function Health({ cluster }: { cluster: Cluster }) {
  const { status } = cluster;
  if (awaitsApproval(cluster))
    return (
      <Notice tone="warn" title="It has asked to join">
        Requested by {requester(cluster)}.
      </Notice>
    );
  if (status?.state === 'Unreachable' || status?.state === 'Suspect') {
    return (
      <Notice tone={status.state === 'Suspect' ? 'warn' : 'bad'} title="Its agent does not answer">
        It was last seen <Time value={status.lastSeen} exact />. Check that the agent runs and can reach a hub. Nothing
        has been deleted, and its work goes on when it returns.
      </Notice>
    );
  }
  const problem = condition(status, 'Stalled') ?? condition(status, 'Ready', 'False');
  return problem ? (
    <Notice tone="warn" title={inWords(problem.reason)}>
      {problem.message}
    </Notice>
  ) : null;
}

function Details({ cluster }: { cluster: Cluster }) {
  const {
    metadata: { name, labels = {} },
    spec,
    status = {},
  } = cluster;
  const { 'fluvial.io/cloud': cloud, 'topology.kubernetes.io/region': region, ...others } = labels;
  const tiers = (status.nodes ?? []).flatMap((node) => (node.media ?? []).map((medium) => ({ ...node, ...medium })));
  const taints = spec?.taints?.map(({ key, value }) => (value ? `${key}=${value}` : key));
  const here = `cluster = ${text(name)}`;
  return (
    <>
      <Health cluster={cluster} />
      <Facts
        of={{
          Place: place({ cloud, region }),
          Platform: status.platform,
          Agent: status.agentVersion,
          Address: status.address,
          'Last seen': status.lastSeen && <Time value={status.lastSeen} />,
          'New work': spec?.drain && 'none: it is being drained',
          Labels: Object.keys(others).length > 0 && <Tags values={labelTexts(others)} />,
          Taints: taints?.length && <Tags values={taints} />,
        }}
      />
      <div class="columns">
        <Panel title="Nodes" aside={tiers.length > MAX_NODES && `The first ${MAX_NODES} of ${count(tiers.length)}`}>
          <Table
            label="Nodes"
            rows={tiers.slice(0, MAX_NODES)}
            empty="No node has reported a cache."
            columns={[
              { title: 'Node', class: 'fill prose', cell: (row) => row.node },
              { title: 'Medium', class: 'wide', cell: (row) => row.medium },
              {
                title: 'Cache',
                class: 'number',
                cell: (row) => <CacheUse used={row.cachedBytes} capacity={row.capacityBytes} state={status.state} />,
              },
            ]}
          />
        </Panel>
        <Panel title="Storages">
          <SqlTable<StorageRow>
            label="Storages"
            select={`${STORAGES} where ${here}`}
            order="name"
            size={10}
            columns={[
              {
                title: 'Storage',
                class: 'fill',
                cell: (row) => (
                  <a class="name" href={storageHref(row.name)}>
                    {row.name}
                  </a>
                ),
              },
              { title: 'State', cell: (row) => <Badge state={storageState(row)} /> },
              { title: 'Copies', class: 'number wide', cell: (row) => count(row.copies) },
              { title: 'Size', class: 'number', cell: (row) => bytes(row.used_bytes) },
              { title: 'Cost a month', class: 'number wide', cell: (row) => amount(row.monthly) },
            ]}
          />
        </Panel>
      </div>
      <Panel title="Cached datasets">
        <SqlTable<Reported & { namespace: string; name: string; cached_bytes: number; total_bytes: number }>
          label="Cached datasets"
          select={`select namespace, dataset as name, phase, reported_at, cached_bytes, total_bytes from cache_locations where ${here}`}
          order="-cached_bytes"
          ties="namespace, name"
          size={10}
          columns={[
            {
              title: 'Dataset',
              class: 'fill',
              cell: (row) => <Name {...row} href={datasetHref(row.namespace, row.name, 'copies')} />,
            },
            { title: 'State', class: 'subject', cell: (row) => <ReportedState {...row} /> },
            {
              title: 'Cached',
              class: 'number',
              cell: (row) => <CacheUse used={row.cached_bytes} capacity={row.total_bytes} state={row.phase} />,
            },
          ]}
        />
      </Panel>
      <Panel title="Operations">
        <OperationTable
          conditions={[`(from_cluster = ${text(name)} or instr(',' || to_cluster || ',', ${text(`,${name},`)}))`]}
        />
      </Panel>
      <Events kind="Cluster" name={name} />
      <Raw object={cluster} command={command('cluster', 'describe', name)} />
    </>
  );
}

export function ClusterScreen({ name }: { name: string }) {
  const live = useSubject<Cluster>(`cluster ${name}`, pathOf('Cluster', '', name));
  const cluster = live.data;
  const isWaiting = cluster && awaitsApproval(cluster);
  return (
    <>
      <Header
        title={name}
        trail={[['Clusters', '#/clusters']]}
        status={cluster && <Badge state={isWaiting ? 'Awaiting approval' : cluster.status?.state} />}
        actions={isWaiting && <Approval key={cluster.metadata.uid} cluster={cluster} />}
      />
      <Loaded live={live}>{(cluster) => <Details cluster={cluster} />}</Loaded>
    </>
  );
}
