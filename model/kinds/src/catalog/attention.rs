//! ⑧ SQL fragments that define what needs attention. `fluvial status`, `fluvial doctor` and the metrics share them, so
//! that they agree.
//!
//! The conditions refer to a row of the table `operations` as `o`. Each query returns one row with the column `time`.

/// The SQL condition for an operation that is running or due to run, but is blocked by a problem.
pub const STUCK: &str = "(o.problem is not null and not o.recurring)";

/// The SQL condition for a schedule whose last run has failed, or whose current run is blocked.
pub const FAILING_SCHEDULE: &str = "(o.problem is not null and o.recurring)";

/// The SQL condition for a failed operation whose work no later operation has done successfully.
///
/// A later operation without a target covers all targets. Failing schedules are left out, because their runs have rows
/// of their own.
pub const UNRESOLVED_FAILURE: &str = "(o.phase = 'Failed' and o.problem is null \
    and not exists (select 1 from operations later \
    where later.namespace = o.namespace and later.dataset = o.dataset and o.dataset != '' \
    and later.kind = o.kind and later.mode is o.mode \
    and (later.target is null or instr(',' || later.target || ',', ',' || o.target || ',')) \
    and later.succeeded_at > o.finished_at))";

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
