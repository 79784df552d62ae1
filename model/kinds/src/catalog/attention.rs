//! ⑧ Defines what needs attention. The hub runs these checks for all clients, and the metrics count by the same
//! conditions, so that they agree.
//!
//! Invariant: a check of a table with a row for each dataset starts from an index, so that healthy datasets cost
//! nothing. A `+` before a column keeps SQLite from choosing that column's index. A column that can say `Unreachable`
//! for a silent cluster is computed then, and so has no index.
//!
//! The conditions refer to a row of the table `operations` as `o`.

use fluvial_base::reporting::reason::Reason;

use crate::answers::attention::{DEFAULT_LIMIT, Item, MAX_LIMIT, MAX_TOTAL, Request, standing};
use crate::kinds::KINDS;
use crate::kinds::data::backuprepository::BackupRepository;
use crate::meta::ConditionStatus;
use crate::resource::{Resource as _, Scope};
use crate::status::readiness::READY;
use crate::status::unreachable::SilentClusters;

/// The SQL condition for an operation that is running or due to run, but is blocked by a problem.
pub const STUCK: &str = "(o.problem is not null and not o.recurring)";

/// The SQL condition for a schedule whose last run has failed, or whose current run is blocked.
pub const FAILING_SCHEDULE: &str = "(o.problem is not null and o.recurring)";

/// The SQL condition for a failed operation whose work no later operation has done successfully.
///
/// A later operation without a target covers all targets. Failing schedules are left out, because their runs have rows
/// of their own. A verification that checked all its copies and found damage is resolved once the copies are sound,
/// whichever operation repaired them.
pub const UNRESOLVED_FAILURE: &str = "(o.phase = 'Failed' and +o.problem is null \
    and not exists (select 1 from operations later \
    where later.namespace = o.namespace and later.dataset = o.dataset and o.dataset != '' \
    and later.kind = o.kind and later.mode is o.mode \
    and (later.target is null or instr(',' || later.target || ',', ',' || o.target || ',')) \
    and later.succeeded_at > o.finished_at) \
    and not (o.mode is 'verify' and o.found_damage = 1 \
    and exists (select 1 from datasets d where d.namespace = o.namespace and d.name = o.dataset) \
    and not exists (select 1 from copies c where c.namespace = o.namespace and c.dataset = o.dataset \
    and +c.state in ('Damaged', 'Unreachable', 'Missing'))))";

/// The SQL query for the time of the last successful backup. The backup's operation may have been deleted, so snapshots
/// count too, except those of failed backups.
pub const LAST_BACKUP: &str = "select max(made_at) as time from (\
    select succeeded_at as made_at from operations where kind = 'DataBackup' \
    union all select verified_at from copies c where kind = 'snapshot' and not exists (select 1 from operations o \
    where o.namespace = c.namespace and o.dataset = c.dataset and o.kind = 'DataBackup' and o.phase = 'Failed' \
    and o.root = c.root))";

/// The SQL query for the last time that any copy was read in full and found intact.
pub const LAST_CHECK: &str = "select max(checked_at) as time from datasets";

/// The SQL query for the time of the last hub snapshot.
pub const LAST_HUB_SNAPSHOT: &str = "select max(saved_at) as time from hub_snapshots";

/// Leaves out a failed operation if the same work has failed again since.
const LATEST_FAILURE: &str = "not exists (select 1 from operations again where again.namespace = o.namespace \
    and again.dataset = o.dataset and o.dataset != '' and again.kind = o.kind and again.mode is o.mode \
    and again.target is o.target and +again.phase = 'Failed' and again.finished_at > o.finished_at \
    and o.kind != 'DataProcess')";

/// Leaves out a dataset `d` that is at risk only because its CopyRule is still copying a change: its sync runs without
/// a problem, and its tags, copies and rules are healthy.
const NO_ORDINARY_PASS: &str = "not (d.wanted_copies is not null and d.tags_at_risk = '[]' \
    and exists (select 1 from operations o where o.namespace = d.namespace and o.dataset = d.name \
      and o.mode = 'sync' and +o.phase in ('Pending', 'Executing') and +o.problem is null) \
    and not exists (select 1 from copies c where c.namespace = d.namespace and c.dataset = d.name \
      and c.state not in ('Ready', 'Incomplete')) \
    and not exists (select 1 from copy_rules r where r.namespace = d.namespace and r.state = 'Not met'))";

/// Leaves out a copy `c` that is incomplete because it is new, or because an operation is writing it.
const NOT_BEING_WRITTEN: &str = "(c.state != 'Incomplete' or ((c.kind = 'home' or c.root is not null) \
    and not exists (select 1 from operations o where o.namespace = c.namespace and o.dataset = c.dataset \
      and +o.phase = 'Executing' and +o.problem is null and instr(',' || o.target || ',', ',' || c.storage || ',') > 0)))";

/// Leaves out the last reports of a cluster that cannot be reached, which is one item itself.
const IN_REACHABLE_CLUSTER: &str = "cluster not in (select k.name from clusters k where k.state = 'Unreachable')";
/// In a check's `from`, stands for the names of the unreachable clusters, as a JSON array.
const SILENT: &str = "$SILENT";

/// The check whose items come from [`Selection::of_repository`], because repositories have no table.
pub const REPOSITORIES: &str = "repositories";
const NULL: &str = "null";
const NO_NAMESPACE: &str = "''";

/// One kind of problem. The fields from `kind` to `work` are SQL expressions for the fields of an [`Item`].
#[derive(Debug, Clone, Copy)]
pub struct Check {
    pub name: &'static str,
    pub title: &'static str,
    pub remedy: &'static str,
    kind: &'static str,
    namespace: &'static str,
    object: &'static str,
    state: &'static str,
    message: &'static str,
    since: &'static str,
    dataset: &'static str,
    target: &'static str,
    work: &'static str,
    from: &'static str,
    conditions: &'static [&'static str],
}

const OF_CLUSTER: Check = Check {
    name: "",
    title: "",
    remedy: "",
    kind: "'Cluster'",
    namespace: NO_NAMESPACE,
    object: "name",
    state: "state",
    message: "problem",
    since: NULL,
    dataset: NULL,
    target: NULL,
    work: NULL,
    from: "clusters",
    conditions: &[],
};
const IN_NAMESPACE: Check = Check { namespace: "namespace", message: "message", ..OF_CLUSTER };
const OF_DATASET: Check = Check { kind: "'Dataset'", dataset: "name", from: "datasets d", ..IN_NAMESPACE };
const OF_DATASET_PART: Check = Check { object: "dataset", dataset: "dataset", ..OF_DATASET };
const OF_OPERATION: Check = Check {
    kind: "o.kind",
    namespace: "o.namespace",
    object: "o.name",
    state: "iif(o.phase in ('Pending', 'Executing'), 'Stalled', o.phase)",
    message: "o.problem",
    since: "o.problem_since",
    dataset: "o.dataset",
    target: "o.target",
    work: "iif(o.kind = 'DataMigrate' and o.mode not in ('copy', 'move'), o.mode, lower(substr(o.kind, 5)))",
    from: "operations o",
    ..IN_NAMESPACE
};

/// All checks, causes before their effects.
pub const CHECKS: &[Check] = &[
    Check {
        name: "approvals",
        title: "Clusters that ask to join",
        remedy: "`fluvial cluster approve NAME` lets one in, and `cluster remove` denies it",
        state: "'Awaiting approval'",
        message: "'requested with ' || join_request",
        conditions: &["join_request is not null"],
        ..OF_CLUSTER
    },
    Check {
        name: "offline",
        title: "Clusters that do not answer",
        remedy: "check that its agent runs; if it is gone for good, `fluvial cluster remove` it",
        message: "'its agent does not answer'",
        since: "last_seen",
        // A user who may not list the clusters learns of one from the caches that it holds.
        from: "(select name, state, last_seen from clusters union all \
            select s.value, 'Unreachable', null from json_each($SILENT) s where case \
              when s.value in (select name from clusters) then 0 \
              else exists (select 1 from cache_locations c where c.cluster = s.value and c.phase = 'Unreachable') end) k",
        conditions: &["state in ('Unreachable', 'Suspect')"],
        ..OF_CLUSTER
    },
    Check {
        name: "upgrades",
        title: "Clusters that wait for an upgrade",
        remedy: "upgrade it; until then it keeps its caches and mounts, and gets no new work",
        message: "needed_upgrade",
        conditions: &["state = 'NeedsUpgrade'"],
        ..OF_CLUSTER
    },
    Check {
        name: "unreachable",
        title: "Storages that cannot be reached",
        remedy: "its copies count again when it is back; if it is gone for good, `fluvial storage drain` it",
        kind: "'Storage'",
        since: "unreachable_since",
        from: "storages",
        conditions: &["state = 'Unreachable'"],
        ..OF_CLUSTER
    },
    Check {
        name: "unwritable",
        title: "Storages that refuse writes",
        remedy: "correct its keys or permissions; `fluvial describe storage NAME` has the details",
        kind: "'Storage'",
        from: "storages",
        conditions: &["state = 'NotReady'"],
        ..OF_CLUSTER
    },
    Check {
        name: REPOSITORIES,
        title: "Repositories that cannot be used",
        remedy: "repair a damaged one with `restic repair` and run `fluvial repository check NAME --read-data`; for \
            another, correct its location or password",
        ..OF_CLUSTER
    },
    Check {
        name: "unlisted",
        title: "Datasets whose sources are not listed",
        remedy: "bring the source back or correct it, and run `fluvial dataset rescan NAME`",
        state: "iif(phase = 'Failed', 'Failed', 'Pending')",
        message: "coalesce(scan_problem, iif(phase = 'Failed', 'its sources cannot be read', \
            'its sources have not been listed yet'))",
        since: "iif(root is null, created_at, null)",
        // A first scan gets five minutes.
        conditions: &[
            "(phase = 'Failed' or (root is null and +phase in ('NotBound', 'Pending') and engine != 'vineyard' \
            and +total_bytes = 0 and created_at < datetime('now', '-5 minutes')))",
        ],
        ..OF_DATASET
    },
    Check {
        name: "queues",
        title: "Queues of changes that cannot be read",
        remedy: "correct the queue or its credentials; `fluvial dataset rescan NAME` finds the changes meanwhile",
        state: "'Unreadable'",
        message: "'its queue cannot be read: ' || queue_problem",
        conditions: &["queue_problem > ''"],
        ..OF_DATASET
    },
    Check {
        name: "lost",
        title: "Versions that are lost",
        remedy: "start the stopped nodes with their disks, or put the files back into the source",
        state: "'Lost'",
        message: "cache_loss",
        conditions: &["cache_loss > ''"],
        ..OF_DATASET
    },
    Check {
        name: "damaged",
        title: "Copies that cannot be used",
        remedy: "repair a damaged copy with `fluvial verify NAME --repair`; for another, repeat its sync",
        message: "'its copy at ' || uri || ' is ' || lower(state)",
        since: "absent_since",
        target: "storage",
        from: "copies c",
        conditions: &[
            "state in ('Damaged', 'Missing', 'Incomplete')",
            "+kind in ('home', 'mirror')",
            "not (c.state = 'Incomplete' and c.left_by_undo = 1)",
            NOT_BEING_WRITTEN,
        ],
        ..OF_DATASET_PART
    },
    Check {
        name: "risks",
        title: "Datasets at risk",
        remedy: "repair a damaged copy with `fluvial verify NAME --repair`, bring back what is lost, or make more copies \
            with `fluvial protect`",
        state: "iif(places > 0, 'At risk', 'Unavailable')",
        message: "risk",
        conditions: &["at_risk = 1", NO_ORDINARY_PASS],
        ..OF_DATASET
    },
    Check {
        name: "rules",
        title: "Copy rules that cannot be met",
        remedy: "follow the advice in the reason, or else change the rule or add a Storage that it may use",
        kind: "'CopyRule'",
        from: "copy_rules",
        conditions: &["state = 'Not met'"],
        ..IN_NAMESPACE
    },
    Check {
        name: "drains",
        title: "Copies that cannot leave a drained Storage",
        remedy: "follow the advice in the reason, and run `fluvial storage drain` again",
        state: "'Stalled'",
        message: "drain_problem",
        conditions: &["drain_stalled = 1"],
        ..OF_DATASET
    },
    Check {
        name: "schedules",
        title: "Schedules that fail",
        remedy: "`fluvial op list` shows its runs",
        conditions: &["o.problem > ''", FAILING_SCHEDULE],
        ..OF_OPERATION
    },
    Check {
        name: "stuck",
        title: "Operations that are stalled",
        remedy: "it goes on by itself when the fault is mended; `fluvial op cancel` stops it",
        conditions: &["o.problem > ''", STUCK],
        ..OF_OPERATION
    },
    Check {
        name: "followers",
        title: "Syncs whose last pass failed",
        remedy: "it tries again by itself; `fluvial op describe NAME` has the details",
        message: "s.message",
        since: "s.synced_at",
        from: "syncs s cross join operations o on o.namespace = s.namespace and o.name = s.name",
        conditions: &[
            "s.failures > 0",
            "s.problem is null",
            "o.kind = 'DataMigrate'",
            "+o.phase in ('Pending', 'Executing')",
        ],
        ..OF_OPERATION
    },
    Check {
        name: "failed",
        title: "Failed operations",
        remedy: "`fluvial op describe NAME` has the details, and `op delete` dismisses one",
        message: "o.message",
        since: "o.finished_at",
        conditions: &[UNRESOLVED_FAILURE, LATEST_FAILURE],
        ..OF_OPERATION
    },
    Check {
        name: "placements",
        title: "Placements without a cluster",
        remedy: "change which clusters it asks for, or remove it with `fluvial delete placement NAME`",
        kind: "'Placement'",
        state: "'Pending'",
        message: "'no cluster is chosen' \
            || coalesce(': ' || (select string_agg(key || ': ' || value, '; ') from json_each(reasons)), '')",
        from: "placements",
        conditions: &["clusters = '[]'", "expired_at is null"],
        ..IN_NAMESPACE
    },
    Check {
        name: "engines",
        title: "Datasets whose engine is not ready",
        remedy: "correct its runtime; `fluvial describe NAME` has the details",
        message: "engine || ' in ' || cluster || ': ' || message",
        from: "engines",
        conditions: &["reported_ready = 0", "state != 'Unreachable'"],
        ..OF_DATASET_PART
    },
    Check {
        name: "caches",
        title: "Caches that are not filled",
        remedy: "make room or cache fewer paths; `fluvial describe cache DATASET.CLUSTER` has the details",
        state: "phase",
        message: "'its cache in ' || cluster \
            || iif(phase = 'Partial', ' has no room for all of it', ' could not be filled')",
        since: "reported_at",
        from: "cache_locations",
        conditions: &["reported_phase in ('Failed', 'Partial')", "phase != 'Unreachable'"],
        ..OF_DATASET_PART
    },
    Check {
        name: "mounts",
        title: "Mounts that are not ready",
        remedy: "it is mounted when the fault is mended; `fluvial delete datasetmount NAME` removes it",
        kind: "'DatasetMount'",
        state: "phase",
        message: "cluster || ':' || directory || ': ' || message",
        // A mount outlives its dataset.
        dataset: "(select d.name from datasets d where d.namespace = m.namespace and d.name = m.dataset)",
        from: "mounts m",
        conditions: &["phase not in ('Mounted', 'Unreachable')", "message != ''", IN_REACHABLE_CLUSTER],
        ..IN_NAMESPACE
    },
];

/// `text` as an SQL literal.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// A valid request.
#[derive(Debug, Clone, Copy)]
pub struct Selection<'a> {
    request: &'a Request,
    /// The most items of each check.
    pub limit: usize,
}

impl<'a> Selection<'a> {
    /// # Errors
    /// A message that says what is wrong with the request.
    pub fn of(request: &'a Request) -> Result<Self, String> {
        let limit = request.limit.unwrap_or(DEFAULT_LIMIT);
        if !(1..=MAX_LIMIT).contains(&limit) {
            return Err(format!("the limit is {limit}, and must be from 1 to {MAX_LIMIT}"));
        }
        if let Some(text) = [&request.namespace, &request.name].into_iter().find(|text| text.contains('\0')) {
            return Err(format!("{text:?} is not a name"));
        }
        let names: Vec<&str> = CHECKS.iter().map(|check| check.name).collect();
        if let Some(unknown) = request.check.split(',').find(|name| !name.is_empty() && !names.contains(name)) {
            return Err(format!("there is no check {unknown:?}; the checks are {}", names.join(", ")));
        }
        if request.kind.is_empty() != request.name.is_empty() {
            return Err("to select one object, give both its kind and its name".to_owned());
        }
        if !request.kind.is_empty() {
            let kind = KINDS.iter().find(|kind| kind.info.kind == request.kind);
            let kind = kind.ok_or_else(|| format!("{:?} is not a kind, such as Dataset or Storage", request.kind))?;
            if kind.info.scope == Scope::Namespaced && request.namespace.is_empty() {
                return Err(format!("to select a {}, give its namespace too", request.kind));
            }
        }
        Ok(Self { request, limit })
    }

    /// The selected checks, causes before their effects.
    pub fn checks(&self) -> Vec<&'static Check> {
        let names = &self.request.check;
        CHECKS.iter().filter(|check| names.is_empty() || names.split(',').any(|name| name == check.name)).collect()
    }

    /// The SQL conditions that limit `check` to the selected namespace or object. `None` if it can have no such item.
    fn conditions(&self, check: &Check) -> Option<Vec<String>> {
        let Request { namespace, kind, name, .. } = self.request;
        let is = |column: &str, value: &str| format!("{column} = {}", quoted(value));
        let mut conditions = Vec::new();
        if !namespace.is_empty() && check.namespace != NO_NAMESPACE {
            // One namespace can have all datasets, so its index helps only together with a name.
            conditions.push(format!("{}{}", if name.is_empty() { "+" } else { "" }, is(check.namespace, namespace)));
        }
        match kind.as_str() {
            "" => {}
            "Dataset" if check.dataset == NULL => return None,
            "Dataset" => conditions.push(is(check.dataset, name)),
            _ if check.kind != OF_OPERATION.kind && check.kind.trim_matches('\'') != kind => return None,
            _ => conditions.extend([is(check.kind, kind), is(check.object, name)]),
        }
        Some(conditions)
    }

    /// The query for the first items of a check, each with their `total`. `None` if there is nothing to query.
    pub fn items_sql(&self, check: &Check, silent: &SilentClusters) -> Option<String> {
        if check.name == REPOSITORIES {
            return None;
        }
        let selected = self.conditions(check)?;
        let conditions: Vec<&str> =
            selected.iter().map(String::as_str).chain(check.conditions.iter().copied()).collect();
        let Check { kind, namespace, object, state, message, since, dataset, target, work, from, .. } = check;
        let silent_names: Vec<&String> = silent.0.keys().collect();
        let from = from.replace(SILENT, &quoted(&serde_json::json!(silent_names).to_string()));
        Some(format!(
            "select count(*) over () as total, * from (select {kind} as kind, {namespace} as namespace, {object} as name, \
             coalesce({state}, '') as state, coalesce({message}, '') as message, {since} as since, \
             nullif({dataset}, '') as dataset, {target} as target, {work} as work from {from} where {} limit {MAX_TOTAL}) found \
             order by state = 'Unavailable' desc, since desc, namespace, name, message limit {}",
            conditions.join(" and "),
            self.limit
        ))
    }

    /// The query for the selected copies, as [`crate::answers::attention::CopyStanding`]. `None` if the selected object
    /// is not a dataset.
    pub fn copies_sql(&self) -> Option<String> {
        use standing::{BEHIND, BLOCKED, CURRENT, INEXACT, LEFT, SOURCE};
        let mut conditions = self.conditions(&OF_DATASET_PART)?;
        conditions.push("+kind in ('home', 'mirror')".to_owned());
        let of_dataset = "where t.namespace = c.namespace and t.dataset = c.dataset";
        let rollback =
            "(select d.rolled_back_to from datasets d where d.namespace = c.namespace and d.name = c.dataset)";
        // The inner query picks the rows, so that only those are compared. A copy with the current version is behind if
        // its source changed during the pass, or a later sync found changes and stopped before copying them.
        Some(format!(
            "select c.namespace, c.dataset, (select string_agg(t.uri, ', ' order by t.uri) from sources t {of_dataset}) \
             as source, c.uri, c.state, c.current, c.verified_at, case \
               when c.state = 'Removing' then 'being removed' \
               when c.state = 'Incomplete' and c.left_by_undo = 1 then '{LEFT}' \
               when c.state != 'Ready' then lower(c.state) \
               when exists (select 1 from sources t {of_dataset} and t.uri = c.uri) then '{SOURCE}' \
               when exists (select 1 from syncs t {of_dataset} and t.failures > 0 \
                 and instr(',' || t.uri || ',', ',' || c.uri || ',') > 0) then '{BLOCKED}' \
               when c.current = 0 and c.version is not null and {rollback} is not null \
                 then 'at version ' || c.version || '; the dataset is rolled back to ' || {rollback} \
               when c.current = 0 \
                 or exists (select 1 from copy_accounts t {of_dataset} and t.uri = c.uri and t.is_behind = 1) then '{BEHIND}' \
               when exists (select 1 from copy_accounts t {of_dataset} and t.uri = c.uri and t.is_equal = 0) then '{INEXACT}' \
               else '{CURRENT}' end as standing \
             from (select namespace, dataset, uri, state, version, current, verified_at, left_by_undo from copies where {} \
               order by state = 'Ready', current, verified_at desc limit {}) c \
             order by c.state = 'Ready', c.current, c.namespace, c.dataset, c.uri",
            conditions.join(" and "),
            self.limit + 1
        ))
    }

    /// The item of a repository that is selected and is not ready.
    pub fn of_repository(&self, repository: &BackupRepository) -> Option<Item> {
        let kind = BackupRepository::INFO.kind;
        let name = &repository.metadata.name;
        let is_selected = self.request.kind.is_empty() || (self.request.kind == kind && self.request.name == *name);
        let ready = repository.status.as_ref()?.conditions.iter().find(|condition| condition.kind == READY)?;
        (is_selected && ready.status != ConditionStatus::True).then(|| Item {
            kind: kind.to_owned(),
            name: name.clone(),
            state: if ready.reason == Reason::Damaged.as_str() { "Damaged" } else { "NotReady" }.to_owned(),
            message: ready.message.clone(),
            since: Some(ready.last_transition_time),
            ..Item::default()
        })
    }
}
