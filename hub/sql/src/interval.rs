//! PostgreSQL's `interval`: months, days and microseconds, which are kept apart because their lengths vary.

use std::fmt;

pub(crate) const SECOND: i64 = 1_000_000;
pub(crate) const MINUTE: i64 = 60 * SECOND;
pub(crate) const HOUR: i64 = 60 * MINUTE;
pub(crate) const DAY: i64 = 24 * HOUR;
const SECONDS_PER_DAY: f64 = 86_400.0;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Interval {
    pub months: i32,
    pub days: i32,
    pub microseconds: i64,
}

/// Each unit's spellings, the usual one first, and its length.
const UNITS: &[(&[&str], Interval)] = &[
    (&["day", "days", "d"], Interval::new(0, 1, 0)),
    (&["hour", "hours", "hr", "hrs", "h"], Interval::new(0, 0, HOUR)),
    (&["minute", "minutes", "min", "mins", "m"], Interval::new(0, 0, MINUTE)),
    (&["second", "seconds", "sec", "secs", "s"], Interval::new(0, 0, SECOND)),
    (&["week", "weeks", "w"], Interval::new(0, 7, 0)),
    (&["month", "months", "mon", "mons"], Interval::new(1, 0, 0)),
    (&["quarter"], Interval::new(3, 0, 0)),
    (&["year", "years", "yr", "yrs", "y"], Interval::new(12, 0, 0)),
    (&["decade", "decades"], Interval::new(120, 0, 0)),
    (&["millisecond", "milliseconds", "ms"], Interval::new(0, 0, 1000)),
    (&["microsecond", "microseconds", "us"], Interval::new(0, 0, 1)),
];

/// The usual name and the length of a unit.
pub(crate) fn unit(name: &str) -> Option<(&'static str, Interval)> {
    let found = UNITS.iter().find(|(names, _)| names.iter().any(|known| known.eq_ignore_ascii_case(name)));
    found.map(|(names, length)| (names[0], *length))
}

/// Truncates a number to an integer. Returns `None` if the result does not fit.
pub(crate) fn whole(number: f64) -> Option<i64> {
    (number.abs() < i64::MAX as f64).then_some(number as i64)
}

impl Interval {
    pub const fn new(months: i32, days: i32, microseconds: i64) -> Self {
        Self { months, days, microseconds }
    }

    /// Converts microseconds to an interval of whole 24-hour days and the remaining time.
    pub fn of_microseconds(total: i64) -> Self {
        Self::new(0, (total / DAY) as i32, total % DAY)
    }

    /// Parses an interval such as `1 day 2 hours`, `3 days 04:05:06`, `90m` or `1 week ago`. Returns `None` if the text
    /// is invalid or out of range.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.replace("- ", "-").replace("+ ", "+");
        let text = text.trim();
        let (mut rest, is_past) = text.strip_suffix(" ago").map_or((text, false), |rest| (rest, true));
        let mut sum = Self::default();
        loop {
            // Split off the next term: a number and the name of its unit, which may be absent.
            let (number, after_number) =
                rest.split_at(rest.find(|c| !"+-.:0123456789".contains(c)).unwrap_or(rest.len()));
            let after_number = after_number.trim_start();
            let name_length = after_number.find(|c: char| !c.is_alphabetic()).unwrap_or(after_number.len());
            let (unit_name, after_unit) = after_number.split_at(name_length);
            rest = after_unit.trim_start_matches([' ', ',']);
            sum = sum.plus(match unit_name {
                "" if number.contains(':') => Self::clock(number)?,
                // A final number without a unit counts seconds.
                "" if rest.is_empty() => Self::new(0, 0, SECOND).times(number.parse().ok()?)?,
                _ => match (unit(unit_name)?.1, number.parse::<f64>().ok()?) {
                    // A fraction of a year is rounded to whole months, and does not carry over into days.
                    (years, count) if years.months >= 12 => years.scale(|part| (part * count).round_ties_even())?,
                    (length, count) => length.times(count)?,
                },
            })?;
            if rest.is_empty() {
                return if is_past { sum.negated() } else { Some(sum) };
            }
        }
    }

    /// Parses `HH:MM` or `HH:MM:SS`, with an optional sign and fraction of a second.
    fn clock(text: &str) -> Option<Self> {
        let mut parts = text.strip_prefix('-').unwrap_or(text).splitn(3, ':');
        let hours: u32 = parts.next()?.parse().ok()?;
        let minutes: u8 = parts.next()?.parse().ok()?;
        let seconds = whole((parts.next().unwrap_or("0").parse::<f64>().ok()? * 1e6).round())?;
        let total = (i64::from(hours) * 60 + i64::from(minutes)).checked_mul(MINUTE)?.checked_add(seconds)?;
        Some(Self::new(0, 0, if text.starts_with('-') { -total } else { total }))
    }

    pub fn plus(self, other: Self) -> Option<Self> {
        let microseconds = self.microseconds.checked_add(other.microseconds)?;
        Some(Self::new(self.months.checked_add(other.months)?, self.days.checked_add(other.days)?, microseconds))
    }

    pub fn negated(self) -> Option<Self> {
        Some(Self::new(self.months.checked_neg()?, self.days.checked_neg()?, self.microseconds.checked_neg()?))
    }

    pub fn times(self, factor: f64) -> Option<Self> {
        self.scale(|part| part * factor)
    }

    /// Applies a multiplication or division to each part of the interval. Fractions of 30-day months carry over into
    /// days, and fractions of days into time. Returns `None` on overflow.
    pub fn scale(self, apply: impl Fn(f64) -> f64) -> Option<Self> {
        // Rounds to six decimal places, to remove floating-point error.
        let tidy = |number: f64| (number * 1e6).round_ties_even() / 1e6;
        let months = apply(self.months.into());
        let days = apply(self.days.into());
        let more_days = tidy(months.fract() * 30.0);
        let seconds = tidy((days.fract() + more_days.fract()) * SECONDS_PER_DAY);
        let days = days.trunc() + more_days.trunc() + (seconds / SECONDS_PER_DAY).trunc();
        let time = (apply(self.microseconds as f64) + seconds % SECONDS_PER_DAY * 1e6).round_ties_even();
        Some(Self::new(whole(months)?.try_into().ok()?, whole(days)?.try_into().ok()?, whole(time)?))
    }

    /// The interval's length in microseconds, by which intervals are compared. A month counts as 30 days.
    pub fn length(self) -> i128 {
        (i128::from(self.months) * 30 + i128::from(self.days)) * i128::from(DAY) + i128::from(self.microseconds)
    }
}

impl fmt::Display for Interval {
    /// Formats the interval as PostgreSQL does, such as `1 year 2 mons 3 days 04:05:06.5`.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut parts = Vec::new();
        // As in PostgreSQL, a positive part has a plus sign only after a negative part.
        let mut positive_sign = "";
        for (count, unit_name) in [(self.months / 12, "year"), (self.months % 12, "mon"), (self.days, "day")] {
            if count != 0 {
                let sign = if count < 0 { "" } else { positive_sign };
                parts.push(format!("{sign}{count} {unit_name}{}", if count == 1 { "" } else { "s" }));
                positive_sign = if count < 0 { "+" } else { "" };
            }
        }
        let time = self.microseconds;
        if time != 0 || parts.is_empty() {
            let [hours, minutes, seconds, fraction] =
                [time / HOUR, time / MINUTE % 60, time / SECOND % 60, time % SECOND].map(i64::abs);
            let text = format!(
                "{}{hours:02}:{minutes:02}:{seconds:02}.{fraction:06}",
                if time < 0 { "-" } else { positive_sign }
            );
            parts.push(text.trim_end_matches('0').trim_end_matches('.').into());
        }
        out.write_str(&parts.join(" "))
    }
}
