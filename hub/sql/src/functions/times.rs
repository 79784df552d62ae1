//! Calculates with times and intervals. The last argument of a function is the time zone whose calendar is used.

use jiff::civil::{Date, DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use rusqlite::types::Value;

use super::call::{Call, Function, in_range};
use super::numbers::series;
use crate::error::{Result, SqlError};
use crate::interval::{DAY, HOUR, Interval, MINUTE, SECOND, unit, whole};
use crate::values::instant;

pub(super) const FUNCTIONS: &[Function] = &[
    ("fv_add", 3, |call| text_result(add(call.time(0)?, call.interval(1)?, &call.zone(2)?))),
    ("fv_add_days", 2, |call| text_result(add_days(TimeZone::UTC.to_datetime(call.time(0)?).date(), call.integer(1)?))),
    ("fv_between", 2, |call| {
        text_result(Some(Interval::of_microseconds(call.time(0)?.as_microsecond() - call.time(1)?.as_microsecond())))
    }),
    ("fv_age", 3, |call| {
        let zone = call.zone(2)?;
        let end = zone.to_datetime(call.time(0)?);
        let start = zone.to_datetime(call.time(1)?);
        text_result(if end < start { age(start, end).negated() } else { Some(age(end, start)) })
    }),
    ("fv_date_trunc", 3, truncate),
    ("fv_date_bin", 3, |call| {
        let stride = Some(call.interval(0)?).filter(|stride| stride.months == 0 && stride.length() > 0);
        let stride = stride.and_then(|stride| i64::try_from(stride.length()).ok());
        let stride = stride.ok_or_else(|| SqlError::data("date_bin: write a positive interval without months"))?;
        let time = call.time(1)?.as_microsecond();
        let origin = call.time(2)?.as_microsecond();
        text_result(Timestamp::from_microsecond(time.saturating_sub((time - origin).rem_euclid(stride))).ok())
    }),
    ("fv_extract", 3, extract),
    ("fv_from_epoch", 1, |call| {
        text_result(
            whole((call.real(0)? * 1e6).round())
                .and_then(|microseconds| Timestamp::from_microsecond(microseconds).ok()),
        )
    }),
    ("fv_time_series", 4, |call| {
        let step = call.interval(2)?;
        let zone = call.zone(3)?;
        series(call.time(0)?, call.time(1)?, |time| add(time, step, &zone), |time| time.to_string().into())
    }),
    ("fv_interval", 3, |call| {
        let part = |at| in_range(call.integer(at)?.try_into().ok());
        text_result(Some(Interval::new(part(0)?, part(1)?, call.integer(2)?)))
    }),
    ("fv_months", 1, |call| Ok(call.interval(0)?.months.into())),
    ("fv_days", 1, |call| Ok(call.interval(0)?.days.into())),
    ("fv_microseconds", 1, |call| Ok(call.interval(0)?.microseconds.into())),
    ("fv_negate", 1, |call| text_result(call.interval(0)?.negated())),
    ("fv_interval_add", 2, |call| text_result(call.interval(0)?.plus(call.interval(1)?))),
    ("fv_interval_times", 2, |call| text_result(call.interval(0)?.times(call.real(1)?))),
    ("fv_interval_divide", 2, |call| {
        let divisor = call.divisor(1)?;
        text_result(call.interval(0)?.scale(|part| part / divisor))
    }),
    ("fv_interval_trunc", 2, |call| {
        let step = step(call)?;
        let Interval { months, days, microseconds } = call.interval(1)?;
        text_result(Some(match (step.months, step.days) {
            (0, 0) => Interval::new(months, days, microseconds - microseconds % step.microseconds),
            (0, _) => Interval::new(months, days - days % step.days, 0),
            _ => Interval::new(months - months % step.months, 0, 0),
        }))
    }),
    ("fv_interval_extract", 2, extract_from_interval),
    ("fv_justify", 1, |call| {
        let flat = Interval::of_microseconds(in_range(call.interval(0)?.length().try_into().ok())?);
        text_result(Some(Interval::new(flat.days / 30, flat.days % 30, flat.microseconds)))
    }),
];

/// Returns a computed time or interval as text. `None` means that the computation overflowed, and is an error.
fn text_result(value: Option<impl ToString>) -> Result<Value> {
    Ok(in_range(value)?.to_string().into())
}

fn add_days(date: Date, days: i64) -> Option<Date> {
    date.checked_add(SignedDuration::from_secs(days.checked_mul(DAY / SECOND)?)).ok()
}

/// The number of months from January of the year 0 to the date's month.
fn month_number(date: Date) -> i32 {
    i32::from(date.year()) * 12 + i32::from(date.month()) - 1
}

/// The given day of the month with this [`month_number`], or the month's last day if the month is shorter.
fn in_month(number: i32, day: i8) -> Option<Date> {
    let first = Date::new(number.div_euclid(12).try_into().ok()?, number.rem_euclid(12) as i8 + 1, 1).ok()?;
    Date::new(first.year(), first.month(), day.min(first.days_in_month())).ok()
}

/// The time of day, in microseconds.
fn since_midnight(local: DateTime) -> i64 {
    local.time().duration_since(Time::midnight()).as_micros() as i64
}

/// Adds an interval as PostgreSQL does: first its months and then its days by the calendar of `zone`, and then its
/// microseconds. `None` on overflow.
fn add(mut time: Timestamp, interval: Interval, zone: &TimeZone) -> Option<Timestamp> {
    if interval.months != 0 {
        let local = zone.to_datetime(time);
        let date = in_month(month_number(local.date()).checked_add(interval.months)?, local.day())?;
        time = instant(date.to_datetime(local.time()), zone)?;
    }
    if interval.days != 0 {
        let local = zone.to_datetime(time);
        time = instant(add_days(local.date(), interval.days.into())?.to_datetime(local.time()), zone)?;
    }
    time.checked_add(SignedDuration::from_micros(interval.microseconds)).ok()
}

/// The calendar difference from `start` to the later `end`, in months, days and time. A negative part borrows from the
/// next larger one.
fn age(end: DateTime, start: DateTime) -> Interval {
    let time = since_midnight(end) - since_midnight(start);
    let days = i32::from(end.day() - start.day()) - i32::from(time < 0);
    let months = month_number(end.date()) - month_number(start.date()) - i32::from(days < 0);
    Interval::new(months, if days < 0 { days + i32::from(start.days_in_month()) } else { days }, time.rem_euclid(DAY))
}

fn unknown_unit(name: &str) -> SqlError {
    SqlError::data(format!("the unit '{name:.40}' is not supported here: write one like year, month, day or hour"))
}

/// The length of the unit, such as `hour`, that the first argument names.
fn step(call: &Call<'_>) -> Result<Interval> {
    let (_, length) = unit(&call.text(0)).ok_or_else(|| unknown_unit(&call.text(0)))?;
    Ok(length)
}

/// Implements `date_trunc(unit, time)` in the time zone of the third argument. Weeks begin on Monday.
fn truncate(call: &Call<'_>) -> Result<Value> {
    let step = step(call)?;
    let time = call.time(1)?;
    let zone = call.zone(2)?;
    let local = zone.to_datetime(time);
    // The unit's length identifies it: shorter than a day, a day, a week, or a number of months.
    let date = match (step.months, step.days) {
        (0, 0) => {
            return text_result(
                time.checked_sub(SignedDuration::from_micros(since_midnight(local) % step.microseconds)).ok(),
            );
        }
        (0, 1) => Some(local.date()),
        (0, _) => add_days(local.date(), (-local.weekday().to_monday_zero_offset()).into()),
        (months, _) => in_month(month_number(local.date()) / months * months, 1),
    };
    text_result(date.and_then(|date| instant(date.to_datetime(Time::midnight()), &zone)))
}

/// The field that the first argument names, in lower case. A unit gets its usual name, such as `minute` for `mins`.
fn field(call: &Call<'_>) -> String {
    unit(&call.text(0)).map_or_else(|| call.text(0).to_ascii_lowercase(), |(name, _)| name.into())
}

/// Extracts a field such as `hour` from a time of day in microseconds. As in PostgreSQL, `second`, `millisecond` and
/// `microsecond` each count all the time since the last full minute.
fn clock_field(name: &str, microseconds: i64) -> Result<Value> {
    Ok(match name {
        "hour" => (microseconds / HOUR).into(),
        "minute" => (microseconds / MINUTE % 60).into(),
        "second" => ((microseconds % MINUTE) as f64 / 1e6).into(),
        "millisecond" => ((microseconds % MINUTE) as f64 / 1e3).into(),
        "microsecond" => (microseconds % MINUTE).into(),
        _ => return Err(unknown_unit(name)),
    })
}

/// Implements `extract(field from time)` in the time zone of the third argument.
fn extract(call: &Call<'_>) -> Result<Value> {
    let time = call.time(1)?;
    let zone = call.zone(2)?;
    let local = zone.to_datetime(time);
    Ok(match field(call).as_str() {
        "epoch" => (time.as_microsecond() as f64 / 1e6).into(),
        "decade" => (local.year() / 10).into(),
        "year" => local.year().into(),
        "isoyear" => local.iso_week_date().year().into(),
        "quarter" => ((local.month() + 2) / 3).into(),
        "month" => local.month().into(),
        "week" => local.iso_week_date().week().into(),
        "day" => local.day().into(),
        "doy" => local.day_of_year().into(),
        "dow" => local.weekday().to_sunday_zero_offset().into(),
        "isodow" => local.weekday().to_monday_one_offset().into(),
        "timezone" => zone.to_offset(time).seconds().into(),
        name => clock_field(name, since_midnight(local))?,
    })
}

/// Implements `extract(field from interval)`.
fn extract_from_interval(call: &Call<'_>) -> Result<Value> {
    let interval @ Interval { months, days, microseconds } = call.interval(1)?;
    Ok(match field(call).as_str() {
        // For `epoch`, a year has 365.25 days, which is 126 hours more than twelve months of 30 days.
        "epoch" => ((interval.length() + i128::from(months / 12) * i128::from(126 * HOUR)) as f64 / 1e6).into(),
        "year" => (months / 12).into(),
        "month" => (months % 12).into(),
        "day" => days.into(),
        name => clock_field(name, microseconds)?,
    })
}
