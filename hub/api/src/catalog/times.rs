//! ② Makes `created_at > datetime('now', '-1 hour')` compare times.
//!
//! Time columns hold RFC 3339 text, whose `T` sorts after the space in SQLite's own format. A time column that is
//! compared directly with a value in that format is therefore converted to it. The authorizer checks the rewritten
//! statement like any other.

use std::borrow::Cow;

use fluvial_api::catalog::TABLES;

/// A word, a quoted text or a symbol, with its offset.
type Token<'a> = (usize, &'a str);

/// Splits a statement, leaving out spaces and comments. A qualified name is one token.
fn tokens(sql: &str) -> Vec<Token<'_>> {
    let is_word = |c: char| c.is_alphanumeric() || c == '_' || c == '.';
    let is_operator = |c: char| "<>=!".contains(c);
    let (mut tokens, mut at) = (Vec::new(), 0);
    while let Some(first) = sql[at..].chars().next() {
        let rest = &sql[at..];
        let pairs = [("'", "'"), ("\"", "\""), ("`", "`"), ("[", "]"), ("--", "\n"), ("/*", "*/")];
        let length = match pairs.iter().find(|(open, _)| rest.starts_with(open)) {
            Some((open, close)) => rest[open.len()..].find(close).map(|inner| open.len() + inner + close.len()),
            None if is_word(first) => rest.find(|c| !is_word(c)),
            None if is_operator(first) => rest.find(|c| !is_operator(c)),
            None => Some(first.len_utf8()),
        };
        let text = &rest[..length.unwrap_or(rest.len())];
        if !first.is_whitespace() && !text.starts_with("--") && !text.starts_with("/*") {
            tokens.push((at, text));
        }
        at += text.len();
    }
    tokens
}

fn is_time_column(word: &str) -> bool {
    let name = word.rsplit('.').next().unwrap_or(word);
    let is_time = name.ends_with("_at") || name == "last_seen" || name == "time";
    is_time && !word.starts_with('.') && TABLES.iter().flat_map(|table| table.columns).any(|column| column.name == name)
}

/// The statement, with `datetime()` around each time column that is compared with `datetime(…)` or `current_timestamp`.
pub(super) fn comparable(sql: &str) -> Cow<'_, str> {
    let lower = sql.to_ascii_lowercase();
    if !lower.contains("datetime") && !lower.contains("current_timestamp") {
        return sql.into();
    }
    let tokens = tokens(&lower);
    let text = |index: usize| tokens.get(index).map_or("", |(_, text)| *text);
    let compares = |index| matches!(text(index), "<" | "<=" | ">" | ">=" | "=" | "==" | "!=" | "<>" | "between");
    let is_sqlite_time =
        |index| text(index) == "current_timestamp" || (text(index), text(index + 1)) == ("datetime", "(");
    // For each open parenthesis, whether it belongs to `datetime`; and where the latest value in SQLite's format ended.
    let (mut open, mut value_end) = (Vec::new(), None);
    let (mut rewritten, mut copied) = (String::new(), 0);
    for (index, &(at, word)) in tokens.iter().enumerate() {
        if word == "(" {
            open.push(index > 0 && text(index - 1) == "datetime");
        } else if word == "current_timestamp" || (word == ")" && open.pop() == Some(true)) {
            value_end = Some(index);
        } else if is_time_column(word) && text(index + 1) != "(" {
            let operator = index + 1 + usize::from(text(index + 1) == "not");
            let follows_value = value_end.is_some_and(|end| {
                compares(end + 1) && (index == end + 2 || (index == end + 4 && text(end + 1) == "between"))
            });
            if follows_value || (compares(operator) && is_sqlite_time(operator + 1)) {
                rewritten.extend([&sql[copied..at], " datetime(", word, ")"]);
                copied = at + word.len();
            }
        }
    }
    (rewritten + &sql[copied..]).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_columns_compare_as_times_with_sqlite_values() {
        let database = rusqlite::Connection::open_in_memory().unwrap();
        for condition in [
            "created_at < datetime('2020-01-01 13:00')",
            "D.CREATED_AT /* ü */ <= DateTime ('2020-01-01 11:00', '+1 hour')",
            "datetime(trim('2020-01-01 13:00')) > created_at",
            "created_at BETWEEN datetime('2020-01-01 11:00') AND datetime('2020-01-01 13:00')",
            "datetime('2020-01-01 12:00') BETWEEN created_at AND d.created_at",
            "created_at < current_timestamp AND created_at > '2020-01-01T11:00:00Z'",
            "length('it''s created_at < datetime(') = 27",
        ] {
            let sql = format!("SELECT {condition} FROM (SELECT '2020-01-01T12:00:00Z' AS created_at) d");
            assert_eq!(database.query_row(&comparable(&sql), [], |row| row.get(0)).ok(), Some(true), "{condition}");
        }
    }
}
