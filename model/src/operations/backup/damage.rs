//! ⑧ The damage that checks have found in a repository, which is remembered until a check proves the repair.

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::backuprepository::{BackupRepository, BackupRepositoryStatus, CheckResult};
use fluvial_kinds::meta::{Condition, ConditionStatus};

/// The type of a repository's condition that records damage. A check that finds damage sets it to false, and a check
/// that proves the repair removes it.
const INTACT: &str = "Intact";
/// The reason of the condition [`INTACT`] if a check that read the data found the damage. Only another check that reads
/// the data can clear it.
const DATA_DAMAGED: &str = "DataDamaged";

/// Records a check's result, unless the check could not have seen the damage that is already known.
pub(super) fn record_check(status: &mut BackupRepositoryStatus, check: CheckResult, generation: i64) {
    let misses_damage = !check.read_data && known(status).is_some_and(|damage| damage.reason == DATA_DAMAGED);
    if misses_damage {
        return;
    }
    status.conditions.retain(|condition| condition.kind != INTACT);
    if let Some(first) = check.problems.first() {
        // The repository was listed before its first check, so `Ready` stays the first condition.
        status.conditions.push(Condition {
            kind: INTACT.to_owned(),
            status: ConditionStatus::False,
            observed_generation: generation,
            reason: if check.read_data { DATA_DAMAGED } else { Reason::Damaged.as_str() }.to_owned(),
            message: first.clone(),
            last_transition_time: check.time,
        });
    }
    status.last_check = Some(check);
}

/// The condition that records damage found by an earlier check, unless a later check has proved the repair.
pub(super) fn known(status: &BackupRepositoryStatus) -> Option<&Condition> {
    status.conditions.iter().find(|condition| condition.kind == INTACT)
}

/// Returns a message that says why a new snapshot in this repository cannot be trusted and how to repair it, if a check
/// has found damage.
pub(super) fn distrust(repository: &BackupRepository) -> Option<String> {
    let damage = known(repository.status.as_ref()?)?;
    let flag = if damage.reason == DATA_DAMAGED { " --read-data" } else { "" };
    Some(format!(
        "it may share damaged data, which was found earlier: {}; repair the repository with `restic repair`, then run \
         `fluvial repository check {}{flag}`",
        damage.message, repository.metadata.name
    ))
}
