//! Converts between SQLite's values and PostgreSQL's text and binary formats.
//!
//! In SQLite a time is RFC 3339 text, a boolean is 0 or 1, and an array is JSON text. Dates, timestamps without a zone
//! and intervals are text as PostgreSQL prints them.

use std::borrow::Cow;

use bytes::{Buf as _, BufMut as _};
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use rusqlite::types::Value;
use serde_json::{Value as Json, json};

use crate::interval::{DAY, Interval, whole};
use crate::types::{TYPES, Type, TypeInfo};

/// PostgreSQL's binary times count from 2000-01-01. This is that date in microseconds since 1970.
const EPOCH: i64 = 946_684_800_000_000;

/// Parses a time. One without an offset is in UTC, as in SQLite.
pub(crate) fn time(text: &str) -> Option<Timestamp> {
    text.parse().ok().or_else(|| TimeZone::UTC.to_timestamp(text.parse::<DateTime>().ok()?).ok())
}

/// Converts a local time in `zone` to an instant. If a clock change makes it ambiguous, the later instant is used, as
/// in PostgreSQL.
pub(crate) fn instant(local: DateTime, zone: &TimeZone) -> Option<Timestamp> {
    zone.to_ambiguous_timestamp(local).later().ok()
}

/// Converts a local time in `zone` to a value of the type `kind`: a date, or a timestamp with or without a zone.
pub(crate) fn of_local(local: DateTime, kind: Type, zone: &TimeZone) -> Option<Value> {
    Some(Value::Text(match kind {
        Type::Date => local.date().to_string(),
        Type::Timestamp => local.strftime("%F %T%.f").to_string(),
        _ => instant(local, zone)?.to_string(),
    }))
}

/// Parses a date or time as clients write it, into a value of the type `kind`. A time without an offset is local to
/// `zone`.
fn written_time(text: &str, kind: Type, zone: &TimeZone) -> Option<Value> {
    // Normalise the offset: `UTC` and `Z` become `+00`, and no space precedes it.
    let mut text = text.replace(" UTC", "Z").replace('Z', "+00").replace(" +", "+").replace(" -", "-");
    // JDBC appends an offset directly to a date (10 bytes), which does not parse, so insert the time of midnight.
    if matches!(text.as_bytes().get(10), Some(b'+' | b'-')) {
        text.insert_str(10, " 00:00");
    }
    match text.parse::<Timestamp>() {
        Ok(time) if kind == Type::Time => Some(time.to_string().into()),
        _ => of_local(text.parse().ok()?, kind, zone),
    }
}

/// Chooses the type of a result column: `expected` if all its values fit that type, and otherwise the narrowest type
/// that they all fit. A column of NULLs with no expected type is text.
pub(crate) fn column_type<'a>(expected: Option<Type>, values: impl Iterator<Item = &'a Value> + Clone) -> Type {
    // The type that matches how SQLite stores a value. NULL has none, and fits every type.
    let natural_type = |value: &Value| match value {
        Value::Null => None,
        Value::Integer(_) => Some(Type::Integer),
        Value::Real(_) => Some(Type::Real),
        Value::Text(_) => Some(Type::Text),
        Value::Blob(_) => Some(Type::Bytes),
    };
    let fits = |kind: Type, value: &Value| match (kind.sent(), value) {
        (Type::Real, Value::Integer(_)) | (Type::Boolean, Value::Integer(0 | 1)) => true,
        (Type::Integer, Value::Real(number)) => kind == Type::Numeric(Some(0)) && whole(*number).is_some(),
        (Type::Interval | Type::Json | Type::Array(_), Value::Text(_)) => true,
        (kind, Value::Text(text)) if kind.is_time() => time(text).is_some(),
        (kind, _) => natural_type(value).is_none_or(|actual| actual == kind),
    };
    let expected = expected.filter(|kind| values.clone().all(|value| fits(*kind, value)));
    expected.or_else(|| values.filter_map(natural_type).reduce(Type::widen)).unwrap_or(Type::Text)
}

/// Formats a value of the type `kind` as PostgreSQL prints it. Returns `None` for NULL, and for a value that is not
/// valid for that type.
pub(crate) fn to_text(value: &Value, kind: Type, zone: &TimeZone) -> Option<String> {
    let parse_to_microseconds = |text| Timestamp::from_microsecond(time(text)?.as_microsecond()).ok();
    Some(match (kind, value) {
        (_, Value::Null) => return None,
        (Type::Boolean, Value::Integer(number)) => if *number == 0 { "f" } else { "t" }.into(),
        (Type::Numeric(Some(places @ 1..)), Value::Integer(number)) => {
            format!("{number}.{}", "0".repeat(places.into()))
        }
        (_, Value::Integer(number)) => number.to_string(),
        (_, Value::Real(number)) if number.is_infinite() => number.to_string().replace("inf", "Infinity"),
        (Type::Numeric(Some(places)), Value::Real(number)) => fixed_point(*number, places.into()),
        // Adding zero turns a negative zero into a positive one.
        (Type::Numeric(None), Value::Real(number)) => (number + 0.0).to_string(),
        // A float outside this range is printed with an exponent, such as `1e+20`.
        (_, Value::Real(number)) if *number == 0.0 || (1e-4..1e15).contains(&number.abs()) => number.to_string(),
        (_, Value::Real(number)) => {
            let text = format!("{number:e}");
            let (digits, exponent) = text.split_once('e')?;
            format!("{digits}e{:+03}", exponent.parse::<i32>().ok()?)
        }
        (_, Value::Blob(bytes)) => format!("\\x{}", hex::encode(bytes)),
        (Type::Time, Value::Text(text)) => {
            let time = ZonedDateTime::new(parse_to_microseconds(text)?, zone.clone());
            time.strftime("%F %T%.f%:z").to_string().trim_end_matches(":00").into()
        }
        (Type::Timestamp, Value::Text(text)) => parse_to_microseconds(text)?.strftime("%F %T%.f").to_string(),
        (Type::Array(element), Value::Text(text)) => {
            // An array is printed as `{a,b}`. An item is quoted if it could otherwise be misread.
            let is_special = |c: char| c.is_ascii_whitespace() || "{},\"\\".contains(c);
            let item_text = |value: &Value| match to_text(value, *element, zone) {
                Some(text) if text.is_empty() || text.eq_ignore_ascii_case("null") || text.contains(is_special) => {
                    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
                }
                text => text.unwrap_or_else(|| "NULL".into()),
            };
            format!("{{{}}}", elements(text)?.iter().map(item_text).collect::<Vec<_>>().join(","))
        }
        (_, Value::Text(text)) => text.clone(),
    })
}

/// Formats a number with a fixed number of decimal places. It pads with zeros, where ordinary formatting would expose
/// the digits of the binary approximation.
pub(crate) fn fixed_point(number: f64, places: usize) -> String {
    // Adding zero turns a negative zero into a positive one.
    let shortest = (number + 0.0).to_string();
    match shortest.split_once('.') {
        Some((integer, fraction)) if fraction.len() <= places => format!("{integer}.{fraction:0<places$}"),
        _ => format!("{:.places$}", number + 0.0),
    }
}

/// Encodes a non-NULL value in PostgreSQL's text or binary format. Returns `None` if the value does not fit the type
/// `kind`.
pub(crate) fn encode<'a>(value: &'a Value, kind: Type, is_binary: bool, zone: &TimeZone) -> Option<Cow<'a, [u8]>> {
    let microseconds_since_epoch = |text| Some(time(text)?.as_microsecond() - EPOCH);
    let bytes = match (kind.sent(), value) {
        (Type::Text | Type::Json, Value::Text(text)) => return Some(text.as_bytes().into()),
        (Type::Integer, Value::Real(number)) if number.fract() != 0.0 => return None,
        (wire_type, Value::Text(_) | Value::Blob(_)) if wire_type.is_number() => return None,
        (wire_type, _) if !is_binary || matches!(wire_type, Type::Text | Type::Unknown) => {
            to_text(value, kind, zone)?.into()
        }
        (Type::Bytes, Value::Blob(bytes)) => return Some(bytes.into()),
        (Type::Boolean, Value::Integer(number)) => vec![u8::from(*number != 0)],
        (Type::Integer, Value::Integer(number)) => number.to_be_bytes().into(),
        (Type::Integer, Value::Real(number)) => whole(*number)?.to_be_bytes().into(),
        (Type::Real, Value::Integer(number)) => (*number as f64).to_be_bytes().into(),
        (Type::Real, Value::Real(number)) => number.to_be_bytes().into(),
        (Type::Time | Type::Timestamp, Value::Text(text)) => microseconds_since_epoch(text)?.to_be_bytes().into(),
        (Type::Date, Value::Text(text)) => {
            (microseconds_since_epoch(text)?.div_euclid(DAY) as i32).to_be_bytes().into()
        }
        (Type::Interval, Value::Text(text)) => {
            let Interval { months, days, microseconds } = Interval::parse(text)?;
            [&microseconds.to_be_bytes()[..], &days.to_be_bytes(), &months.to_be_bytes()].concat()
        }
        (Type::Array(element), Value::Text(text)) => {
            let items = elements(text)?;
            // The header has the number of dimensions, a flag for NULLs, the element type, the length and the lower
            // bound.
            let header = [1, items.contains(&Value::Null).into(), element.oid(), items.len() as u32, 1];
            let mut bytes = header.map(u32::to_be_bytes).concat();
            for item in &items {
                put(&mut bytes, item, *element, true, zone)?;
            }
            bytes
        }
        _ => return None,
    };
    Some(Cow::Owned(bytes))
}

/// Appends a value to `out` as the protocol frames it: its length (-1 for NULL), then its encoded bytes. Returns `None`
/// if the value does not fit the type `kind`.
pub(crate) fn put(out: &mut Vec<u8>, value: &Value, kind: Type, binary: bool, zone: &TimeZone) -> Option<()> {
    if *value == Value::Null {
        out.put_i32(-1);
    } else {
        let bytes = encode(value, kind, binary, zone)?;
        out.put_u32(bytes.len() as u32);
        out.put_slice(&bytes);
    }
    Some(())
}

/// Decodes a parameter of the type `oid` from PostgreSQL's text or binary format. Returns `None` if the type is unknown
/// or the bytes are not valid for it.
pub(crate) fn decode(bytes: &[u8], oid: u32, binary: bool, zone: &TimeZone) -> Option<Value> {
    let info = TYPES.iter().find(|info| info.oid == oid || info.array_oid == oid)?;
    let is_scalar = info.oid == oid;
    match (is_scalar, binary) {
        (true, true) => from_binary(bytes, info),
        (false, true) => binary_array(bytes, info).map(Value::Text),
        (_, false) => from_text(str::from_utf8(bytes).ok()?, Type::of_oid(oid)?, zone),
    }
}

/// Parses a value of the type `kind` from PostgreSQL's text format; `None` if the text is not valid for it.
pub(crate) fn from_text(text: &str, kind: Type, zone: &TimeZone) -> Option<Value> {
    let trimmed = text.trim();
    let real = || trimmed.parse().ok().filter(|number: &f64| !number.is_nan()).map(Value::Real);
    match kind {
        Type::Text | Type::Unknown => Some(text.to_owned().into()),
        Type::Small | Type::Integer | Type::Numeric(_) => trimmed.parse().map(Value::Integer).ok().or_else(real),
        Type::Real => real(),
        Type::Time | Type::Timestamp | Type::Date => written_time(trimmed, kind, zone),
        Type::Interval => Some(Interval::parse(text)?.to_string().into()),
        Type::Json => text.parse::<Json>().ok().map(|json| json_text(&json).into()),
        Type::Array(element) => text_array(text, *element, zone).map(Value::Text),
        Type::Bytes => hex::decode(text.strip_prefix("\\x")?).ok().map(Value::Blob),
        Type::Boolean => match text.to_ascii_lowercase().as_str() {
            "t" | "true" | "1" | "on" | "yes" => Some(true.into()),
            "f" | "false" | "0" | "off" | "no" => Some(false.into()),
            _ => None,
        },
    }
}

/// Decodes a value of the type `info` from PostgreSQL's binary format; `None` if the bytes are not valid for it.
fn from_binary(mut bytes: &[u8], info: &TypeInfo) -> Option<Value> {
    let to_timestamp = |microseconds: i64| Timestamp::from_microsecond(microseconds.checked_add(EPOCH)?).ok();
    Some(match (info.kind, bytes.len()) {
        _ if info.name == "numeric" => numeric(bytes)?.into(),
        // Binary `jsonb` is a version byte, followed by the text.
        _ if info.name == "jsonb" => from_text(str::from_utf8(bytes.get(1..)?).ok()?, Type::Json, &TimeZone::UTC)?,
        (Type::Date, 4) => {
            to_timestamp(i64::from(bytes.get_i32()).checked_mul(DAY)?)?.strftime("%F").to_string().into()
        }
        (Type::Timestamp, 8) => to_timestamp(bytes.get_i64())?.strftime("%F %T%.f").to_string().into(),
        (Type::Interval, 16) => {
            Interval { microseconds: bytes.get_i64(), days: bytes.get_i32(), months: bytes.get_i32() }
                .to_string()
                .into()
        }
        (Type::Text | Type::Json, _) => str::from_utf8(bytes).ok()?.to_owned().into(),
        (Type::Bytes, _) => bytes.to_vec().into(),
        (Type::Boolean, 1) => (bytes != [0]).into(),
        (Type::Small | Type::Integer, length @ (2 | 4 | 8)) => bytes.get_int(length).into(),
        (Type::Real, 4) => bytes.get_f32().into(),
        (Type::Real, 8) => bytes.get_f64().into(),
        (Type::Time, 8) => to_timestamp(bytes.get_i64())?.to_string().into(),
        _ => return None,
    })
}

/// Decodes PostgreSQL's binary `numeric` as a float. Returns `None` if it is truncated, NaN or infinite.
///
/// The format has four 16-bit fields (digit count, weight, sign and scale), followed by the digits in base 10,000. The
/// weight is the power of 10,000 of the first digit.
fn numeric(mut bytes: &[u8]) -> Option<f64> {
    let mut next_field = || bytes.try_get_i16().ok().map(i32::from);
    let digit_count = next_field()?;
    let weight = next_field()?;
    let sign_code = next_field()?;
    let _scale = next_field()?;
    let sign = match sign_code {
        0 => "",
        0x4000 => "-",
        _ => return None,
    };
    // Write the number in decimal with an exponent, and parse that. Each base-10,000 digit takes four decimal digits.
    let digits: String = (0..digit_count).map(|_| Some(format!("{:04}", next_field()?))).collect::<Option<_>>()?;
    format!("{sign}0{digits}e{}", 4 * (weight + 1 - digit_count)).parse().ok()
}

/// Formats JSON as PostgreSQL prints `jsonb`, with an object's keys sorted by length and then bytewise. Equal values
/// therefore get equal texts.
pub(crate) fn json_text(json: &Json) -> String {
    match json {
        Json::Array(items) => format!("[{}]", items.iter().map(json_text).collect::<Vec<_>>().join(", ")),
        Json::Object(members) => {
            let mut members: Vec<_> = members.iter().collect();
            members.sort_by_key(|(key, _)| (key.len(), *key));
            let members = members.into_iter().map(|(key, value)| format!("{}: {}", json!(key), json_text(value)));
            format!("{{{}}}", members.collect::<Vec<_>>().join(", "))
        }
        _ => json.to_string(),
    }
}

/// The elements of an array, which is JSON text. Nested values and booleans become JSON text. `None` if it is not an
/// array.
pub(crate) fn elements(array: &str) -> Option<Vec<Value>> {
    let Json::Array(items) = array.parse().ok()? else { return None };
    let value = |item| match item {
        Json::Null => Value::Null,
        Json::Number(number) => number.as_i64().map_or_else(|| number.as_f64().into(), Value::Integer),
        Json::String(text) => text.into(),
        other => json_text(&other).into(),
    };
    Some(items.into_iter().map(value).collect())
}

/// Encodes values as an array, which is JSON text. `None` if one of them is a blob.
pub(crate) fn json_array(items: Vec<Value>) -> Option<String> {
    let item = |value| match value {
        Value::Null => Some(json!(null)),
        Value::Integer(number) => Some(json!(number)),
        Value::Real(number) => Some(json!(number)),
        Value::Text(text) => Some(json!(text)),
        Value::Blob(_) => None,
    };
    Some(items.into_iter().map(item).collect::<Option<Json>>()?.to_string())
}

/// Converts a one-dimensional array in PostgreSQL's text format, such as `{a,"b c",NULL}`, to JSON. Returns `None` if
/// it is malformed or nested, or an item is not of the type `kind`.
fn text_array(text: &str, kind: Type, zone: &TimeZone) -> Option<String> {
    let mut rest = text.trim().strip_prefix('{')?.strip_suffix('}')?.trim();
    let mut items = Vec::new();
    while !rest.is_empty() {
        if let Some(quoted) = rest.strip_prefix('"') {
            let mut item = String::new();
            let mut characters = quoted.chars();
            loop {
                match characters.next()? {
                    '"' => break,
                    '\\' => item.push(characters.next()?),
                    other => item.push(other),
                }
            }
            items.push(from_text(&item, kind, zone)?);
            rest = characters.as_str().trim_start();
        } else {
            let (item, after) = rest.split_at(rest.find([',', '{']).unwrap_or(rest.len()));
            let item = item.trim_end();
            items.push(if item.eq_ignore_ascii_case("null") { Value::Null } else { from_text(item, kind, zone)? });
            rest = after;
        }
        if !rest.is_empty() {
            rest = rest.strip_prefix(',')?.trim_start();
        }
    }
    json_array(items)
}

/// Converts an array of at most one dimension from PostgreSQL's binary format to JSON.
fn binary_array(mut bytes: &[u8], info: &TypeInfo) -> Option<String> {
    // Read the number of dimensions, and skip the rest of the header: the flags, the element type, and each dimension's
    // length and lower bound, of 4 bytes each.
    let mut bytes = match bytes.try_get_i32().ok()? {
        0 => bytes.get(8..)?,
        1 => bytes.get(16..)?,
        _ => return None,
    };
    let mut items = Vec::new();
    while !bytes.is_empty() {
        items.push(match usize::try_from(bytes.try_get_i32().ok()?) {
            Ok(length) => from_binary(bytes.split_off(..length)?, info)?,
            // A negative length means NULL.
            Err(_) => Value::Null,
        });
    }
    json_array(items)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn values_survive_both_formats() {
        let zone = TimeZone::get("Asia/Kolkata").unwrap();
        for (kind, value) in [
            (Type::Boolean, Value::Integer(1)),
            (Type::Integer, Value::Integer(i64::MIN)),
            (Type::Real, Value::Real(1e300)),
            (Type::Real, Value::Real(100.0)),
            (Type::Real, Value::Real(f64::NEG_INFINITY)),
            (Type::Text, Value::Text("ü'".into())),
            (Type::Bytes, Value::Blob(vec![0, 255])),
            (Type::Time, Value::Text("1999-12-31T23:59:00.00025Z".into())),
            (Type::Timestamp, Value::Text("1999-12-31 23:59:00.5".into())),
            (Type::Date, Value::Text("1999-12-31".into())),
            (Type::Interval, Value::Text("1 year -3 days +04:05:06.5".into())),
            (Type::Text.array(), Value::Text(r#"["a b",null,""]"#.into())),
        ] {
            for binary in [false, true] {
                let bytes = encode(&value, kind, binary, &zone).unwrap();
                assert_eq!(decode(&bytes, kind.oid(), binary, &zone).as_ref(), Some(&value));
            }
        }
    }

    #[test]
    fn a_fraction_is_never_sent_as_an_integer() {
        let values = [Value::Integer(1), Value::Null, Value::Real(0.5)];
        assert_eq!(column_type(Some(Type::Integer), values.iter()), Type::Real);
        assert_eq!(encode(&values[2], Type::Integer, true, &TimeZone::UTC), None);
    }

    #[test]
    fn arrays_become_json() {
        assert_eq!(
            text_array(r#"{a, "b,\"",NULL,"NULL"}"#, Type::Text, &TimeZone::UTC).unwrap(),
            r#"["a","b,\"",null,"NULL"]"#
        );
        assert_eq!(text_array("{{1},{2}}", Type::Text, &TimeZone::UTC), None);
    }

    proptest! {
        #[test]
        fn malformed_parameters_do_not_panic(bytes in prop::collection::vec(prop_oneof![0..2u8, any::<u8>()], 0..32)) {
            for oid in TYPES.iter().flat_map(|info| [info.oid, info.array_oid]) {
                decode(&bytes, oid, true, &TimeZone::UTC);
                decode(&bytes, oid, false, &TimeZone::UTC);
            }
        }
    }
}
