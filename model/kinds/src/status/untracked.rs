//! ⑧ Keeps a dataset's list of untracked copies, and the condition that shows it to people.

use fluvial_base::old_messages;
use fluvial_base::reason::Reason;
use jiff::Timestamp;

use crate::kinds::DatasetStatus;
use crate::kinds::dataset::UntrackedCopy;
use crate::meta::{Condition, ConditionStatus, set_condition};

const CONDITION: &str = "UntrackedCopies";
/// How many earlier copies stay in the list when new ones are added.
const MAX_EARLIER: usize = 9;

impl DatasetStatus {
    /// The untracked copies, newest first. Older hubs recorded them only in a condition, which is then parsed.
    pub fn untracked_copies(&self) -> Vec<UntrackedCopy> {
        let condition = self.conditions.iter().find(|condition| condition.kind == CONDITION);
        match condition {
            Some(condition) if self.untracked.is_empty() => {
                // The condition has only the newest copy's reason, so `take` gives it to the first entry and leaves the
                // others unset.
                let mut reason = Reason::from(condition.reason.as_str());
                let copy = |(uri, note): (&str, &str)| UntrackedCopy {
                    uri: uri.to_owned(),
                    reason: std::mem::take(&mut reason),
                    message: note.to_owned(),
                };
                old_messages::untracked_copies(&condition.message).map(copy).collect()
            }
            _ => self.untracked.clone(),
        }
    }

    /// Records newly untracked copies at the front of the list, keeps up to `MAX_EARLIER` older entries, and updates
    /// the condition that shows the list.
    pub fn add_untracked(&mut self, mut copies: Vec<UntrackedCopy>, now: Timestamp) {
        let Some(reason) = copies.first().map(|copy| copy.reason.to_string()) else { return };
        copies.extend(self.untracked_copies().into_iter().take(MAX_EARLIER));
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
        self.untracked = self.untracked_copies();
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
    fn the_list_continues_the_condition_of_an_older_hub() {
        let copy = |uri: &str| UntrackedCopy {
            uri: uri.to_owned(),
            reason: Reason::StorageDeleted,
            message: format!("{uri} (Storage s, cluster c)"),
        };
        let mut status = DatasetStatus::default();
        status.add_untracked(vec![copy("s3://b/old one")], Timestamp::UNIX_EPOCH);
        status.untracked.clear();
        status.add_untracked(vec![copy("s3://b/new")], Timestamp::UNIX_EPOCH);
        assert_eq!(status.untracked, [copy("s3://b/new"), copy("s3://b/old one")]);
        status.forget_untracked("s3://b/old one");
        assert_eq!(status.conditions[0].message, copy("s3://b/new").message);
        status.forget_untracked("s3://b/new");
        assert_eq!(status, DatasetStatus::default());
    }
}
