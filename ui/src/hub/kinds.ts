// The fields of the API's objects that the page reads. The hub omits empty fields.

/** The API group and path of the routes that are not object kinds: queries, hubs and tokens. */
export const FLEET_GROUP = 'fluvial.io';
export const FLEET = `/apis/${FLEET_GROUP}/v1alpha1`;

export const RESCAN_REQUESTED = 'fluvial.io/rescan-requested';
export const DESCRIPTION = 'fluvial.io/description';
export const OWNER = 'fluvial.io/owner';
export const CREATOR = 'fluvial.io/creator';

export interface Metadata {
  name: string;
  namespace: string;
  uid: string;
  generateName?: string;
  creationTimestamp?: string;
  labels?: Record<string, string>;
  annotations?: Partial<Record<string, string>>;
  ownerReferences?: { kind: string; name: string; uid: string }[];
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

/** The entries of a report that have one cause. */
export interface Cause {
  reason: string;
  count: number;
  /** What has become of the entries, such as `left out`. */
  outcome: string;
  /** The path of the first entry, which `message` is about. */
  example: string;
  message?: string;
  remedy?: string;
}

export interface ReportSummary {
  failed?: number;
  leftOut?: number;
  reasons?: Record<string, number>;
  examples?: string[];
  causes?: Cause[];
}

/** How a source or a Storage is reached. */
export interface Location {
  options?: Record<string, string>;
  encryptOptions?: { name: string; valueFrom: { secretKeyRef: { name: string; namespace?: string; key?: string } } }[];
}

export interface Storage {
  metadata: Metadata;
  spec: Location;
  status?: { conditions?: Condition[] };
}

export interface Dataset {
  metadata: Metadata;
  spec: {
    mounts?: (Location & {
      mountPoint: string;
      name?: string;
      path?: string;
      exclude?: string[];
      include?: string[];
      followLinks?: boolean;
    })[];
    sharedEncryptOptions?: Location['encryptOptions'];
    accessModes?: string[];
  };
  status?: {
    phase?: string;
    root?: string;
    version?: number;
    totalBytes?: number;
    files?: number;
    scannedTime?: string;
    report?: ReportSummary;
    rescanHandled?: string;
    homes?: { uri: string }[];
    cutover?: { storage: string };
    rollback?: object;
    removal?: { refusal?: string; verify?: string[] };
    operationRef?: Partial<Record<string, string>>;
    untracked?: { uri: string; reason: string; message: string }[];
    protection?: { rules?: { rule: string }[] };
    conditions?: Condition[];
  };
}

export interface LabelSelector {
  matchLabels?: Record<string, string>;
  matchExpressions?: { key: string; operator: string; values?: string[] }[];
}

export interface CopyRule {
  metadata: Metadata;
  spec: {
    datasets: { names?: string[]; selector?: unknown };
    copies: number;
    storages?: { names?: string[]; selector?: LabelSelector };
    spreadBy?: string;
    replaceAfter?: string;
    keep?: string;
    verifyEvery?: string;
    interval?: string;
    serverSide?: boolean;
  };
}

interface Costs {
  bytes: number;
  cost?: number | null;
  costPerMonth?: number | null;
}

/** What a CopyRule would do now. */
export interface RulePlan extends Costs {
  spec: CopyRule['spec'];
  warnings: string[];
  items: {
    problem?: string | null;
    copies: (Costs & { storage: string; cloud: string; exists: boolean; keptBytes?: number })[];
    removes?: string[];
    restorePoints?: number;
    expiringRestorePoints?: number;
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
  root?: string;
  aliases?: string[];
  keptIn?: string[];
  cachedIn?: string[];
  /** No source and no copy has it. */
  onlyCached?: boolean;
  incomplete?: boolean;
  lost?: boolean;
  keptUntil?: string;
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
    applicant?: object;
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

interface Requests {
  uri: string;
  reads?: number;
  writes?: number;
  cost?: number;
}

export interface Plan {
  route: string;
  executor?: string;
  through?: string;
  connection?: string;
  fromUri?: string;
  toUri?: string;
  bytes?: number;
  files?: number;
  seconds?: number;
  cost?: number;
  unpriced?: string[];
  legs?: { kind: string; from: Site; to: Site; bytes: number; link?: string; pricePerGB?: number; cost?: number }[];
  requests?: Requests[];
  /** The requests that a continuous sync sends to the stores in 30 days if nothing changes. */
  idleMonth?: { listings?: number; requests?: Requests[]; queueRequests?: number };
  reasons?: string[];
  archived?: { files?: number; bytes?: number; cost?: number };
  staysBehind?: string[];
  /** For a large source: the disk space that Fluvial's own records of the files will take. */
  room?: { agentBytes: number; hubBytes: number };
  /** For a cutover: about how long writers must stop. */
  stopSeconds?: number;
  /** How much a relay would save. */
  suggestion?: string;
}

export type Changes = Partial<
  Record<'added' | 'changed' | 'renamed' | 'removed' | 'compared' | 'unchanged' | 'locked', number> &
    Record<'replacedForeign' | 'removedForeign' | 'bytes' | 'serverSide' | 'wireBytes' | 'savedBytes', number>
>;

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
    policy?: string;
    schedule?: string;
    version?: string;
    attempt?: number;
    dryRun?: boolean;
    repair?: boolean;
    oldSource?: boolean;
    maxCost?: number;
    maxDelete?: number;
    keep?: string;
    keepForeign?: boolean;
    deleteForeign?: boolean;
    deleteBefore?: boolean;
    noDelete?: boolean;
    takeOver?: boolean;
    allowStale?: boolean;
    serverSide?: boolean;
    bytesPerSecond?: number;
    allowEmpty?: boolean;
    restoreArchived?: string;
    follow?: { intervalSeconds?: number };
    dataset?: string | { name: string };
    from?: { dataset?: { name: string } };
    to?: { storage?: { name: string; path?: string }; storages?: { name: string }[] };
    steps?: { name: string; kind: string; spec?: { mode?: string }; dependsOn?: string[] }[];
  };
  status?: {
    phase?: string;
    reason?: string;
    message?: string;
    notes?: string[];
    warnings?: string[];
    problem?: { reason: string; message: string; since: string };
    executor?: string;
    progress?: Progress;
    startedTime?: string;
    finishedTime?: string;
    conditions?: Condition[];
    report?: ReportSummary;
    sourceReport?: ReportSummary;
    plan?: Plan;
    refusal?: { reason: string; message: string };
    changes?: Changes;
    /** A pass that was stopped before it wrote has none. */
    account?: { removed?: number };
    follow?: { lagSeconds?: number; passes?: number; failures?: number };
    copies?: { report?: ReportSummary }[];
    targets?: { storage: string; operation?: string; phase?: string; message?: string; changes?: Changes }[];
    tables?: { path: string; metadata?: string; problem?: string }[];
    steps?: StepStatus[];
    runs?: { nextScheduleTime?: string };
  };
}

export const hasEnded = (operation?: Operation) =>
  ['Complete', 'Failed', 'Cancelled'].includes(operation?.status?.phase ?? '');

/** Whether operations of this kind measure their progress in bytes and files. */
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

/** The modes of a DataMigrate, as the table `operations` has them. */
export const MODE_NAMES: Record<string, string> = {
  sync: 'Sync',
  verify: 'Verification',
  copy: 'Migration',
  move: 'Move',
  cutover: 'Cutover',
  'undo-cutover': 'Undone cutover',
  'verify-old-source': 'Old-source check',
};

/** The display name of an operation, in the word that its command uses. */
export const kindName = (kind: string, mode?: string | null) => MODE_NAMES[mode ?? ''] ?? KIND_NAMES[kind] ?? kind;
export const verbOf = ({ kind, spec }: { kind: string; spec?: { mode?: string } }) =>
  kindName(kind, kind === 'DataMigrate' ? (spec?.mode ?? 'copy') : null);

export interface DatasetName {
  namespace: string;
  name: string;
}
