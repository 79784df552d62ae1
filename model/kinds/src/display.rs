//! Sizes, times and amounts, as people write them and as commands and statuses show them. The web page shows them in
//! the same way.

use std::time::Duration;

use jiff::Timestamp;

/// How long ago, in the few characters that `kubectl` uses: `45s`, `5m30s`, `3h`, `2d4h`, `400d`, `3y40d`.
pub fn age(then: Timestamp, now: Timestamp) -> String {
    let seconds = now.as_second() - then.as_second();
    let two_units = |big: i64, big_unit: &str, small: i64, small_unit: &str| {
        if small == 0 { format!("{big}{big_unit}") } else { format!("{big}{big_unit}{small}{small_unit}") }
    };
    let minutes = seconds / 60;
    let hours = seconds / 3600;
    let days = seconds / 86_400;
    match seconds {
        // As in `kubectl`, a time up to one second in the future counts as now.
        i64::MIN..=-2 => "<invalid>".to_owned(),
        -1..=0 => "0s".to_owned(),
        _ if seconds < 120 => format!("{seconds}s"),
        _ if minutes < 10 => two_units(minutes, "m", seconds % 60, "s"),
        _ if minutes < 180 => format!("{minutes}m"),
        _ if hours < 8 => two_units(hours, "h", minutes % 60, "m"),
        _ if hours < 48 => format!("{hours}h"),
        _ if days < 8 => two_units(days, "d", hours % 24, "h"),
        _ if days < 730 => format!("{days}d"),
        _ if days < 365 * 8 => two_units(days / 365, "y", days % 365, "d"),
        _ => format!("{}y", days / 365),
    }
}

/// The first few paths, quoted and joined by commas, for a message.
pub fn first_paths(paths: &[impl AsRef<str>]) -> String {
    const SHOWN: usize = 5;
    let first: Vec<_> = paths.iter().take(SHOWN).map(|path| format!("{:?}", path.as_ref())).collect();
    first.join(", ") + if paths.len() > SHOWN { ", …" } else { "" }
}

/// Converts a size to the smallest binary unit in which its number is less than `limit`. Returns the number and the
/// unit.
#[allow(clippy::cast_precision_loss, reason = "the number is for display only")]
fn in_units(bytes: u64, limit: f64) -> (f64, &'static str) {
    const UNITS: [&str; 6] = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    let mut value = bytes as f64;
    let mut unit = "B";
    for next in UNITS {
        if value < limit {
            break;
        }
        value /= 1024.0;
        unit = next;
    }
    (value, unit)
}

/// A size for people: `12 B`, `63.1 KiB`, `115 MiB`.
pub fn human_bytes(bytes: u64) -> String {
    // From 1023.5 on, the value would be rounded to `1024`, and from 99.95 on to `100.0`.
    let (value, unit) = in_units(bytes, 1023.5);
    let decimals = usize::from(unit != "B" && value < 99.95);
    format!("{value:.decimals$} {unit}")
}

/// A size as Fluid writes it into statuses, where programs read it: `1.50GiB`.
pub fn fluid_bytes(bytes: u64) -> String {
    let (value, unit) = in_units(bytes, 1024.0);
    format!("{value:.2}{unit}")
}

/// A length of time for people: `0.3 s`, `45 s`, `12 min`, `3 h 5 min`, `4 days`.
pub fn human_duration(duration: Duration) -> String {
    // Each of these is the whole duration, rounded to the nearest tenth of a second, second or minute.
    let tenths = (duration.as_millis() + 50) / 100;
    let seconds = (duration.as_millis() + 500) / 1000;
    let minutes = (seconds + 30) / 60;
    if tenths < 100 {
        return format!("{}.{} s", tenths / 10, tenths % 10);
    }
    if seconds < 60 {
        return format!("{seconds} s");
    }
    match (minutes / 60, minutes % 60) {
        (0, minutes) => format!("{minutes} min"),
        // From 48 hours on, round to the nearest day of 1,440 minutes.
        (48.., _) => format!("{} days", (minutes + 720) / 1440),
        (hours, 0) => format!("{hours} h"),
        (hours, minutes) => format!("{hours} h {minutes} min"),
    }
}

/// When something happened, for people: `just now`, `12 min ago`.
pub fn ago(then: Timestamp, now: Timestamp) -> String {
    match Duration::try_from(now.duration_since(then)) {
        Ok(passed) if passed.as_secs() >= 60 => format!("{} ago", human_duration(passed)),
        _ => "just now".to_owned(),
    }
}

/// Reads a positive duration such as `90s`, `1h 30m`, `30d` or `2w`.
pub fn parse_duration(text: &str) -> Option<jiff::SignedDuration> {
    let span: jiff::Span = text.trim().parse().ok()?;
    span.to_duration(jiff::SpanRelativeTo::days_are_24_hours()).ok().filter(jiff::SignedDuration::is_positive)
}

/// Reads a size such as `1048576`, `500G`, `1.5Ti` or `20GiB`. A unit with an `i` is a power of 1,024.
pub fn parse_bytes(text: &str) -> Option<u64> {
    // A size that is too large saturates.
    text.trim().parse().ok().map(|bytesize::ByteSize(bytes)| bytes).filter(|bytes| *bytes < u64::MAX)
}

/// Formats an amount of money with two decimals, or with more if a small amount needs them to show two significant
/// digits.
pub fn amount(value: f64) -> String {
    let shows_too_few_digits = |decimals: &u8| value > 0.0 && value * 10f64.powi((*decimals).into()) < 10.0;
    // Start with two decimals, and add one at a time, up to twelve.
    let decimals = 2 + (2..12).take_while(shows_too_few_digits).count();
    format!("{value:.decimals$}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_and_times_have_about_three_digits() {
        let sizes = [0, 1023, 1024, 64_614, 120_376_525, (1 << 30) - 1].map(human_bytes);
        assert_eq!(sizes, ["0 B", "1023 B", "1.0 KiB", "63.1 KiB", "115 MiB", "1.0 GiB"]);
        assert_eq!(fluid_bytes(3 << 29), "1.50GiB");
        let milliseconds = [260, 9960, 59_600, 3_590_000, 11_100_000, 345_600_000];
        let times = milliseconds.map(|milliseconds| human_duration(Duration::from_millis(milliseconds)));
        assert_eq!(times, ["0.3 s", "10 s", "1 min", "1 h", "3 h 5 min", "4 days"]);
        let at = |second| Timestamp::from_second(second).unwrap();
        assert_eq!([-5, 59, 600].map(|now| ago(at(0), at(now))), ["just now", "just now", "10 min ago"]);
    }

    #[test]
    fn ages_read_as_in_kubectl() {
        let now = Timestamp::from_second(1_000_000_000).unwrap();
        for (seconds, expected) in [
            (-5, "<invalid>"),
            (0, "0s"),
            (45, "45s"),
            (119, "119s"),
            (120, "2m"),
            (330, "5m30s"),
            (660, "11m"),
            (10_800, "3h"),
            (12_600, "3h30m"),
            (86_400, "24h"),
            (172_800, "2d"),
            (187_200, "2d4h"),
            (34_560_000, "400d"),
            (98_064_000, "3y40d"),
            (315_360_000, "10y"),
        ] {
            let then = Timestamp::from_second(1_000_000_000 - seconds).unwrap();
            assert_eq!(age(then, now), expected, "{seconds}");
        }
    }
}
