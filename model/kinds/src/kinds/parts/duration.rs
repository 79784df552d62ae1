//! ① Durations in specs, such as `30s`, `1h` or `7d`.

use jiff::SignedDuration;

use crate::display::parse_duration;
use crate::field::{FieldErrors, Path};

/// Parses an optional duration. `None` if it is absent, malformed, or outside the range from 1 s to 3660 days.
pub(crate) fn duration(text: Option<&String>) -> Option<SignedDuration> {
    let allowed = SignedDuration::from_secs(1)..=SignedDuration::from_hours(3660 * 24);
    parse_duration(text?).filter(|duration| allowed.contains(duration))
}

pub(crate) fn validate_duration(text: Option<&String>, at: &Path, errors: &mut FieldErrors) {
    if let Some(given) = text
        && duration(text).is_none()
    {
        errors.invalid(at, given, "must be a duration from 1s to 3660d, such as 30s, 1h or 7d");
    }
}
