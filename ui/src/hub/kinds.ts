// The paths of the API's objects, and the fields of them that the page reads. The hub omits empty fields.

export const FLEET = '/apis/fluvial.io/v1alpha1';
export const DATA = '/apis/data.fluid.io/v1alpha1';

const FLUVIAL_RESOURCES = ['clusters', 'copyrules', 'dataflows', 'datarestores', 'hubs', 'tokens'];
export const groupOf = (resource: string) => (FLUVIAL_RESOURCES.includes(resource) ? 'fluvial.io' : 'data.fluid.io');
export const resourceOf = (kind: string) => kind.toLowerCase() + (kind.endsWith('s') ? 'es' : 's');

export function pathOf(kind: string, namespace: string, name?: string): string {
  const resource = resourceOf(kind);
  const parts = [groupOf(resource), 'v1alpha1', ...(namespace ? ['namespaces', namespace] : []), resource, name];
  return `/apis/${parts.flatMap((part) => (part ? [encodeURIComponent(part)] : [])).join('/')}`;
}

export interface Metadata {
  name: string;
  namespace: string;
  uid: string;
  creationTimestamp?: string;
  labels?: Record<string, string>;
  annotations?: Partial<Record<string, string>>;
  ownerReferences?: { kind: string; name: string }[];
}

export interface Condition {
  type: string;
  status: string;
  reason?: string;
  message?: string;
  lastTransitionTime?: string;
}

/** The condition of this type, if it has this status. */
export const condition = (status: { conditions?: Condition[] } | undefined, type: string, value = 'True') =>
  status?.conditions?.find((it) => it.type === type && it.status === value);

export interface ReportSummary {
  failed?: number;
  leftOut?: number;
  reasons?: Record<string, number>;
}

export interface Dataset {
  metadata: Metadata;
  spec: { mounts?: { mountPoint: string }[] };
  status?: {
    phase?: string;
    root?: string;
    version?: number;
    totalBytes?: number;
    files?: number;
    scannedTime?: string;
    report?: ReportSummary;
    homes?: unknown[];
    protection?: { rules?: { rule: string }[] };
    conditions?: Condition[];
  };
}

export interface CopyRule {
  metadata: Metadata;
  spec: {
    datasets: { names?: string[]; selector?: unknown };
    copies: number;
    storages?: { names?: string[]; selector?: unknown };
    spreadBy?: string;
    replaceAfter?: string;
  };
}

interface Costs {
  bytes: number;
  cost?: number | null;
  costPerMonth?: number | null;
}

/** What a CopyRule would do now. */
export interface RulePlan extends Costs {
  items: {
    problem?: string | null;
    copies: (Costs & { storage: string; cloud: string; exists: boolean })[];
    reasons: Record<string, string>;
  }[];
}

export interface Version {
  number: number;
  time: string;
  files?: number;
  bytes?: number;
  cause: string;
  tags?: string[];
  current?: boolean;
  keptIn?: string[];
  readable?: boolean;
  warning?: string;
}

export interface Cluster {
  metadata: Metadata;
  spec?: { approval?: string; drain?: boolean; taints?: { key: string; value?: string }[] };
  status?: {
    state?: string;
    stateSince?: string;
    lastSeen?: string;
    platform?: string;
    agentVersion?: string;
    address?: string;
    nodes?: { node: string; zone?: string; media?: { medium: string; cachedBytes: number; capacityBytes: number }[] }[];
    conditions?: Condition[];
  };
}

export interface Site {
  cluster?: string;
  cloud?: string;
  region?: string;
}

export interface Plan {
  route: string;
  executor?: string;
  through?: string;
  fromUri?: string;
  toUri?: string;
  bytes?: number;
  files?: number;
  seconds?: number;
  cost?: number;
  unpriced?: string[];
  legs?: { kind: string; from: Site; to: Site; bytes: number; link?: string; pricePerGB?: number; cost?: number }[];
  requests?: { uri: string; reads?: number; writes?: number; cost?: number }[];
  reasons?: string[];
}

export type Changes = Partial<Record<'added' | 'changed' | 'renamed' | 'removed' | 'compared' | 'unchanged', number>>;

export interface Progress {
  filesDone?: number;
  filesTotal?: number;
  bytesDone?: number;
  bytesTotal?: number;
  bytesPerSecond?: number;
  etaSeconds?: number;
  bottleneck?: string;
  nodes?: number;
}

export interface StepStatus {
  name: string;
  phase?: string;
  operation?: string;
  message?: string;
  startedTime?: string;
  finishedTime?: string;
}

/** An operation of any kind. */
export interface Operation {
  kind: string;
  metadata: Metadata;
  spec: {
    mode?: string;
    pause?: boolean;
    cancel?: boolean;
    schedule?: string;
    dataset?: string | { name: string };
    from?: { dataset?: { name: string } };
    to?: { storage?: { name: string }; storages?: { name: string }[] };
    steps?: { name: string; kind: string; dependsOn?: string[] }[];
  };
  status?: {
    phase?: string;
    reason?: string;
    message?: string;
    problem?: { reason: string; message: string; since: string };
    executor?: string;
    progress?: Progress;
    startedTime?: string;
    finishedTime?: string;
    conditions?: Condition[];
    report?: ReportSummary;
    plan?: Plan;
    changes?: Changes;
    follow?: { lagSeconds?: number; passes?: number; failures?: number };
    copies?: { report?: ReportSummary }[];
    targets?: { storage: string; operation?: string; phase?: string; message?: string }[];
    steps?: StepStatus[];
    runs?: { nextScheduleTime?: string };
  };
}

export const hasEnded = (operation?: Operation) =>
  ['Complete', 'Failed', 'Cancelled'].includes(operation?.status?.phase ?? '');

/** Whether the bytes and files of its progress measure its work. */
export const movesFiles = (kind: string) => kind !== 'DataFlow' && kind !== 'DataProcess';

export const datasetOf = ({ spec }: Operation) =>
  typeof spec.dataset === 'string' ? spec.dataset : (spec.dataset ?? spec.from?.dataset)?.name;

const KIND_NAMES: Partial<Record<string, string>> = {
  DataMigrate: 'Transfer',
  DataLoad: 'Load',
  DataBackup: 'Backup',
  DataRestore: 'Restore',
  DataProcess: 'Job',
  DataFlow: 'Flow',
};
export const OPERATION_KINDS = Object.keys(KIND_NAMES);
export const kindName = (kind: string) => KIND_NAMES[kind] ?? kind;

/** What an operation does, in the word of its command. */
export function verbOf({ kind, spec: { mode = 'copy' } }: Operation): string {
  if (kind !== 'DataMigrate') return kindName(kind);
  return mode === 'copy' ? 'Migration' : mode.charAt(0).toUpperCase() + mode.slice(1);
}

export interface DatasetName {
  namespace: string;
  name: string;
}
