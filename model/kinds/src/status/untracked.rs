//! ⑧ Keeps a dataset's list of untracked copies, and the condition that shows it to people.

use fluvial_base::reporting::reason::Reason;
use jiff::Timestamp;

use crate::kinds::data::dataset::{DatasetStatus, UntrackedCopy};
use crate::meta::{Condition, ConditionStatus, set_condition};

const CONDITION: &str = "UntrackedCopies";
/// How many earlier copies stay in the list when new ones are added.
const MAX_EARLIER: usize = 9;

impl DatasetStatus {
    /// Records newly untracked copies at the front of the list, keeps up to `MAX_EARLIER` older entries, and updates
    /// the condition that shows the list.
    pub fn add_untracked(&mut self, mut copies: Vec<UntrackedCopy>, now: Timestamp) {
        let Some(reason) = copies.first().map(|copy| copy.reason.to_string()) else { return };
        copies.extend(self.untracked.drain(..).take(MAX_EARLIER));
        self.untracked = copies;
        let condition = Condition {
            kind: CONDITION.to_owned(),
            status: ConditionStatus::True,
            observed_generation: self.observed_generation,
            reason,
            message: summary(&self.untracked),
            last_transition_time: now,
        };
        set_condition(&mut self.conditions, condition);
    }

    /// Removes the copy at `uri` from the untracked copies, because it was adopted, and updates their condition. An
    /// entry with the reason `InUse` stays, since its directory has another owner.
    pub fn forget_untracked(&mut self, uri: &str) {
        self.untracked.retain(|copy| copy.uri != uri || copy.reason == Reason::InUse);
        if self.untracked.is_empty() {
            self.conditions.retain(|condition| condition.kind != CONDITION);
        } else if let Some(condition) = self.conditions.iter_mut().find(|condition| condition.kind == CONDITION) {
            condition.message = summary(&self.untracked);
        }
    }
}

fn summary(copies: &[UntrackedCopy]) -> String {
    copies.iter().map(|copy| copy.message.as_str()).collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_condition_shows_the_list_with_the_newest_copy_first() {
        let copy = |uri: &str| UntrackedCopy {
            uri: uri.to_owned(),
            reason: Reason::StorageDeleted,
            message: format!("{uri} (Storage s, cluster c)"),
        };
        let mut status = DatasetStatus::default();
        status.add_untracked(vec![copy("s3://b/old one")], Timestamp::UNIX_EPOCH);
        status.add_untracked(vec![copy("s3://b/new")], Timestamp::UNIX_EPOCH);
        assert_eq!(status.untracked, [copy("s3://b/new"), copy("s3://b/old one")]);
        status.forget_untracked("s3://b/old one");
        assert_eq!(status.conditions[0].message, copy("s3://b/new").message);
        status.forget_untracked("s3://b/new");
        assert_eq!(status, DatasetStatus::default());
    }
}
