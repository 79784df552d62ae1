//! Converts between SQLite's values and PostgreSQL's text and binary formats.
//!
//! In SQLite a time is RFC 3339 text, a boolean is 0 or 1, and an array is JSON text.

use std::borrow::Cow;

use bytes::Buf as _;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use rusqlite::types::Value;
use serde_json::json;

use crate::types::{TYPES, Type, TypeInfo};

/// Binary times count from 2000-01-01. In microseconds since 1970.
const EPOCH: i64 = 946_684_800_000_000;
const MICROSECONDS_PER_DAY: i64 = 86_400_000_000;

/// Parses a time. One without an offset is in UTC, as in SQLite.
pub(crate) fn time(text: &str) -> Option<Timestamp> {
    text.parse().ok().or_else(|| TimeZone::UTC.to_timestamp(text.parse::<DateTime>().ok()?).ok())
}

/// The type of a result column: `expected` if all values fit it, else the narrowest that they do fit.
pub(crate) fn column_type<'a>(expected: Option<Type>, values: impl Iterator<Item = &'a Value> + Clone) -> Type {
    let own = |value: &Value| match value {
        Value::Null => None,
        Value::Integer(_) => Some(Type::Integer),
        Value::Real(_) => Some(Type::Real),
        Value::Text(_) => Some(Type::Text),
        Value::Blob(_) => Some(Type::Bytes),
    };
    let fits = |kind: Type, value: &Value| match (kind, value) {
        (Type::Real, Value::Integer(_)) | (Type::Boolean, Value::Integer(0 | 1)) => true,
        (Type::Time, Value::Text(text)) => time(text).is_some(),
        _ => own(value).is_none_or(|own| own == kind),
    };
    let expected = expected.filter(|kind| values.clone().all(|value| fits(*kind, value)));
    expected.or_else(|| values.filter_map(own).reduce(Type::widen)).unwrap_or(Type::Text)
}

/// Encodes a value other than NULL; `None` if it is not of the type.
pub(crate) fn encode<'a>(value: &'a Value, kind: Type, binary: bool, zone: &TimeZone) -> Option<Cow<'a, [u8]>> {
    let bytes = match (kind, value) {
        (Type::Text, Value::Text(text)) => return Some(text.as_bytes().into()),
        (Type::Bytes, Value::Blob(bytes)) if binary => return Some(bytes.into()),
        (Type::Bytes | Type::Text, Value::Blob(bytes)) => format!("\\x{}", hex::encode(bytes)).into(),
        (Type::Boolean, Value::Integer(number)) if binary => vec![u8::from(*number != 0)],
        (Type::Boolean, Value::Integer(number)) => vec![if *number == 0 { b'f' } else { b't' }],
        (Type::Integer, Value::Integer(number)) if binary => number.to_be_bytes().into(),
        (Type::Real, Value::Integer(number)) if binary => (*number as f64).to_be_bytes().into(),
        (Type::Real, Value::Real(number)) if binary => number.to_be_bytes().into(),
        (Type::Integer | Type::Real | Type::Text, Value::Integer(number)) => number.to_string().into(),
        (Type::Real | Type::Text, Value::Real(number)) => {
            format!("{number:?}").trim_end_matches(".0").replace("inf", "Infinity").into()
        }
        (Type::Time, Value::Text(text)) if binary => (time(text)?.as_microsecond() - EPOCH).to_be_bytes().into(),
        (Type::Time, Value::Text(text)) => {
            let time =
                ZonedDateTime::new(Timestamp::from_microsecond(time(text)?.as_microsecond()).ok()?, zone.clone());
            time.strftime("%Y-%m-%d %H:%M:%S%.f%:z").to_string().trim_end_matches(":00").into()
        }
        _ => return None,
    };
    Some(Cow::Owned(bytes))
}

/// Decodes a parameter of the type `oid`; `None` if the type is unknown or the value is not of it.
pub(crate) fn decode(bytes: &[u8], oid: u32, binary: bool) -> Option<Value> {
    let info = TYPES.iter().find(|info| info.oid == oid || info.array_oid == oid)?;
    match (info.oid == oid, binary) {
        (true, true) => from_binary(bytes, info),
        (true, false) => from_text(str::from_utf8(bytes).ok()?, info.kind),
        (false, true) => binary_array(bytes, info).map(Value::Text),
        (false, false) => text_array(str::from_utf8(bytes).ok()?, info.kind).map(Value::Text),
    }
}

pub(crate) fn from_text(text: &str, kind: Type) -> Option<Value> {
    let number = text.trim();
    match kind {
        Type::Text => Some(text.to_owned().into()),
        Type::Integer => number.parse().map(Value::Integer).or_else(|_| number.parse().map(Value::Real)).ok(),
        Type::Real => number.parse().ok().map(Value::Real),
        Type::Time => Some(time(text)?.to_string().into()),
        Type::Bytes => hex::decode(text.strip_prefix("\\x")?).ok().map(Value::Blob),
        Type::Boolean => match text.to_ascii_lowercase().as_str() {
            "t" | "true" | "1" | "on" | "yes" => Some(true.into()),
            "f" | "false" | "0" | "off" | "no" => Some(false.into()),
            _ => None,
        },
    }
}

fn from_binary(mut bytes: &[u8], info: &TypeInfo) -> Option<Value> {
    let since_epoch = |microseconds: i64| Timestamp::from_microsecond(microseconds.checked_add(EPOCH)?).ok();
    Some(match (info.kind, bytes.len()) {
        _ if info.name == "numeric" => numeric(bytes)?.into(),
        _ if info.name == "date" => {
            let days = i64::from(bytes.try_get_i32().ok()?);
            since_epoch(days.checked_mul(MICROSECONDS_PER_DAY)?)?.strftime("%F").to_string().into()
        }
        (Type::Text, _) => str::from_utf8(bytes).ok()?.to_owned().into(),
        (Type::Bytes, _) => bytes.to_vec().into(),
        (Type::Boolean, 1) => (bytes != [0]).into(),
        (Type::Integer, length @ (2 | 4 | 8)) => bytes.get_int(length).into(),
        (Type::Real, 4) => bytes.get_f32().into(),
        (Type::Real, 8) => bytes.get_f64().into(),
        (Type::Time, 8) => since_epoch(bytes.get_i64())?.to_string().into(),
        _ => return None,
    })
}

/// A binary `numeric`: the number of digits, the weight of the first, sign and scale, then the digits in base 10,000.
fn numeric(mut bytes: &[u8]) -> Option<f64> {
    let mut next = || bytes.try_get_i16().ok().map(i32::from);
    let (count, weight, sign, _scale) = (next()?, next()?, next()?, next()?);
    let sign = match sign {
        0 => "",
        0x4000 => "-",
        _ => return None,
    };
    let digits: String = (0..count).map(|_| Some(format!("{:04}", next()?))).collect::<Option<_>>()?;
    format!("{sign}0{digits}e{}", 4 * (weight + 1 - count)).parse().ok()
}

fn json_array(items: Vec<Value>) -> Option<String> {
    let item = |value| match value {
        Value::Null => Some(json!(null)),
        Value::Integer(number) => Some(json!(number)),
        Value::Real(number) => Some(json!(number)),
        Value::Text(text) => Some(json!(text)),
        Value::Blob(_) => None,
    };
    Some(items.into_iter().map(item).collect::<Option<serde_json::Value>>()?.to_string())
}

/// Converts an array of one dimension, such as `{a,"b c",NULL}`, to JSON.
pub(crate) fn text_array(text: &str, kind: Type) -> Option<String> {
    let mut rest = text.trim().strip_prefix('{')?.strip_suffix('}')?.trim();
    let mut items = Vec::new();
    while !rest.is_empty() {
        if let Some(quoted) = rest.strip_prefix('"') {
            let (mut item, mut characters) = (String::new(), quoted.chars());
            loop {
                match characters.next()? {
                    '"' => break,
                    '\\' => item.push(characters.next()?),
                    other => item.push(other),
                }
            }
            items.push(from_text(&item, kind)?);
            rest = characters.as_str().trim_start();
        } else {
            let (item, after) = rest.split_at(rest.find([',', '{']).unwrap_or(rest.len()));
            let item = item.trim_end();
            items.push(if item.eq_ignore_ascii_case("null") { Value::Null } else { from_text(item, kind)? });
            rest = after;
        }
        if !rest.is_empty() {
            rest = rest.strip_prefix(',')?.trim_start();
        }
    }
    json_array(items)
}

fn binary_array(mut bytes: &[u8], info: &TypeInfo) -> Option<String> {
    // After the number of dimensions come flags, the element type, and each dimension's length and lower bound.
    let mut bytes = match bytes.try_get_i32().ok()? {
        0 => bytes.get(8..)?,
        1 => bytes.get(16..)?,
        _ => return None,
    };
    let mut items = Vec::new();
    while !bytes.is_empty() {
        items.push(match usize::try_from(bytes.try_get_i32().ok()?) {
            Ok(length) => from_binary(bytes.split_off(..length)?, info)?,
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
        ] {
            for binary in [false, true] {
                let bytes = encode(&value, kind, binary, &zone).unwrap();
                assert_eq!(decode(&bytes, kind.info().oid, binary).as_ref(), Some(&value));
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
        assert_eq!(text_array(r#"{a, "b,\"",NULL,"NULL"}"#, Type::Text).unwrap(), r#"["a","b,\"",null,"NULL"]"#);
        assert_eq!(text_array("{{1},{2}}", Type::Text), None);
    }

    proptest! {
        #[test]
        fn malformed_parameters_do_not_panic(bytes in prop::collection::vec(prop_oneof![0..2u8, any::<u8>()], 0..32)) {
            for oid in TYPES.iter().flat_map(|info| [info.oid, info.array_oid]) {
                decode(&bytes, oid, true);
                decode(&bytes, oid, false);
            }
        }
    }
}
