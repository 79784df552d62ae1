//! `to_char`, its reverse for times, and sizes with units.

use jiff::ZonedDateTime;
use jiff::fmt::strtime;
use rusqlite::types::Value;

use super::call::{Call, Function, in_range};
use super::numbers::round;
use crate::error::{Result, SqlError};
use crate::interval::{HOUR, Interval, MINUTE, SECOND, whole};
use crate::types::Type;
use crate::values::{fixed_point, of_local};

pub(super) const FUNCTIONS: &[Function] = &[
    ("fv_time_to_char", 3, time_to_char),
    ("fv_interval_to_char", 2, interval_to_char),
    ("fv_number_to_char", 2, number_to_char),
    ("fv_parse_time", 3, parse_time),
    ("fv_size_pretty", 1, |call| {
        // As in PostgreSQL, the next larger unit is used from 10,240 of a unit on. The size is counted in half units,
        // so that it can be rounded at the end.
        let mut halves = (call.real(0)? * 2.0).abs();
        let mut unit = 0;
        if halves < 20_480.0 {
            return Ok(format!("{} bytes", call.text(0)).into());
        }
        while halves >= 20_479.0 && unit + 1 < SIZE_UNITS.len() {
            halves = (halves / 1024.0).trunc();
            unit += 1;
        }
        Ok(format!("{} {}", (halves / 2.0).round().copysign(call.real(0)?), SIZE_UNITS[unit]).into())
    }),
    ("fv_size_bytes", 1, |call| {
        let text = call.text(0);
        let (number, unit) = text.find(char::is_alphabetic).map_or((&*text, "bytes"), |at| text.split_at(at));
        let power = SIZE_UNITS.iter().position(|known| known.eq_ignore_ascii_case(unit.trim()));
        let size = number.trim().parse::<f64>().ok().zip(power);
        let (number, power) =
            size.ok_or_else(|| SqlError::data(format!("'{text:.40}' is no size: write it like '10 MB'")))?;
        Ok(in_range(whole((number * 1024_f64.powi(power as i32)).round()))?.into())
    }),
];

const SIZE_UNITS: [&str; 6] = ["bytes", "kB", "MB", "GB", "TB", "PB"];

/// PostgreSQL's format patterns with their `strftime` equivalents. A pattern is listed before any of its prefixes. An
/// empty equivalent marks a pattern that is recognised but not supported.
#[rustfmt::skip]
const PATTERNS: &[(&str, &str)] = &[
    ("YYYY", "%Y"), ("YYY", ""), ("YY", "%y"), ("Y", ""), ("MONTH", "%B"), ("MON", "%b"), ("MM", "%m"), ("MI", "%M"),
    ("MS", "%3f"), ("DAY", "%A"), ("DY", "%a"), ("DDD", "%j"), ("DD", "%d"), ("D", ""), ("HH24", "%H"), ("HH12", "%I"),
    ("HH", "%I"), ("SSSS", ""), ("SS", "%S"), ("US", "%6f"), ("AM", "%p"), ("PM", "%p"), ("IYYY", "%G"), ("IW", "%V"),
    ("IDDD", ""), ("ID", "%u"), ("I", ""), ("Q", "%q"), ("WW", ""), ("W", ""), ("TZH", ""), ("TZM", ""), ("TZ", "%Z"),
    ("OF", "%:z"), ("TH", ""), ("TM", ""), ("FF", ""), ("FX", ""), ("CC", ""), ("J", ""), ("RM", ""), ("SP", ""),
    ("AD", ""), ("BC", ""), ("A.D.", ""), ("B.C.", ""), ("A.M.", ""), ("P.M.", ""), ("\\", ""),
];

fn unsupported(pattern: &str, example: &str) -> SqlError {
    SqlError::data(format!("the pattern '{pattern:.40}' is not supported here: write one like '{example}'"))
}

/// Expands a `to_char` format, such as `YYYY-MM-DD`, by replacing each of its patterns with text.
///
/// `field_text` receives a pattern's PostgreSQL and `strftime` spellings. It returns the text, or `None` if the pattern
/// is not supported.
fn fill(mut rest: &str, field_text: &dyn Fn(&str, &str) -> Option<String>) -> Result<String> {
    let mut output = String::new();
    while !rest.is_empty() {
        // The prefix `FM` turns off the padding of the next pattern.
        let after_fm_prefix = rest.strip_prefix("FM").or(rest.strip_prefix("fm"));
        rest = after_fm_prefix.unwrap_or(rest);
        // Find the pattern that comes next. It may be in upper or lower case, and a word may also be capitalised.
        let next_pattern = PATTERNS.iter().find_map(|(name, strftime_code)| {
            let spelling = rest.get(..name.len()).filter(|spelling| spelling.eq_ignore_ascii_case(name))?;
            let is_word = matches!(*name, "MONTH" | "MON" | "DAY" | "DY");
            let tail = &spelling[usize::from(is_word)..];
            (spelling == *name || !tail.contains(char::is_uppercase)).then_some((*name, *strftime_code, spelling))
        });
        if let Some((name, strftime_code, spelling)) = next_pattern {
            let text =
                field_text(name, strftime_code).ok_or_else(|| unsupported(spelling, "YYYY-MM-DD \"at\" HH24:MI:SS"))?;
            let is_padded = after_fm_prefix.is_none();
            output += &styled_field(text, name, spelling, is_padded);
            rest = &rest[name.len()..];
        } else {
            // No pattern comes next, so copy a quoted text or a single character literally.
            let (text, after) = match rest.strip_prefix('"') {
                Some(quoted) => quoted.split_once('"').unwrap_or((quoted, "")),
                None => rest.split_at(rest.chars().next().map_or(0, char::len_utf8)),
            };
            output += text;
            rest = after;
        }
    }
    Ok(output)
}

/// Pads and capitalises the text that replaces a `to_char` pattern. `name` is the pattern in upper case, and `spelling`
/// is how the format writes it. `is_padded` is false after the prefix `FM`.
fn styled_field(text: String, name: &str, spelling: &str, is_padded: bool) -> String {
    // A `strftime` code, as `parse_time` supplies, is copied unchanged.
    if text.starts_with('%') {
        return text;
    }
    // `FM` drops the leading zeros of a number, except in fractions of a second and in zones.
    let drops_zeros = !is_padded && !matches!(name, "MS" | "US" | "OF" | "TZ");
    if drops_zeros && let Ok(number) = text.parse::<i64>() {
        return number.to_string();
    }
    // Month and day names are padded to the longest one (9 letters), and follow the pattern's case.
    let width = if is_padded && matches!(name, "MONTH" | "DAY") { 9 } else { 0 };
    let padded_text = format!("{text:width$}");
    if spelling == name {
        padded_text.to_uppercase()
    } else if spelling.starts_with(char::is_lowercase) {
        padded_text.to_lowercase()
    } else {
        padded_text
    }
}

/// Implements `to_char(time, format)`, in the time zone of the third argument.
fn time_to_char(call: &Call<'_>) -> Result<Value> {
    let time = ZonedDateTime::new(call.time(0)?, call.zone(2)?);
    let field = |name: &str, code: &str| match name {
        // The day of the week, the week of the month and the week of the year are computed here.
        "D" => Some(time.weekday().to_sunday_one_offset().to_string()),
        "W" => Some(((time.day() + 6) / 7).to_string()),
        "WW" => Some(format!("{:02}", (time.day_of_year() + 6) / 7)),
        _ if code.is_empty() => None,
        // An offset of whole hours is printed without its minutes: `+02`, not `+02:00`.
        _ => Some(strtime::format(code, &time).ok()?.trim_end_matches(":00").into()),
    };
    fill(&call.text(1), &field).map(Value::Text)
}

/// Implements `to_char(interval, format)` for the patterns `DD`, `HH24`, `MI`, `SS` and `MS`.
fn interval_to_char(call: &Call<'_>) -> Result<Value> {
    let Interval { days, microseconds: time, .. } = call.interval(0)?;
    let signed = |number: i64| Some(format!("{}{:02}", if number < 0 { "-" } else { "" }, number.abs()));
    let field = |name: &str, _: &str| match name {
        "DD" => Some(format!("{days:02}")),
        "HH24" => signed(time / HOUR),
        "MI" => signed(time / MINUTE % 60),
        "SS" => signed(time / SECOND % 60),
        "MS" => Some(format!("{:03}", time % SECOND / 1000)),
        _ => None,
    };
    fill(&call.text(1), &field).map(Value::Text)
}

/// Implements `to_timestamp(text, format)`, in the time zone of the third argument.
fn parse_time(call: &Call<'_>) -> Result<Value> {
    let text = call.text(0);
    let format = call.text(1);
    let is_read = |name: &str| matches!(name, "YYYY" | "MM" | "MON" | "MONTH" | "DD" | "HH24" | "MI" | "SS");
    // Convert the format to `strftime` codes. Only the patterns in `is_read` can be parsed.
    let codes = fill(&format.replace('%', "%%"), &|name, code| is_read(name).then(|| code.into()))?;
    // The month and the day default to 1 if the format has none.
    let local =
        strtime::parse(format!("%m %d {codes}"), format!("01 01 {text}")).and_then(|parsed| parsed.to_datetime());
    let local = local.map_err(|_| SqlError::data(format!("cannot read '{text:.40}': write it as '{format:.40}'")))?;
    in_range(of_local(local, Type::Time, &call.zone(2)?))
}

/// Implements `to_char(number, format)` for formats of digits (`9`, `0`), group separators and a decimal point, such as
/// `FM999,990.00`.
fn number_to_char(call: &Call<'_>) -> Result<Value> {
    // Split the format into its digits before and after the decimal point, and a literal suffix. `G` and `D` are
    // other spellings of the group separator and the point.
    let original_format = call.text(1);
    let format = original_format.to_ascii_uppercase().replace('G', ",").replace('D', ".");
    let (is_padded, format) = format.strip_prefix("FM").map_or((true, &*format), |rest| (false, rest));
    let (format, suffix) = format.split_at(format.trim_end_matches(['%', ' ']).len());
    let (integer_format, fraction_format) = format.split_once('.').unwrap_or((format, ""));
    let is_valid = integer_format.starts_with(['9', '0']) && format.ends_with(['9', '0']) && format.len() < 100;
    if !is_valid || integer_format.contains(|c| !"90,".contains(c)) || fraction_format.contains(|c| !"90".contains(c)) {
        return Err(unsupported(&original_format, "FM999,990.00"));
    }

    // Round the number, and print its digits without the sign. An integer is printed exactly, not through a float.
    let number = round(call.real(0)?, fraction_format.len() as i32, f64::round);
    let text = match call.value(0) {
        Value::Integer(number) => format!("{}.{}", number.unsigned_abs(), "0".repeat(fraction_format.len())),
        _ => fixed_point(number.abs(), fraction_format.len()),
    };
    let (integer, mut fraction) = text.split_once('.').unwrap_or((&text, ""));
    if !is_padded {
        // `FM` drops trailing zeros, except at the positions where the format has a `0`.
        let significant_digits = fraction.trim_end_matches('0').len();
        let required_digits = fraction_format.trim_end_matches('9').len();
        fraction = &fraction[..significant_digits.max(required_digits).min(fraction.len())];
    }

    // Fill the format's integer positions from the right. Leading zeros are printed from its first `0` on.
    let integer = if integer == "0" && !fraction.is_empty() { "" } else { integer };
    let min_digits = integer_format.trim_start_matches(['9', ',']).replace(',', "").len();
    let mut digits = format!("{integer:0>min_digits$}");
    let mut output = String::new();
    for place in integer_format.chars().rev() {
        if !digits.is_empty() {
            output.insert(0, if place == ',' { ',' } else { digits.pop().unwrap_or('0') });
        }
    }
    if !digits.is_empty() {
        // The number has more digits than the format, which PostgreSQL shows as hash signs.
        output = format.replace(['9', '0'], "#");
    } else if !fraction_format.is_empty() {
        output.extend([".", fraction]);
    }
    // Padding leaves one extra column for the sign.
    let width = if is_padded { format.len() + 1 } else { 0 };
    Ok(format!("{:>width$}{suffix}", if number < 0.0 { format!("-{output}") } else { output }).into())
}
