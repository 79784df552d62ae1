//! Reads facts out of the messages of older hubs and agents, which had no fields for them.
//!
//! This is the only place where a decision depends on the wording of Fluvial's own messages. Each function is for
//! releases up to 19e4f861 and the first ones after it, so the phrases here must stay as those releases wrote them.

use crate::reason::Reason;

/// The reason of a DatasetMount whose status has only a message.
pub fn mount_reason(message: &str) -> Reason {
    if message.starts_with("NoSuchVersion") {
        Reason::NoSuchVersion
    } else if message.starts_with("VersionGone") {
        Reason::VersionGone
    } else if message.starts_with("EngineNotReady: ") {
        Reason::EngineNotReady
    } else if message.starts_with("there is no dataset") {
        Reason::DatasetNotFound
    } else {
        Reason::Unset
    }
}

/// Splits an older release's message of the condition `UntrackedCopies` into one note per copy. Returns each copy's
/// URI, with the whole note.
pub fn untracked_copies(message: &str) -> impl Iterator<Item = (&str, &str)> {
    message.split("; ").map(|note| {
        let uri = note.split_once(" (Storage ").or_else(|| note.split_once(' ')).map_or(note, |(uri, _)| uri);
        (uri, note)
    })
}

/// Whether an older release's message, which refuses to remove a copy, tells the user to verify another copy first.
pub fn asks_for_verification(refusal: &str) -> bool {
    refusal.contains("`fluvial verify")
}

/// Extracts the kind and the name from an older release's validation error of the form `no KIND named NAME; …`.
pub fn missing_object(message: &str) -> Option<(&str, &str)> {
    message.strip_prefix("no ")?.split_once(';')?.0.split_once(" named ")
}

/// Whether a relay's refusal says that the source has denied access to this file.
pub fn denies_file(message: &str, path: &str) -> bool {
    message.ends_with(&format!("access to {path:?} is denied"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_of_released_versions_are_understood() {
        assert_eq!(mount_reason("VersionGone: no copy has version 3"), Reason::VersionGone);
        assert_eq!(mount_reason("there is no dataset \"d\" in namespace \"a\""), Reason::DatasetNotFound);
        assert_eq!(mount_reason("cluster \"a\" is not registered"), Reason::Unset);
        let notes = "s3://b/d is claimed by another fleet; file:///my disk/d (Storage disk, cluster a)";
        assert_eq!(untracked_copies(notes).map(|(uri, _)| uri).collect::<Vec<_>>(), ["s3://b/d", "file:///my disk/d"]);
        assert_eq!(missing_object("no Storage named eu; there are none"), Some(("Storage", "eu")));
        assert_eq!(missing_object("no copy is in it"), None);
    }
}
