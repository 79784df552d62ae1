//! ② Makes times compare as times, however they are written.
//!
//! SQLite has no type for times. Columns hold RFC 3339 text, whose `T` sorts after the space that `datetime()` and
//! people write. A collation orders all such texts by their instant, and other texts as usual. It is attached to the
//! comparisons, because a column's collation is lost in `max()`, `coalesce()` and subqueries. Comparisons that cannot be
//! of two times are left alone, so that they still use indexes. The authorizer checks the rewritten statement like any
//! other.

use std::borrow::Cow;
use std::cmp::Ordering;

use fluvial_kinds::catalog::{ColumnType, TABLES};
use jiff::Timestamp;
use jiff::civil::{DateTime, Time};
use jiff::tz::Offset;
use rusqlite::Connection;

use super::tokens::{Token, bare_name, tokens};

pub(super) const COLLATION: &str = "fv_time";
/// After any part of an operand, this applies to the whole comparison.
const COLLATE: &str = " COLLATE fv_time";
const COMPARISONS: &[&str] = &["<", "<=", ">", ">=", "=", "==", "!=", "<>", "between", "in", "is"];
/// The functions that compare their arguments.
const COMPARING_FUNCTIONS: &[&str] = &["max", "min", "nullif"];
const TIME_FUNCTIONS: &[&str] = &["date", "datetime", "strftime", "current_date", "current_timestamp"];
/// The keywords that an expression can follow. A parenthesis after any other word begins a function's arguments.
const BEFORE_EXPRESSION: &[&str] =
    &["select", "distinct", "all", "where", "on", "having", "by", "and", "or", "not", "case", "when", "then", "else"];
/// The keywords that end a comparison.
const AFTER_COMPARISON: &[&str] = &[",", "and", "or", "then", "from", "where", "join", "group", "order", "union"];

const AFTER_SORT_TERM: &[&str] = &["", ";", ",", ")", "asc", "desc", "nulls", "limit", "rows"];

pub(super) fn register(connection: &Connection) -> rusqlite::Result<()> {
    connection.create_collation(COLLATION, compare)
}

fn compare(left: &str, right: &str) -> Ordering {
    /// A time as the columns have it, without the `Z` that sorts after a fraction's point.
    fn stored(text: &str) -> Option<&str> {
        let text = text.strip_suffix('Z').filter(|it| begins_with_date(it) && it.as_bytes().get(10) == Some(&b'T'))?;
        (text.len() == 19 || (text.as_bytes().get(19) == Some(&b'.') && !text.ends_with('0'))).then_some(text)
    }
    // Sorting a million files would spend its time in parsing.
    stored(left)
        .zip(stored(right))
        .map_or_else(|| sort_key(left).cmp(&sort_key(right)), |(left, right)| left.cmp(right))
}

/// The name of a result column, without what the rewriting added to its expression.
#[must_use]
pub fn column_name(name: &str) -> String {
    name.replace(COLLATE, "")
}

fn begins_with_date(text: &str) -> bool {
    matches!(text.as_bytes(), [b'0'..=b'9', _, _, _, b'-', _, _, b'-', _, _, ..])
}

/// A time in UTC and in its shortest form, which sorts before the later times that begin with it; any other text as it is.
fn sort_key(text: &str) -> Cow<'_, str> {
    if !begins_with_date(text) {
        return text.into();
    }
    match text.parse::<Timestamp>().map(|time| Offset::UTC.to_datetime(time)).or_else(|_| text.parse::<DateTime>()) {
        Ok(time) if time.time() == Time::midnight() => time.date().to_string().into(),
        Ok(time) => time.to_string().into(),
        Err(_) => text.into(),
    }
}

/// The type of the catalog's columns of this name, which may be qualified or quoted.
fn column_type(word: &str) -> Option<ColumnType> {
    let name = bare_name(word);
    TABLES.iter().flat_map(|table| table.columns).find(|column| column.name == name).map(|column| column.kind)
}

fn is_time(word: &str) -> bool {
    TIME_FUNCTIONS.contains(&word)
        || word.strip_prefix('\'').is_some_and(begins_with_date)
        || column_type(word) == Some(ColumnType::Time)
}

/// The tokens of a statement, in lower case.
struct Statement<'a>(Vec<Token<'a>>);

impl Statement<'_> {
    /// Empty outside the statement.
    fn text(&self, index: usize) -> &str {
        self.0.get(index).map_or("", |(_, text)| text)
    }

    fn before(&self, index: usize) -> &str {
        self.text(index.wrapping_sub(1))
    }

    /// Whether a token is a whole operand, and a number, a text or a column that is not a time.
    fn is_other_value(&self, index: usize) -> bool {
        let word = self.text(index);
        let is_value = word == "null" || word.starts_with(|c: char| c == '\'' || c.is_ascii_digit());
        let is_part = [self.before(index), self.text(index + 1)].iter().any(|it| ["|", "->", "->>"].contains(it));
        // A day is text, and stands for its midnight.
        let is_column = column_type(word).is_some() && !word.ends_with("day") && self.text(index + 1) != "(";
        (is_value || (is_column && !self.is_alias(word))) && !is_part && !is_time(word)
    }

    /// Whether the statement gives this name to something that may be a time.
    fn is_alias(&self, word: &str) -> bool {
        let name = word.rsplit('.').next().unwrap_or(word);
        self.0.windows(3).any(|it| it[1].1 == "as" && it[2].1 == name && (it[0].1 == ")" || is_time(it[0].1)))
    }

    /// Whether the comparison at `operator` names a collation itself.
    fn has_collation(&self, left: usize, operator: usize) -> bool {
        let mut right =
            (operator..self.0.len()).map(|at| self.text(at)).take_while(|it| !AFTER_COMPARISON.contains(it));
        self.before(left) == "collate" || right.any(|word| word == "collate")
    }

    /// Whether a token is a time column that is a whole term of `ORDER BY`, or the only argument of `max` or `min`.
    fn is_sorted_time(&self, index: usize) -> bool {
        if column_type(self.text(index)) != Some(ColumnType::Time) {
            return false;
        }
        let (before, after) = (self.before(index), self.text(index + 1));
        if before == "(" {
            return after == ")" && COMPARING_FUNCTIONS.contains(&self.before(index - 1));
        }
        let clause =
            (0..index).rev().map(|at| self.text(at)).find(|it| ["order", "group", "select", "(", ")"].contains(it));
        clause == Some("order") && ["by", ","].contains(&before) && AFTER_SORT_TERM.contains(&after)
    }

    /// The tokens after which the collation belongs, in order.
    fn operands(&self) -> Vec<usize> {
        /// An open parenthesis.
        struct Group {
            start: usize,
            is_list: bool,
            is_past_columns: bool,
        }
        let (mut found, mut groups, mut row_end) = (Vec::new(), Vec::<Group>::new(), None);
        for index in 0..self.0.len() {
            found.extend(self.is_sorted_time(index).then_some(index));
            match (self.text(index), groups.last_mut()) {
                ("(", _) => groups.push(Group { start: index, is_list: false, is_past_columns: false }),
                ("from", Some(group)) => group.is_past_columns = true,
                ("select", Some(group)) => group.is_list &= group.is_past_columns,
                (",", Some(group)) if !group.is_past_columns => {
                    if COMPARING_FUNCTIONS.contains(&self.before(group.start)) {
                        found.push(index - 1);
                    }
                    group.is_list = true;
                }
                (")", Some(group)) => {
                    let name = self.before(group.start);
                    let is_call = name.starts_with(char::is_alphabetic) && !BEFORE_EXPRESSION.contains(&name);
                    // A row value such as `(a, b)` cannot have a collation.
                    row_end = (group.is_list && !is_call).then_some(index);
                    groups.pop();
                }
                (word, _) if index > 1 && COMPARISONS.contains(&word) => {
                    let left = index - 1 - usize::from(self.before(index) == "not");
                    let right = index + 1 + usize::from(self.text(index + 1) == "not");
                    let is_other = self.is_other_value(left) || (word != "between" && self.is_other_value(right));
                    if !is_other && row_end != Some(left) && !self.has_collation(left, index) {
                        found.push(left);
                    }
                }
                _ => {}
            }
        }
        found
    }
}

/// The statement, with the collation on each comparison that may be of two times.
pub(super) fn comparable(sql: &str) -> Cow<'_, str> {
    let lower = sql.to_ascii_lowercase();
    let statement = Statement(tokens(&lower));
    if !statement.0.iter().any(|(_, word)| is_time(word)) {
        return sql.into();
    }
    let (mut rewritten, mut copied) = (String::new(), 0);
    for (at, word) in statement.operands().into_iter().map(|index| statement.0[index]) {
        rewritten.extend([&sql[copied..at + word.len()], COLLATE]);
        copied = at + word.len();
        // As in `max(a)between`.
        if sql[copied..].starts_with(char::is_alphabetic) {
            rewritten.push(' ');
        }
    }
    (rewritten + &sql[copied..]).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_columns_compare_as_times_with_sqlite_values() {
        let database = Connection::open_in_memory().unwrap();
        register(&database).unwrap();
        for condition in [
            "created_at < datetime('2020-01-01 13:00')",
            "D.CREATED_AT /* ü */ <= DateTime ('2020-01-01 11:00', '+1 hour')",
            "datetime(trim('2020-01-01 13:00')) > created_at",
            "created_at BETWEEN datetime('2020-01-01 11:00') AND datetime('2020-01-01 13:00')",
            "datetime('2020-01-01 12:00') BETWEEN created_at AND d.created_at",
            "created_at < current_timestamp AND created_at > '2020-01-01T11:00:00Z'",
            "created_at < '2020-01-01 23:00:00' AND d.\"created_at\" = '2020-01-01 12:00'",
            "created_at = '2020-01-01T14:00:00+02:00' AND created_at < '2020-01-01T12:00:00.5Z'",
            "created_at > '2020-01-01' AND created_at < '2020-01-02' AND created_at > '2020'",
            "max(created_at) < datetime('2020-01-01 13:00')",
            "max(created_at) OVER (ORDER BY 1, 2) < datetime('2020-01-01 13:00')",
            "coalesce(NULL, created_at)NOT BETWEEN '2020-01-01 13:00' AND '2020-01-02'",
            "(SELECT a < b FROM (SELECT created_at AS a, datetime('2020-01-01 13:00') AS b))",
            "(SELECT created_at FROM (SELECT 1), (SELECT 2)) < (SELECT '2020-01-01 13:00')",
            "(SELECT previous < '2020-01-01 13:00' FROM (SELECT created_at AS previous))",
            "CASE WHEN 1 THEN created_at END < date(created_at) || ' 13:00'",
            "created_at IN ('2020-01-01 12:00', 'x') AND created_at IS datetime(created_at)",
            "max(created_at, '2020-01-01 13:00') LIKE '%13:00'",
            "json_object('t', created_at) ->> 't' < '2020-01-01 13:00'",
            "(1, created_at) = (1, created_at) AND lower('A') = upper('a') COLLATE NOCASE",
            "length('it''s created_at < datetime(') = 27",
        ] {
            let sql = format!("SELECT {condition} FROM (SELECT '2020-01-01T12:00:00Z' AS created_at) d");
            assert_eq!(database.query_row(&comparable(&sql), [], |row| row.get(0)).ok(), Some(true), "{condition}");
        }
    }

    #[test]
    fn times_within_one_second_are_sorted() {
        let database = Connection::open_in_memory().unwrap();
        register(&database).unwrap();
        let times = "SELECT '2020-01-01T12:00:00' || column1 AS created_at FROM (VALUES ('.5Z'), ('.55Z'), ('Z'))";
        for query in ["max(created_at) FROM t", "created_at FROM t ORDER BY 'a', t.created_at DESC"] {
            let sql = format!("WITH t AS ({times}) SELECT {query}");
            let latest: String = database.query_row(&comparable(&sql), [], |row| row.get(0)).unwrap();
            assert_eq!(latest, "2020-01-01T12:00:00.55Z", "{query}");
        }
    }

    #[test]
    fn other_comparisons_keep_their_indexes() {
        let sql = "SELECT created_at FROM datasets d JOIN homes h ON h.dataset = d.name WHERE x IS NOT NULL AND y > 5";
        assert_eq!(comparable(sql), sql);
    }
}
