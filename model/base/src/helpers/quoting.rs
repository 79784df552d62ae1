//! Quotes text for SQL and for a shell, so that it stays one value whatever it contains.

/// A string literal of SQL.
pub fn sql_literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Quotes text as a single shell argument, whether or not it needs quotes.
pub fn shell_quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Formats one argument of a shell command that a message suggests, with quotes only if it needs them.
pub fn shell_word(text: &str) -> String {
    let is_plain = !text.is_empty() && text.chars().all(|c| c.is_alphanumeric() || "/:@._-+=".contains(c));
    if is_plain { text.to_owned() } else { shell_quoted(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quote_cannot_end_the_value() {
        assert_eq!(sql_literal("it's"), "'it''s'");
        assert_eq!(["s3://a/b-1", "", "a b", "it's"].map(shell_word), ["s3://a/b-1", "''", "'a b'", r"'it'\''s'"]);
    }
}
