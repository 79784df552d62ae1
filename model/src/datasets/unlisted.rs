//! ③ The message of work that waits for a dataset's scan.

use fluvial_kinds::kinds::data::dataset::{DatasetStatus, scanned};

/// A message that the sources are not scanned yet, with the cause if the status has one.
pub(crate) fn waiting_message(status: &DatasetStatus) -> String {
    let problem = status
        .conditions
        .iter()
        .find(|condition| condition.kind == scanned::CONDITION && !condition.message.is_empty());
    let cause = problem.map(|condition| format!(": {}", condition.message)).unwrap_or_default();
    format!("waiting until the dataset's sources are listed{cause}")
}
