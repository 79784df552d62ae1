//! Infers the types of columns from values that are written as text.

use jiff::civil::{Date, DateTime, Time};

/// The type of a column in which no value was seen.
pub(crate) const NULL: &str = "null";
pub(crate) const STRING: &str = "string";

/// The type that users see. In a delimited file (CSV or TSV), a column without values is one of text.
pub(crate) fn shown_type(data_type: &str, is_delimited: bool) -> &str {
    if is_delimited && data_type == NULL { STRING } else { data_type }
}

/// Infers the narrowest column type for a value that is written as text, such as `int64` for `42`.
pub(crate) fn text_type(value: &str) -> &'static str {
    let value = value.trim();
    // These are pandas' usual marks of a missing value.
    if matches!(value, "" | "NA" | "N/A" | "n/a" | "#N/A" | "NaN" | "nan" | "null" | "NULL" | "None") {
        return NULL;
    }
    let unsigned_bytes = value.strip_prefix(['-', '+']).unwrap_or(value).as_bytes();
    match unsigned_bytes {
        [_, _, _, _, b'-', _, _, b'-', _, _] if value.parse::<Date>().is_ok() => "date",
        [_, _, _, _, b'-', _, _, b'-', _, _, b' ' | b'T', ..] if is_timestamp(value) => "timestamp",
        [_, _, b':', _, _, b':', ..] if value.parse::<Time>().is_ok() => "time",
        // A leading zero marks a code, such as a postal code, which must stay a string.
        [b'0', b'0'..=b'9', ..] => STRING,
        [b'0'..=b'9', ..] if value.parse::<i64>().is_ok() => "int64",
        [b'0'..=b'9' | b'.', ..] if value.parse::<f64>().is_ok() => "double",
        _ if value.eq_ignore_ascii_case("true") || value.eq_ignore_ascii_case("false") => "bool",
        _ => STRING,
    }
}

fn is_timestamp(value: &str) -> bool {
    value.trim_end_matches('Z').parse::<DateTime>().is_ok()
}

/// The narrowest type that holds the values of two inferred types.
pub(crate) fn wider<'a>(one: &'a str, other: &'a str) -> &'a str {
    match (one, other) {
        _ if one == other => one,
        (NULL, only) | (only, NULL) => only,
        ("int64", "double") | ("double", "int64") => "double",
        ("date", "timestamp") | ("timestamp", "date") => "timestamp",
        ("json", _) | (_, "json") => "json",
        _ => STRING,
    }
}

/// Whether a text is more likely a value than a column's name: an email address, a URL, or something very long.
pub(super) fn is_unlikely_name(text: &str) -> bool {
    let is_address = text.split_once('@').is_some_and(|(user, host)| !user.is_empty() && host.contains('.'));
    is_address || text.contains("://") || text.len() > 200
}

/// Whether a text is written as programs name things, such as `city`, `first_name` or `userId`.
pub(super) fn is_identifier(text: &str) -> bool {
    let text = text.trim();
    text.trim_start_matches('_').starts_with(char::is_lowercase)
        && text.chars().all(|c| c.is_alphanumeric() || c == '_')
}

/// Whether a text is a name that is common in headers and rare in data, such as `City` or `Job Title`.
pub(super) fn is_usual_name(text: &str) -> bool {
    let text = text.trim().to_lowercase();
    match text.split([' ', '_']).collect::<Vec<_>>()[..] {
        // After another word, these are often values, as in `Kansas City` or `no email`.
        ["city" | "country" | "email" | "label" | "text" | "category"] => true,
        [last] | [_, last] => matches!(last, "name" | "title" | "id" | "description"),
        _ => false,
    }
}

/// Whether a text is what people write in place of a number or a date that they do not have.
pub(super) fn is_placeholder(text: &str) -> bool {
    const WORDS: &str = "unknown unk pending missing none null nil na n/a n.a. nan nat nd n.d. tbd tba tbc never \
        undefined unspecified unavailable undisclosed withheld redacted refused declined ongoing invalid";
    let text = text.trim().trim_matches(['(', ')', '<', '>', '[', ']']).to_lowercase();
    text.starts_with("not ") || WORDS.split(' ').any(|word| word == text)
}

/// What a field looks like. This is coarser than its type, and tells values from names also where both are strings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A blank, `NA`, or a mere sign such as `-`.
    Missing,
    /// Text that could be a name.
    Word,
    /// A number in any notation, such as `007` or `1.234,50 €`.
    Number,
    /// A date, a time, a truth value, or digits in groups such as `12/03`.
    Figure,
    /// Text that [`is_unlikely_name`].
    Address,
}

impl Kind {
    pub fn of(field: &str) -> Self {
        match text_type(field) {
            NULL => Self::Missing,
            "int64" | "double" => Self::Number,
            STRING if is_unlikely_name(field) => Self::Address,
            STRING if field.contains(char::is_alphabetic) => Self::Word,
            STRING if !field.contains(char::is_numeric) => Self::Missing,
            STRING if !field.trim().trim_start_matches('-').contains(['-', '/', ':', ';', '|', '\t']) => Self::Number,
            _ => Self::Figure,
        }
    }
}
