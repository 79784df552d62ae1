//! ③ Prevents the loss of the last readable bytes of a kept version or a restore point.
//!
//! All code that changes a copy which no user has named consults this module. A pass of a rule, a follower, a sync or a
//! cutover sets aside the files of the versions for which [`duty`] returns a reason, and the maintenance of an area
//! does not remove those files. A rule or a drain removes a copy only if [`check_removal`] allows it.

use fluvial_kinds::kinds::data::dataset::history::Version;
use fluvial_kinds::kinds::data::dataset::{CopyState, DatasetCopy, DatasetStatus};

/// Why a copy must not lose a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Duty {
    Tagged,
    /// A mount, Placement or job has pinned the version, or the dataset is rolled back to it.
    InUse,
    RestorePoint,
    /// The version is that of a damaged copy, and no rule protects the dataset. It is kept because no pass could copy
    /// it elsewhere, and a later version may not be an adequate replacement.
    Unmoved,
}

/// A version that would be lost if a copy were removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Loss<'a> {
    pub version: &'a Version,
    pub duty: Duty,
}

/// Why `copy` must keep a version when its own files change. `None` if it need not.
pub(crate) fn duty(status: &DatasetStatus, copy: &DatasetCopy, version: &Version) -> Option<Duty> {
    let is_rolled_back_to = status.rollback.as_ref().is_some_and(|rollback| rollback.version == version.number);
    if !version.tags.is_empty() {
        Some(Duty::Tagged)
    } else if version.in_use || is_rolled_back_to {
        Some(Duty::InUse)
    } else if version.restore_point.is_some() && is_responsible(status, copy, version) {
        Some(Duty::RestorePoint)
    } else {
        None
    }
}

/// Whether a copy must keep a restore point. The copies of a rule always must. Any other copy must only if it keeps the
/// version already, or is the last to have it.
fn is_responsible(status: &DatasetStatus, copy: &DatasetCopy, version: &Version) -> bool {
    let mut others = status.homes.iter().filter(|other| other.id() != copy.id());
    serves_rule(status, copy) || copy.kept.contains(&version.root) || !others.any(|other| other.supplies(version))
}

/// Whether a copy is a mirror in a Storage that a CopyRule has chosen.
pub(crate) fn serves_rule(status: &DatasetStatus, copy: &DatasetCopy) -> bool {
    copy.mirror && status.protection.as_ref().is_some_and(|protection| protection.has_chosen(&copy.storage))
}

/// Allows the removal of `leaving` only if `staying` can supply every version that `leaving` must keep. This applies
/// whatever the state of `leaving`, because a damaged or unreachable copy may still be the last to have most of the
/// files.
///
/// # Errors
/// The newest version that would be lost.
pub(crate) fn check_removal<'a>(
    status: &'a DatasetStatus,
    leaving: &DatasetCopy,
    staying: &DatasetCopy,
) -> Result<(), Loss<'a>> {
    let has_rule = status.protection.as_ref().is_some_and(|protection| protection.wanted().is_some());
    for version in
        status.versions.iter().rev().filter(|version| leaving.has_files_of(version) && !staying.supplies(version))
    {
        let is_unmoved = !has_rule && leaving.state == CopyState::Damaged && version.has_root(&leaving.root);
        let duty = match duty(status, leaving, version) {
            Some(duty) => duty,
            None if version.restore_point.is_some() => Duty::RestorePoint,
            None if is_unmoved => Duty::Unmoved,
            None => continue,
        };
        return Err(Loss { version, duty });
    }
    Ok(())
}

impl Loss<'_> {
    /// Advice on how a user can give up the version, so that the copy can be removed.
    pub(crate) fn way_out(&self) -> String {
        match (self.duty, self.version.restore_point.and_then(|point| point.expiry())) {
            (Duty::Tagged, _) => "untag it".to_owned(),
            (Duty::InUse, _) => "stop using it".to_owned(),
            (Duty::RestorePoint, Some(expiry)) => {
                format!("wait until its time as a restore point is over at {expiry:.0}, or lower the rule's --keep")
            }
            (Duty::RestorePoint | Duty::Unmoved, _) => {
                "give it up with `fluvial storage delete --remove-copies --allow-loss`".to_owned()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn merged(mut base: Value, more: &Value) -> Value {
        more.as_object().unwrap().iter().for_each(|(key, value)| base[key] = value.clone());
        base
    }

    /// Version 1 has the given fields, and version 2 is current. A rule has chosen the Storage `staying`.
    fn status(version: &Value, leaving: &Value, staying: &Value, has_rule: bool) -> DatasetStatus {
        let copy = |storage: &str, more: &Value| {
            let copy = json!({
                "storage": storage, "cluster": "a", "uri": format!("s3://{storage}/d"), "root": "two", "bytes": 1, "files": 1,
                "state": "Ready", "verifiedTime": "2026-01-01T00:00:00Z", "mirror": true,
            });
            merged(copy, more)
        };
        serde_json::from_value(json!({
            "version": 2,
            "versions": [merged(json!({ "number": 1, "root": "one" }), version), { "number": 2, "root": "two" }],
            "homes": [copy("leaving", leaving), copy("staying", staying)],
            "protection": has_rule.then(|| json!({ "rules": [{ "rule": "gold", "wanted": 1, "storages": ["staying"] }] })),
        }))
        .unwrap()
    }

    // A rule or a drain removes a copy only if another copy holds all of its restore points and kept versions intact. A
    // drain also does not remove a damaged copy if no other copy has its version.
    #[test]
    fn a_copy_is_removed_only_if_no_version_that_matters_goes_with_it() {
        use Duty::{InUse, RestorePoint, Tagged, Unmoved};
        let plain = &json!({});
        let tagged = &json!({ "tags": ["v1"] });
        let pinned = &json!({ "inUse": true });
        let point = &json!({ "restorePoint": {} });
        let has = &json!({ "root": "one" });
        let keeps = &json!({ "kept": ["one"] });
        let damaged = &json!({ "root": "one", "state": "Damaged" });
        let lacks_a_file = &json!({ "kept": ["one"], "keeping": { "damaged": { "one": "a" } } });
        let outage = json!({ "reason": "Unreachable", "message": "", "since": "2026-01-02T00:00:00Z" });
        let away = &json!({ "kept": ["one"], "absence": outage });
        for (what, version, leaving, staying, has_rule, expected) in [
            ("an earlier version that nothing keeps", plain, has, plain, true, None),
            ("a tag that only it keeps", tagged, keeps, plain, true, Some(Tagged)),
            ("a tag that the other keeps too", tagged, keeps, keeps, true, None),
            ("a tag that it never had", tagged, plain, plain, true, None),
            ("a pinned version", pinned, has, plain, false, Some(InUse)),
            ("a restore point in a copy that was away", point, has, plain, true, Some(RestorePoint)),
            ("a restore point that the other keeps too", point, has, keeps, true, None),
            ("the other lacks a file of it", point, keeps, lacks_a_file, true, Some(RestorePoint)),
            ("the other is away", point, keeps, away, true, Some(RestorePoint)),
            ("the other is damaged", point, keeps, damaged, true, Some(RestorePoint)),
            ("it lacks a file of it itself", point, lacks_a_file, plain, true, Some(RestorePoint)),
            ("a damaged copy under a rule", point, damaged, plain, true, Some(RestorePoint)),
            ("the same after its time", plain, damaged, plain, true, None),
            ("a damaged copy without a rule", plain, damaged, plain, false, Some(Unmoved)),
            ("the same, and the other has its version", plain, damaged, has, false, None),
        ] {
            let status = status(version, leaving, staying, has_rule);
            let loss = check_removal(&status, &status.homes[0], &status.homes[1]).err();
            assert_eq!(loss.map(|loss| (loss.version.number, loss.duty)), expected.map(|duty| (1, duty)), "{what}");
        }
    }

    #[test]
    fn only_the_copies_of_a_rule_and_the_last_one_set_aside_a_restore_point() {
        let point = &json!({ "restorePoint": {} });
        let has = &json!({ "root": "one" });
        let other = &json!({});
        for (own, of_rule, expected) in [(has, has, [false, true]), (has, other, [true, true])] {
            let status = status(point, own, of_rule, true);
            assert_eq!([0, 1].map(|at| duty(&status, &status.homes[at], &status.versions[0]).is_some()), expected);
        }
    }

    // A pinned mount cannot read through an external engine.
    // Promise: mounts/pinned
    #[test]
    fn a_version_is_kept_while_it_is_pinned() {
        for is_pinned in [false, true] {
            let status = status(&json!({ "inUse": is_pinned }), &json!({}), &json!({}), false);
            assert_eq!(status.kept_versions().count(), usize::from(is_pinned));
            assert_eq!(duty(&status, &status.homes[0], &status.versions[0]), is_pinned.then_some(Duty::InUse));
        }
    }
}
