//! Tables that fit the terminal.
//!
//! Invariants: names and explanations are never cut, and nothing is cut when the output goes to a pipe or a file.

use comfy_table::{CellAlignment, Table, presets};

/// Blanks between columns, and between the columns of a table that had to shrink.
const GAP: u16 = 3;
const NARROW_GAP: u16 = 2;
/// No column is cut to fewer characters than this, so that a size such as `1023.99GiB` stays whole.
const MIN_COLUMN: usize = 10;
/// A last column with one of these headings moves below its row if the table is too wide.
const EXPLANATIONS: [&str; 4] = ["MESSAGE", "NOTE", "REASON", "WHY"];

/// Rows under headings, fitted to the terminal if there is one. The columns in `right` are aligned right.
pub fn table(headings: &[String], rows: Vec<Vec<String>>, right: &[usize]) -> String {
    match terminal_size::terminal_size_of(std::io::stdout()) {
        Some((width, _)) => fitted(headings.to_vec(), rows, right, width.0.into()),
        None => full_table(headings, rows, right),
    }
}

/// Like [`table`], but as wide as its cells need.
pub(crate) fn full_table(headings: &[String], rows: Vec<Vec<String>>, right: &[usize]) -> String {
    lines(headings, rows, right, GAP).concat()
}

fn lines(headings: &[String], rows: Vec<Vec<String>>, right: &[usize], gap: u16) -> Vec<String> {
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

fn fitted(mut headings: Vec<String>, mut rows: Vec<Vec<String>>, right: &[usize], limit: usize) -> String {
    let column_width = |index: usize| {
        let cells = rows.iter().chain([&headings]).filter_map(|row| row.get(index));
        cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
    };
    let mut widths: Vec<usize> = (0..headings.len()).map(column_width).collect();
    let total =
        |widths: &[usize], gap: u16| widths.iter().sum::<usize>() + usize::from(gap) * widths.len().saturating_sub(1);
    if total(&widths, GAP) <= limit {
        return full_table(&headings, rows, right);
    }
    let mut explanations = vec![String::new()];
    if headings.pop_if(|last| EXPLANATIONS.contains(&last.as_str())).is_some() {
        widths.pop();
        explanations.extend(rows.iter_mut().map(|row| wrapped(&row.pop().unwrap_or_default(), limit)));
    }
    while total(&widths, NARROW_GAP) > limit {
        let may_shrink = |index: &usize| *index > 0 && headings[*index] != "NAME" && widths[*index] > MIN_COLUMN;
        let Some(widest) = (0..widths.len()).filter(may_shrink).max_by_key(|index| widths[*index]) else { break };
        widths[widest] -= 1;
    }
    for (cell, width) in rows.iter_mut().chain([&mut headings]).flat_map(|row| row.iter_mut().zip(&widths)) {
        if cell.chars().count() > *width {
            *cell = cell.chars().take(width - 1).chain(['…']).collect();
        }
    }
    let mut explanations = explanations.into_iter();
    let lines = lines(&headings, rows, right, NARROW_GAP).into_iter();
    lines.flat_map(|line| [line, explanations.next().unwrap_or_default()]).collect()
}

/// Wraps text between words into indented lines that fit the width `limit`.
fn wrapped(text: &str, limit: usize) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.chars().count() + word.chars().count() < limit => line.extend([" ", word]),
            _ => lines.push(format!("    {word}")),
        }
    }
    lines.iter().flat_map(|line| [line.as_str(), "\n"]).collect()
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
            "NAME           URI\na-long-name-1  s3://bucket/so…\n    the bucket does not exist\n    any more\nb              /\n"
        );
    }
}
