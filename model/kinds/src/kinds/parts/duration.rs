//! ① Durations in specs, such as `30s`, `1h` or `7d`.

use jiff::SignedDuration;
use serde::Deserialize as _;

use crate::decoding::field::{FieldErrors, Path};
use crate::display::parse_duration;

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

/// Whether the field `keep` is zero, so that no earlier versions are kept.
fn keeps_none(keep: Option<&String>) -> bool {
    keep.is_some_and(|text| ["0", "0s", "0m", "0h", "0d"].contains(&text.trim()))
}

/// For how many seconds the field `keep` of a rule or a sync has restore points kept: a week unless it is set.
pub fn keep_seconds(keep: Option<&String>) -> u32 {
    const DEFAULT: SignedDuration = SignedDuration::from_hours(7 * 24);
    if keeps_none(keep) { 0 } else { u32::try_from(duration(keep).unwrap_or(DEFAULT).as_secs()).unwrap_or(u32::MAX) }
}

pub(crate) fn validate_keep(keep: Option<&String>, at: &Path, errors: &mut FieldErrors) {
    if !keeps_none(keep) {
        validate_duration(keep, at, errors);
    }
}

/// Accepts a number as well as a string, because YAML reads `keep: 0` as a number.
pub(crate) fn text_or_number<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    Ok(Option::<serde_json::Value>::deserialize(deserializer)?.map(|value| match value {
        serde_json::Value::String(text) => text,
        other => other.to_string(),
    }))
}
