//! Text for people. Text from users is escaped, so that a terminal or a spreadsheet does not interpret it as commands.

use std::fmt::Write as _;

/// Whether a character can move a terminal's cursor, break a line, or reorder the text around it.
pub fn is_control(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// `text` on one line, with its control characters escaped.
pub fn plain(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        if is_control(c) {
            out.extend(c.escape_default());
        } else {
            out.push(c);
        }
    }
    out
}

/// Like [`plain`], but keeps newlines and tabs. It uses JSON's escapes, so an escaped JSON document still has the same
/// value.
pub fn plain_lines(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        if is_control(c) && !matches!(c, '\n' | '\t') {
            let _ = write!(out, "\\u{:04x}", u32::from(c));
        } else {
            out.push(c);
        }
    }
    out
}

/// Escapes the control characters in `text`, and cuts it after 120 characters so that it suits an error message.
pub fn printable(text: &str) -> String {
    const MAX_LENGTH: usize = 120;
    text.char_indices().nth(MAX_LENGTH).map_or_else(|| plain(text), |(end, _)| plain(&text[..end]) + "…")
}

/// Shortens text to at most `limit` bytes, at a character boundary.
pub fn cut(text: &str, limit: usize) -> String {
    text[..text.floor_char_boundary(limit)].to_owned()
}

/// A number with a comma between its groups of three digits: `4,822`.
pub fn number(value: u64) -> String {
    match value / 1000 {
        0 => value.to_string(),
        thousands => format!("{},{:03}", number(thousands), value % 1000),
    }
}

/// A number with the right form of its noun: `1 file`, `4,822 files`.
pub fn count(value: u64, one: &str, many: &str) -> String {
    format!("{} {}", number(value), if value == 1 { one } else { many })
}

/// Escapes text for a CSV cell. Text that a spreadsheet would treat as a formula gets a leading apostrophe.
pub fn csv_cell(text: &str) -> String {
    let mut cell = plain_lines(text);
    let is_formula = text.starts_with(['\t', '\r']) || text.trim_start().starts_with(['=', '+', '-', '@']);
    // A signed number such as -1 is harmless, and stays a number.
    if is_formula && !text.parse().is_ok_and(f64::is_finite) {
        cell.insert(0, '\'');
    }
    cell
}

#[cfg(test)]
mod tests {
    use super::*;

    // Promise: security/terminals
    #[test]
    fn control_and_bidirectional_characters_are_escaped() {
        assert_eq!(plain("a\u{1b}\n\u{202e}\u{2066}"), r"a\u{1b}\n\u{202e}\u{2066}");
        assert_eq!(plain_lines("a\u{1b}\n\t\u{202e}"), "a\\u001b\n\t\\u202e");
    }

    #[test]
    fn counts_are_grouped_and_agree_with_their_nouns() {
        let counts = [0, 1, 999, 1000, 12_004_050].map(|value| count(value, "file", "files"));
        assert_eq!(counts, ["0 files", "1 file", "999 files", "1,000 files", "12,004,050 files"]);
    }

    // Promise: security/csv
    #[test]
    fn a_csv_cell_is_never_a_formula() {
        for formula in ["=a", "+a", "-a", "@a", "\ta", " =a", "-inf"] {
            assert_eq!(csv_cell(formula), format!("'{formula}"));
        }
        assert_eq!(csv_cell("\ra"), "'\\u000da");
        for harmless in ["-1.5", "+2", "a=b"] {
            assert_eq!(csv_cell(harmless), harmless);
        }
    }
}
