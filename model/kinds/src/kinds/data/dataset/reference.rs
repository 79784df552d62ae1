//! ① The references that name a version: a number, a tag, a root or a time.

use std::fmt;

use fluvial_base::helpers::text::printable;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp, civil};
use thiserror::Error;

use super::history::Version;
use crate::decoding::field::{FieldErrors, Path};
use crate::display::parse_duration;

/// The minimum number of digits that a reference needs to count as the prefix of a root.
pub const MIN_ROOT_PREFIX: usize = 6;
const MAX_REFERENCE_BYTES: usize = 128;
/// How far a client's clock may be ahead of the hub's.
const CLOCK_SKEW: SignedDuration = SignedDuration::from_mins(1);

/// Why a reference names no version. The text continues a sentence that begins with the dataset.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum UnknownVersion {
    #[error("has no version \"{}\": `fluvial dataset versions` lists the numbers, tags and roots", printable(.0))]
    NotFound(String),
    #[error("has no tag \"{}\": `fluvial dataset versions` lists its tags", printable(.0))]
    NoTag(String),
    #[error("has no version {0} any more: it had no tag, and has left the history")]
    Expired(u64),
    #[error("has several versions whose roots begin with {0}: give more digits")]
    Ambiguous(String),
    #[error("has no version from {asked:.0} or before: its oldest is from {oldest:.0}")]
    TooEarly { asked: Timestamp, oldest: Timestamp },
    #[error(
        "no longer has the version that was current at {asked:.0}: it had no tag, and has left the history. The nearest \
         earlier one is version {nearest}"
    )]
    Forgotten { asked: Timestamp, nearest: u64 },
    #[error(
        "has no version from {asked:.0}, which is in the future: it is {now:.0} now, and a time is in UTC unless it has an \
         offset, as in 2026-12-30T08:00+09:00"
    )]
    Future { asked: Timestamp, now: Timestamp },
}

/// The version that `reference` names by its number, a tag, or a prefix of its root.
pub(super) fn by_name<'a>(versions: &'a [Version], reference: &str) -> Result<&'a Version, UnknownVersion> {
    // A reference with a leading zero is not a version number, because it may be the prefix of a root.
    let number = if reference.starts_with(['0', '+']) { None } else { reference.parse::<u64>().ok() };
    let is_named =
        |version: &&Version| Some(version.number) == number || version.tags.iter().any(|tag| tag == reference);
    if let Some(version) = versions.iter().find(is_named) {
        return Ok(version);
    }

    // A missing number below the newest one belongs to a version that has left the history.
    if let Some(number) = number.filter(|number| versions.last().is_some_and(|last| *number < last.number)) {
        return Err(UnknownVersion::Expired(number));
    }

    // Otherwise the reference must be the prefix of the root of exactly one version.
    let prefix = reference.to_ascii_lowercase();
    let has_prefix =
        |version: &&Version| prefix.len() >= MIN_ROOT_PREFIX && version.roots().any(|root| root.starts_with(&prefix));
    let mut matching = versions.iter().filter(has_prefix);
    match (matching.next(), matching.next()) {
        (Some(version), None) => Ok(version),
        (Some(_), Some(_)) => Err(UnknownVersion::Ambiguous(prefix)),
        (None, _) => Err(UnknownVersion::NotFound(reference.to_owned())),
    }
}

/// The version that a time selects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Selection<'a> {
    pub time: Timestamp,
    pub version: &'a Version,
    /// The version that was current at that time, if the history has it.
    pub current_then: Option<&'a Version>,
}

impl Selection<'_> {
    /// Changes the selection to the version that was current at its time, whether or not that version's files are
    /// stored. Fails if that version has left the history.
    pub fn for_listing(self) -> Result<Self, UnknownVersion> {
        let forgotten = UnknownVersion::Forgotten { asked: self.time, nearest: self.version.number };
        Ok(Self { version: self.current_then.ok_or(forgotten)?, ..self })
    }
}

impl fmt::Display for Selection<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { time, version, current_then } = self;
        write!(f, "{time:.0} (UTC) selects version {} of {:.0}, ", version.number, version.time)?;
        match current_then.map(|then| then.number) {
            Some(number) if number == version.number => write!(f, "which was current then"),
            Some(number) => write!(f, "the nearest earlier one that is kept: version {number} was current then"),
            None => write!(f, "the nearest earlier one: the version that was current then has left the history"),
        }
    }
}

/// Selects the version that was current at `time`, or else the latest one before. Versions whose files are still stored
/// take precedence over all others.
///
/// `current` is the number of the version that is current `now`. Fails if `time` is in the future or before all
/// versions.
pub(super) fn by_time(
    versions: &[Version],
    (current, now): (u64, Timestamp),
    time: Timestamp,
    is_stored: impl Fn(&Version) -> bool,
) -> Result<Selection<'_>, UnknownVersion> {
    if time.duration_since(now) > CLOCK_SKEW {
        return Err(UnknownVersion::Future { asked: time, now });
    }
    // Version lists show whole seconds, so a whole second stands for its last nanosecond. A time that is copied from a
    // list then selects that version.
    let rest_of_second = SignedDuration::from_nanos(if time.subsec_nanosecond() == 0 { 999_999_999 } else { 0 });
    let latest = time.checked_add(rest_of_second).unwrap_or(time);
    // Rank each version by its last period that began by `latest`: by its end, then its start, then the number.
    let ranked = versions.iter().filter(|version| !version.is_displaced()).filter_map(|version| {
        let period = version.periods(version.number == current).filter(|period| *period.start() <= latest).last()?;
        Some((version, (latest.min(*period.end()), *period.start(), version.number)))
    });
    let Some((version, _)) = ranked.clone().max_by_key(|(version, rank)| (is_stored(version), *rank)) else {
        return Err(match versions.iter().map(|version| version.time).min() {
            Some(oldest) => UnknownVersion::TooEarly { asked: time, oldest },
            None => UnknownVersion::NotFound(format!("{time:.0}")),
        });
    };
    // The version that was current at that time is the one whose period lasted until `latest`.
    let current_then = ranked.filter(|(_, (end, ..))| *end == latest).max_by_key(|(_, rank)| *rank);
    Ok(Selection { time, version, current_then: current_then.map(|(version, _)| version) })
}

/// The time that `2026-12-30`, `2026-12-30T08:00` or `2026-12-30T08:00:00+01:00` names. Without an offset it is in UTC.
fn absolute_time(reference: &str) -> Option<Timestamp> {
    // Require the dashes, because a date without them would be read as a version number.
    if reference.as_bytes().get(4) != Some(&b'-') {
        return None;
    }
    let in_utc = || TimeZone::UTC.to_timestamp(reference.parse::<civil::DateTime>().ok()?).ok();
    reference.parse().ok().or_else(in_utc)
}

/// The time that a reference names: an absolute one, `yesterday`, or a duration such as `2h-ago`.
pub fn time(reference: &str, now: Timestamp) -> Option<Timestamp> {
    let age = match reference {
        "yesterday" => Some(SignedDuration::from_hours(24)),
        _ => reference.strip_suffix("-ago").and_then(parse_duration),
    };
    age.and_then(|age| now.checked_sub(age).ok()).or_else(|| absolute_time(reference))
}

/// Splits `NAME` or `NAME@REF`. After a bare `@` the reference is empty, and so invalid.
pub fn split_reference(text: &str) -> (&str, Option<&str>) {
    text.split_once('@').map_or((text, None), |(name, reference)| (name, Some(reference)))
}

/// Splits `NAME[@REF][:PATH]` into `NAME[@REF]` and the path, which is empty if absent. The colons of a time of day
/// belong to the reference.
pub fn split_path(text: &str) -> (&str, &str) {
    let Some(first_colon) = text.find(':') else { return (text, "") };
    // The path begins after the longest reference that is a time, or else after the first colon.
    let ends_with_time = |end: &usize| match split_reference(&text[..*end]) {
        (name, Some(reference)) => name.len() < first_colon && absolute_time(reference).is_some(),
        (_, None) => false,
    };
    let ends = text.match_indices(':').map(|(offset, _)| offset).chain([text.len()]);
    let end = ends.filter(ends_with_time).max().unwrap_or(first_colon);
    (&text[..end], text.get(end + 1..).unwrap_or_default())
}

/// Why `tag` is not a valid tag; `None` if it is valid.
pub fn tag_problem(tag: &str) -> Option<&'static str> {
    let is_valid = tag.len() <= MAX_REFERENCE_BYTES
        && tag.starts_with(|c: char| c.is_ascii_alphanumeric())
        && tag.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
    (!is_valid).then_some("must be up to 128 letters, digits, '.', '_' and '-', and begin with a letter or digit")
}

/// Why `reference` is not a valid version reference; `None` if it is valid.
pub fn reference_problem(reference: &str) -> Option<&'static str> {
    if absolute_time(reference).is_some() {
        None
    } else if reference.starts_with(|c: char| c.is_ascii_digit()) && reference.contains(':') {
        Some("must be a time such as 2026-12-30T08:00, if it has a colon")
    } else {
        tag_problem(reference)
    }
}

/// Checks a spec's `version`, which may be empty.
pub fn validate_reference(reference: &str, at: &Path, errors: &mut FieldErrors) {
    if !reference.is_empty()
        && let Some(problem) = reference_problem(reference)
    {
        errors.invalid(at, reference, format!("a version's number, tag or root {problem}"));
    }
}

#[cfg(test)]
mod tests {
    use super::super::history::Gap;
    use super::*;

    #[test]
    fn a_reference_names_one_version_or_none() {
        let version = |number, root: &str| Version { number, root: root.into(), ..Version::default() };
        let versions = [
            Version { tags: vec!["v1".into()], aliases: vec!["0000039f".into()], ..version(1, "abcdef01") },
            version(3, "abcdef23"),
            version(4, "12345678"),
        ];
        let number = |reference| by_name(&versions, reference).map(|version| version.number);
        for (reference, expected) in [("3", 3), ("v1", 1), ("ABCDEF2", 3), ("000003", 1), ("123456", 4)] {
            assert_eq!(number(reference), Ok(expected), "{reference}");
        }
        assert_eq!(number("2"), Err(UnknownVersion::Expired(2)));
        assert_eq!(number("abcdef"), Err(UnknownVersion::Ambiguous("abcdef".into())));
        for unknown in ["", "0", "5", "+3", "v3", "V1", "12345", "latest"] {
            assert_eq!(number(unknown), Err(UnknownVersion::NotFound(unknown.into())));
        }
    }

    #[test]
    fn times_are_read_as_people_write_them() {
        let now: Timestamp = "2026-12-31T12:00:00Z".parse().unwrap();
        for (reference, expected) in [
            ("yesterday", Some("2026-12-30T12:00:00Z")),
            ("90m-ago", Some("2026-12-31T10:30:00Z")),
            ("2026-12-30", Some("2026-12-30T00:00:00Z")),
            ("2026-12-30T08:00", Some("2026-12-30T08:00:00Z")),
            ("2026-12-30 08:00:05", Some("2026-12-30T08:00:05Z")),
            ("2026-12-30T08:00:05Z", Some("2026-12-30T08:00:05Z")),
            ("2026-12-30T08:00+01:00", Some("2026-12-30T07:00:00Z")),
            ("20261230", None),
            ("2026-02-30", None),
            ("long-ago", None),
        ] {
            assert_eq!(time(reference, now).map(|time| time.to_string()).as_deref(), expected, "{reference}");
            assert_eq!(reference_problem(reference), None, "{reference}");
        }
        assert!(reference_problem("2026-12-30T25:00").is_some_and(|why| why.contains("a time such as")));
        assert!(tag_problem("2026-12-30T08:00").is_some());
    }

    // Lists of the files at a time need no copy. A time in the future is refused.
    // Promise: protection/times
    #[test]
    fn a_time_names_the_newest_stored_version_that_is_not_later() {
        let at = |millisecond| Timestamp::from_millisecond(millisecond).unwrap();
        let version = |number, time, replaced: Option<i64>| Version {
            number,
            time: at(time),
            replaced_time: replaced.map(at),
            ..Version::default()
        };
        // Version 1 is current again from the 40th second on, and version 2 was so from the 33rd to the 34th.
        let gap = |from, until| vec![Gap { from: at(from), until: at(until) }];
        let versions = [
            Version { gaps: gap(20_500, 40_000), ..version(1, 10_000, None) },
            Version { gaps: gap(30_000, 33_000), ..version(2, 20_500, Some(34_000)) },
            Version { gaps: gap(33_000, 34_000), ..version(3, 30_000, Some(40_000)) },
        ];
        let select = |time, unstored: &[u64]| {
            by_time(&versions, (1, at(50_000)), at(time), |version| !unstored.contains(&version.number))
        };
        let number = |time, unstored: &[u64]| select(time, unstored).map(|selected| selected.version.number);
        let times =
            [(10_000, 1), (20_000, 2), (20_400, 1), (29_000, 2), (31_000, 3), (33_500, 2), (35_000, 3), (45_000, 1)];
        for (time, expected) in times {
            assert_eq!(number(time, &[]), Ok(expected), "{time}");
            assert!(select(time, &[]).unwrap().to_string().ends_with("which was current then"));
        }
        assert_eq!((number(35_000, &[3]), number(35_000, &[1, 2, 3])), (Ok(2), Ok(3)));
        assert!(select(35_000, &[3]).unwrap().to_string().ends_with("kept: version 3 was current then"));
        assert_eq!(select(35_000, &[3]).unwrap().for_listing().map(|selected| selected.version.number), Ok(3));
        let without_second = [versions[0].clone(), versions[2].clone()];
        let forgotten = by_time(&without_second, (1, at(50_000)), at(25_000), |_| true).unwrap().for_listing();
        assert_eq!(forgotten, Err(UnknownVersion::Forgotten { asked: at(25_000), nearest: 1 }));
        assert_eq!(number(9_000, &[]), Err(UnknownVersion::TooEarly { asked: at(9_000), oldest: at(10_000) }));
        assert_eq!(number(3_600_000, &[]), Err(UnknownVersion::Future { asked: at(3_600_000), now: at(50_000) }));
    }

    #[test]
    fn a_path_follows_the_colons_of_a_time() {
        for (text, expected) in [
            ("d", ("d", "")),
            ("d@v1:a:b", ("d@v1", "a:b")),
            ("d@2026-12-30T08:00", ("d@2026-12-30T08:00", "")),
            ("d@2026-12-30T08:00:05Z:a/b", ("d@2026-12-30T08:00:05Z", "a/b")),
            ("d@2026-12-30:10", ("d@2026-12-30", "10")),
            ("d:log@2026-12-30T08:00", ("d", "log@2026-12-30T08:00")),
        ] {
            assert_eq!(split_path(text), expected);
        }
    }
}
