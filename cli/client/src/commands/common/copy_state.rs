//! The age of a copy or an event in words.

use fluvial_kinds::display::ago;
use jiff::Timestamp;

/// How long ago `time` was, in words.
pub(crate) fn when(time: Timestamp) -> String {
    ago(time, Timestamp::now())
}
