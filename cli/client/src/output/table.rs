//! Tables that fit the terminal.
//!
//! Invariants: names, states and explanations are never cut; a column for which there is no room is named below the
//! table; only [`narrow_table`] cuts anything in a pipe or a file.

use std::fmt::Display;

use comfy_table::{CellAlignment, Table, presets};
use unicode_width::{UnicodeWidthChar as _, UnicodeWidthStr as _};

/// The number of spaces between columns. A table that had to shrink uses `NARROW_GAP` instead.
const GAP: u16 = 3;
const NARROW_GAP: u16 = 2;
/// No column is cut to fewer characters than this, so that a size such as `1023 GiB` stays whole.
const MIN_COLUMN: usize = 10;
/// The width of a table for people in a pipe or a file.
const PIPE_WIDTH: usize = 120;
/// A last column with one of these headings moves below its row if the table is too wide.
const EXPLANATIONS: [&str; 4] = ["MESSAGE", "NOTE", "REASON", "WHY"];
/// The columns that are never cut. The end of a state may qualify its beginning, so a cut state would mislead.
const WHOLE: [&str; 2] = ["NAME", "STATE"];

/// Rows under headings, fitted to the terminal if there is one. The columns in `right` are aligned right.
pub fn table(headings: &[impl Display], rows: Vec<Vec<String>>, right: &[usize]) -> String {
    match terminal_size::terminal_size_of(std::io::stdout()) {
        Some((width, _)) => fitted(headings.iter().map(ToString::to_string).collect(), rows, right, width.0.into()),
        None => full_table(headings, rows, right),
    }
}

/// Like [`table`], but as wide as its cells need.
pub(crate) fn full_table(headings: &[impl Display], rows: Vec<Vec<String>>, right: &[usize]) -> String {
    lines(headings, rows, right, GAP).concat()
}

/// Lays out a table without borders, with `gap` spaces between columns, and returns its lines.
fn lines(headings: &[impl Display], rows: Vec<Vec<String>>, right: &[usize], gap: u16) -> Vec<String> {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(headings).add_rows(rows);
    for (index, column) in table.column_iter_mut().enumerate() {
        column.set_padding((0, gap));
        if right.contains(&index) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table.lines().map(|line| format!("{}\n", line.trim_end())).collect()
}

/// Like [`table`], for a list that only people read. It is also cut to fit in a pipe or a file, where the width is
/// `PIPE_WIDTH`.
pub(crate) fn narrow_table(headings: &[impl Display], rows: Vec<Vec<String>>) -> String {
    let limit = terminal_size::terminal_size_of(std::io::stdout()).map_or(PIPE_WIDTH, |(width, _)| width.0.into());
    fitted(headings.iter().map(ToString::to_string).collect(), rows, &[], limit)
}

/// Fits a table into `max_width` characters: first moves a last column of explanations below its rows, then cuts the
/// widest columns, and finally drops columns from the right.
fn fitted(mut headings: Vec<String>, mut rows: Vec<Vec<String>>, right_aligned: &[usize], max_width: usize) -> String {
    let column_width = |index: usize| {
        let cells = rows.iter().chain([&headings]).filter_map(|row| row.get(index));
        cells.map(|cell| cell.width()).max().unwrap_or(0)
    };
    let mut widths: Vec<usize> = (0..headings.len()).map(column_width).collect();
    let total_width =
        |widths: &[usize], gap: u16| widths.iter().sum::<usize>() + usize::from(gap) * widths.len().saturating_sub(1);
    if total_width(&widths, GAP) <= max_width {
        return full_table(&headings, rows, right_aligned);
    }

    // Move a last column of explanations below its rows. There is one text for each line of the table, and the one
    // after the headings is empty.
    let mut explanations = vec![String::new()];
    if headings.pop_if(|last| EXPLANATIONS.contains(&last.as_str())).is_some() {
        widths.pop();
        explanations.extend(rows.iter_mut().map(|row| wrapped(&row.pop().unwrap_or_default(), max_width)));
    }

    // Narrow the widest column by one character at a time. When none can shrink, drop the last column.
    let mut dropped_headings = Vec::new();
    while total_width(&widths, NARROW_GAP) > max_width {
        let may_shrink =
            |index: &usize| *index > 0 && !WHOLE.contains(&headings[*index].as_str()) && widths[*index] > MIN_COLUMN;
        match (0..widths.len()).filter(may_shrink).max_by_key(|index| widths[*index]) {
            Some(widest) => widths[widest] -= 1,
            None if widths.len() > 1 => {
                widths.pop();
                dropped_headings.splice(..0, headings.pop());
                rows.iter_mut().for_each(|row| row.truncate(widths.len()));
            }
            None => break,
        }
    }

    // Cut the cells, and lay out the rows with their explanations.
    for (cell, width) in rows.iter_mut().chain([&mut headings]).flat_map(|row| row.iter_mut().zip(&widths)) {
        *cell = cut(cell, *width);
    }
    let mut explanations = explanations.into_iter();
    let lines = lines(&headings, rows, right_aligned, NARROW_GAP).into_iter();
    let mut text: String = lines.flat_map(|line| [line, explanations.next().unwrap_or_default()]).collect();
    if !dropped_headings.is_empty() {
        text += &wrapped(&format!("(no room for {}: add `| cat`)", dropped_headings.join(", ")), max_width);
    }
    text
}

/// Shortens a cell to `width`, with an ellipsis. Other text loses its end, but a path or URI loses its middle, because
/// paths differ most at their ends.
fn cut(cell: &str, width: usize) -> String {
    if cell.width() <= width {
        return cell.to_owned();
    }
    // Takes letters while their display widths fit into `room`.
    let take = |letters: &mut dyn Iterator<Item = char>, mut room: usize| -> Vec<char> {
        let fits = |letter: &char| room.checked_sub(letter.width().unwrap_or(0)).map(|left| room = left).is_some();
        letters.take_while(fits).collect()
    };
    let is_path = cell.split(' ').next().is_some_and(|start| start.contains('/'));
    let tail_width = if is_path { width * 2 / 3 } else { 0 };
    let start = take(&mut cell.chars(), width - tail_width - 1);
    start.into_iter().chain(['…']).chain(take(&mut cell.chars().rev(), tail_width).into_iter().rev()).collect()
}

/// A sentence below a table, wrapped to the terminal if there is one.
pub(crate) fn sentence(text: &str) -> String {
    match terminal_size::terminal_size_of(std::io::stdout()) {
        Some((width, _)) => {
            Vec::from_iter(text.lines().map(|line| super::lines::wrap(line, width.0.into()))).join("\n")
        }
        None => text.to_owned(),
    }
}

/// Wraps text between words into indented lines that fit the width `limit`.
fn wrapped(text: &str, limit: usize) -> String {
    if text.is_empty() { String::new() } else { super::lines::wrap(&format!("    {text}"), limit) + "\n" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_narrow_terminal_keeps_names_and_reasons_whole() {
        let row = |cells: [&str; 3]| cells.map(str::to_owned).to_vec();
        let headings = row(["NAME", "URI", "REASON"]);
        let rows = vec![
            row(["a-long-name-1", "s3://bucket/some/prefix", "the bucket does not exist any more"]),
            row(["b", "/", ""]),
        ];
        assert_eq!(fitted(headings.clone(), rows.clone(), &[], 80), full_table(&headings, rows.clone(), &[]));
        assert_eq!(
            fitted(headings, rows, &[], 30),
            "NAME           URI\na-long-name-1  s3:/…ome/prefix\n    the bucket does not exist\n        any more\nb              /\n"
        );
    }

    #[test]
    fn no_row_is_wider_than_the_terminal() {
        let headings = ["NAME", "FIRST", "SECOND", "THIRD"].map(str::to_owned).to_vec();
        let rows = vec![["name", "日本語の長い名前です", "0123456789", "0123456789"].map(str::to_owned).to_vec()];
        let text = fitted(headings, rows, &[], 32);
        assert!(text.lines().all(|line| line.width() <= 32), "{text}");
        assert!(text.contains("日本語の…") && text.contains("no room for THIRD"), "{text}");
    }
}
