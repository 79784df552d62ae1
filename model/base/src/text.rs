//! Quotes users' text in error messages.

use std::fmt::Write as _;

/// `text` with everything that could break a line or a terminal escaped, cut to a length that suits an error message.
#[must_use]
pub fn printable(text: &str) -> String {
    const MAX_LENGTH: usize = 120;
    let mut out = String::new();
    for c in text.chars().take(MAX_LENGTH) {
        if c.is_control() {
            let _ = write!(out, "{}", c.escape_default());
        } else {
            out.push(c);
        }
    }
    if text.chars().nth(MAX_LENGTH).is_some() {
        out.push('…');
    }
    out
}
