//! The state of a copy in a few words, as `status`, `describe` and `protect` show it.

use fluvial_kinds::display::ago;
use jiff::Timestamp;

pub(crate) const BEHIND: &str = "behind the source";
/// The state of a copy whose follower fails or is held up, so that nothing compares it with the source.
pub(crate) const BLOCKED: &str = "may be behind: its sync fails";

/// Describes a copy's state for the user.
///
/// `state` is its state in the catalog. `is_current` says that it has the source's latest version, and `is_exact` that
/// its last sync left no differences.
pub(crate) fn in_words(state: &str, is_current: bool, is_exact: bool) -> String {
    match (state, is_current, is_exact) {
        ("Ready", true, true) => "up to date".to_owned(),
        ("Ready", true, false) => "up to date, with exceptions".to_owned(),
        ("Ready", false, _) => BEHIND.to_owned(),
        ("Removing", ..) => "being removed".to_owned(),
        (state, ..) => state.to_lowercase(),
    }
}

/// How long ago `time` was, in words.
pub(crate) fn when(time: Timestamp) -> String {
    ago(time, Timestamp::now())
}
