//! ⑧ The SQL by which `fluvial status`, `fluvial doctor` and the metrics agree on what needs attention.
//!
//! The conditions are about the row `o` of the table `operations`. The queries have one row, with the column `time`.

/// It runs, or is due to, and something holds it up.
pub const STUCK: &str = "(o.problem is not null and not o.recurring)";

/// It is a schedule whose last run has failed, or whose next run is held up.
pub const FAILING_SCHEDULE: &str = "(o.problem is not null and o.recurring)";

/// It has failed, and the same work has not succeeded since. An operation without a target covers all targets. A failing
/// schedule is left out, because its runs have rows of their own.
pub const UNRESOLVED_FAILURE: &str = "(o.phase = 'Failed' and o.problem is null \
    and not exists (select 1 from operations later \
    where later.namespace = o.namespace and later.dataset = o.dataset and o.dataset != '' \
    and later.kind = o.kind and later.mode is o.mode \
    and (later.target is null or instr(',' || later.target || ',', ',' || o.target || ',')) \
    and later.succeeded_at > o.finished_at))";

/// When the last backup succeeded. Its operation may have been deleted, so snapshots count too, except those of failed backups.
pub const LAST_BACKUP: &str = "select max(made_at) as time from (\
    select succeeded_at as made_at from operations where kind = 'DataBackup' \
    union all select verified_at from copies c where kind = 'snapshot' and not exists (select 1 from operations o \
    where o.namespace = c.namespace and o.dataset = c.dataset and o.kind = 'DataBackup' and o.phase = 'Failed' \
    and o.root = c.root))";

/// When a copy was last read in full and found intact.
pub const LAST_CHECK: &str = "select max(checked_at) as time from datasets";

/// When the last hub snapshot was taken.
pub const LAST_HUB_SNAPSHOT: &str = "select max(saved_at) as time from hub_snapshots";
