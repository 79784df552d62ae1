//! ① Windows: the hours of the week in which a Link carries migrations.

use jiff::civil::{Time, Weekday};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan as _};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::decoding::field::{FieldErrors, Path};

/// A weekly recurring time window.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(extend("required" = ["start", "end"]))]
pub struct Window {
    /// The days on which the window begins; every day if empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub days: Vec<Day>,
    /// The time of day at which the window begins, such as `22:00`.
    pub start: String,
    /// The time of day at which the window ends. If it is not later than `start`, the window ends on the next day.
    pub end: String,
    /// The time zone, such as `Europe/Berlin`. Defaults to UTC.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub time_zone: String,
    /// The bandwidth limit during the window. Defaults to the Link's.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "crate::kinds::parts::embedded::bytes"
    )]
    #[schemars(with = "Option<crate::kinds::parts::embedded::Quantity>")]
    pub bandwidth_bytes_per_second: Option<u64>,
}

/// A day of the week.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Day {
    Mon,
    Tue,
    Wed,
    Thu,
    Fri,
    Sat,
    Sun,
}

impl Day {
    const fn weekday(self) -> Weekday {
        match self {
            Self::Mon => Weekday::Monday,
            Self::Tue => Weekday::Tuesday,
            Self::Wed => Weekday::Wednesday,
            Self::Thu => Weekday::Thursday,
            Self::Fri => Weekday::Friday,
            Self::Sat => Weekday::Saturday,
            Self::Sun => Weekday::Sunday,
        }
    }
}

impl Window {
    /// Whether `at` is in the window, by local wall-clock time.
    pub fn holds(&self, at: Timestamp) -> bool {
        let Some((zone, start, end)) = self.read() else { return false };
        let wall = at.to_zoned_datetime(zone);
        let time = wall.time();
        let day = wall.weekday();
        let since_today = time >= start && self.begins_on(day);
        let since_yesterday = time < end && self.begins_on(day.previous());
        // A window whose end is not after its start runs past midnight.
        if start < end { since_today && time < end } else { since_today || since_yesterday }
    }

    /// The window's next start after `after`, which is at most a week later. `None` if the window is invalid.
    pub fn next(&self, after: Timestamp) -> Option<Timestamp> {
        let (zone, start, _) = self.read()?;
        let today = after.to_zoned_datetime(zone.clone()).date();
        (0..=7)
            .filter_map(|days| today.checked_add(days.days()).ok())
            .filter(|date| self.begins_on(date.weekday()))
            .filter_map(|date| Some(date.to_datetime(start).to_zoned_datetime(zone.clone()).ok()?.timestamp()))
            .find(|begins| *begins > after)
    }

    fn begins_on(&self, day: Weekday) -> bool {
        self.days.is_empty() || self.days.iter().any(|own| own.weekday() == day)
    }

    /// Parses the time zone, start and end; `None` if any is invalid.
    fn read(&self) -> Option<(TimeZone, Time, Time)> {
        Some((zone(&self.time_zone)?, time(&self.start)?, time(&self.end)?))
    }

    /// Validates the window.
    pub(crate) fn check(&self, at: &Path, errors: &mut FieldErrors) {
        for (field, text) in [("start", &self.start), ("end", &self.end)] {
            if text.is_empty() {
                errors.required(&at.key(field), "a time of day, such as 22:00");
            } else if time(text).is_none() {
                errors.invalid(&at.key(field), text, "must be a time of day, such as 22:00");
            }
        }
        if zone(&self.time_zone).is_none() {
            errors.invalid(&at.key("timeZone"), &self.time_zone, "must be a time zone, such as Europe/Berlin");
        }
    }
}

/// Looks up a time zone by its name; an empty name means UTC.
fn zone(name: &str) -> Option<TimeZone> {
    TimeZone::get(if name.is_empty() { "UTC" } else { name }).ok()
}

/// Parses `HH:MM`; no other format is accepted.
fn time(text: &str) -> Option<Time> {
    let (hours, minutes) = text.split_once(':')?;
    if [hours, minutes].iter().any(|digits| digits.len() != 2 || digits.starts_with('+')) {
        return None;
    }
    Time::new(hours.parse::<i8>().ok()?, minutes.parse::<i8>().ok()?, 0, 0).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn window(days: &[Day], start: &str, end: &str, zone: &str) -> Window {
        Window {
            days: days.to_vec(),
            start: start.to_owned(),
            end: end.to_owned(),
            time_zone: zone.to_owned(),
            ..Window::default()
        }
    }

    fn at(text: &str) -> Timestamp {
        text.parse().unwrap()
    }

    #[test]
    fn overnight_window_ends_on_the_next_day() {
        // 18 December 2026 is a Friday.
        let night = window(&[Day::Fri], "22:00", "06:00", "Europe/Berlin");
        assert!(!night.holds(at("2026-12-18T20:59:59Z")));
        assert!(night.holds(at("2026-12-18T21:00:00Z")));
        assert!(night.holds(at("2026-12-19T04:59:59Z")));
        assert!(!night.holds(at("2026-12-19T05:00:00Z")) && !night.holds(at("2026-12-19T21:00:00Z")));
        assert_eq!(night.next(at("2026-12-18T21:00:00Z")), Some(at("2026-12-25T21:00:00Z")));
        assert_eq!(night.next(at("2026-12-18T20:59:00Z")), Some(at("2026-12-18T21:00:00Z")));
    }

    #[test]
    fn invalid_windows_are_rejected_with_the_field_path() {
        let message = |window: &Window| {
            let mut errors = FieldErrors::default();
            window.check(&Path::root("spec"), &mut errors);
            errors.0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
        };
        assert_eq!(message(&window(&[], "00:00", "23:59", "")), "");
        for wrong in ["24:00", "7:00", "12", "12:60", "+1:00", "noon", "12:00:00"] {
            assert!(message(&window(&[], "00:00", wrong, "")).contains("spec.end"), "{wrong}");
        }
        assert!(message(&window(&[], "", "01:00", "")).contains("spec.start"));
        assert!(message(&window(&[], "00:00", "01:00", "Mars/North")).contains("spec.timeZone"));
    }

    proptest! {
        #[test]
        fn window_is_open_from_its_next_start(
            minutes in (0..1440_i32, 0..1440_i32), days in 1..128_u8, seconds in 1_700_000_000..1_900_000_000_i64,
        ) {
            const DAYS: [Day; 7] = [Day::Mon, Day::Tue, Day::Wed, Day::Thu, Day::Fri, Day::Sat, Day::Sun];
            let days: Vec<Day> =
                DAYS.into_iter().enumerate().filter(|(n, _)| days & (1 << n) != 0).map(|(_, day)| day).collect();
            let text = |minutes: i32| format!("{:02}:{:02}", minutes / 60, minutes % 60);
            let window = window(&days, &text(minutes.0), &text(minutes.1), "");
            let now = Timestamp::from_second(seconds).unwrap();
            let next = window.next(now).unwrap();
            prop_assert!(next > now && next.duration_since(now).as_hours() <= 7 * 24);
            prop_assert!(window.holds(next));
            let long = (minutes.1 - minutes.0).rem_euclid(1440);
            let long = i64::from(if long == 0 { 1440 } else { long }) * 60;
            prop_assert!(window.holds(next + jiff::SignedDuration::from_secs(long - 1)));
        }
    }
}
