//! Finds the lowest and the highest value of a partition column.
//!
//! Invariant: a column whose order is not known, such as one with the date `01-02-2026`, gets no range.

use std::cmp::Ordering;

use fluvial_base::contents::{PartitionRange, Table};

/// Stands for both ends of a range from the first value without a known order until [`finish`].
const UNORDERED: &str = "\0";
const MAX_VALUE_BYTES: usize = 1024;
const MONTHS: &str = "january february march april may june july august september october november december";

fn digit_groups(value: &str) -> impl Iterator<Item = &str> {
    value.split(|c: char| !c.is_ascii_digit()).filter(|group| !group.is_empty())
}

/// Whether a value looks like a date that names its month, or that does not begin with its year.
fn is_unordered_date(value: &str) -> bool {
    let lower = value.to_ascii_lowercase();
    let is_month = |word: &str| word.len() >= 3 && MONTHS.split(' ').any(|month| month.starts_with(word));
    let lengths = Vec::from_iter(digit_groups(value).map(str::len));
    let has_late_year = match lengths[..] {
        [1 | 2, 4, ..] | [1 | 2, 1 | 2, 4, ..] => true,
        [1 | 2, 1 | 2, 2, ..] => value.contains(['-', '/', '.', '_']),
        _ => false,
    };
    lower.split(|c: char| !c.is_alphabetic()).any(is_month) || (has_late_year && value.parse::<f64>().is_err())
}

/// The numbers of a date that begins with its year, with or without leading zeros.
fn date_parts(value: &str) -> Option<Vec<u64>> {
    let has_year = value.bytes().take_while(u8::is_ascii_digit).count() == 4;
    digit_groups(value).map(|group| group.parse().ok()).collect::<Option<Vec<u64>>>().filter(|_| has_year)
}

/// Orders two values as numbers or dates if they are such, and otherwise as text.
fn compare(one: &str, other: &str) -> Ordering {
    if let (Ok(one), Ok(other)) = (one.parse::<i64>(), other.parse::<i64>()) {
        return one.cmp(&other);
    }
    if let (Ok(one), Ok(other)) = (one.parse::<f64>(), other.parse::<f64>()) {
        return one.total_cmp(&other);
    }
    let as_dates = date_parts(one).zip(date_parts(other)).map(|(one, other)| one.cmp(&other));
    as_dates.unwrap_or(Ordering::Equal).then_with(|| one.cmp(other))
}

/// Extends a range to cover `value`, which may be an end of another range. Call [`finish`] on the table afterwards.
pub(crate) fn widen(range: &mut PartitionRange, value: &str) {
    if range.first.as_deref() == Some(UNORDERED) {
        return;
    }
    if value == UNORDERED || value.len() > MAX_VALUE_BYTES || is_unordered_date(value) {
        *range = PartitionRange { first: Some(UNORDERED.to_owned()), last: Some(UNORDERED.to_owned()) };
        return;
    }
    for (end, beyond) in [(&mut range.first, Ordering::Less), (&mut range.last, Ordering::Greater)] {
        if end.as_deref().is_none_or(|known| compare(value, known) == beyond) {
            *end = Some(value.to_owned());
        }
    }
}

/// Clears the ranges of a table whose order is not known, and says so in its note.
pub(crate) fn finish(table: &mut Table) {
    let mut names = Vec::new();
    for column in &mut table.columns {
        if column.partition.as_ref().is_some_and(|range| range.first.as_deref() == Some(UNORDERED)) {
            column.partition = Some(PartitionRange::default());
            names.push(column.name.clone());
        }
    }
    if !names.is_empty() {
        table.add_note(&format!("the order of the values of {} is not known", names.join(", ")));
    }
}

#[cfg(test)]
mod tests {
    use fluvial_base::contents::Column;

    use super::*;

    #[test]
    fn dates_are_ordered_as_dates_or_have_no_range() {
        const UNKNOWN: &str = "the order of the values of day is not known";
        for (values, expected) in [
            ("2026-10-1 2026-10-12 2026-9-30", "2026-9-30..2026-10-12"),
            ("2026-01-02T10:00:00 2026-01-02T09:30:00", "2026-01-02T09:30:00..2026-01-02T10:00:00"),
            ("10 9 -1", "-1..10"),
            ("10.1234 9.5", "9.5..10.1234"),
            ("west east", "east..west"),
            ("01-01-2026 31-12-2025 unknown", UNKNOWN),
            ("12/31/25 1/1/26", UNKNOWN),
            ("2026-Jan 2026-Feb", UNKNOWN),
        ] {
            let mut range = PartitionRange::default();
            values.split(' ').for_each(|value| widen(&mut range, value));
            let columns = vec![Column { partition: Some(range), ..Column::new("day", "string") }];
            let mut table = Table { columns, ..Table::default() };
            finish(&mut table);
            let PartitionRange { first, last } = table.columns[0].partition.clone().unwrap();
            assert_eq!(first.zip(last).map_or(table.note, |(first, last)| format!("{first}..{last}")), expected);
        }
    }
}
