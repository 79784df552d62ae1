//! ② Splits SQL into tokens.

/// A word, a quoted text or a symbol, with its offset.
pub(super) type Token<'a> = (usize, &'a str);

/// Splits a statement, leaving out spaces and comments. A qualified name is one token.
pub(super) fn tokens(sql: &str) -> Vec<Token<'_>> {
    let is_word = |c: char| c.is_alphanumeric() || c == '_' || c == '.';
    let is_operator = |c: char| "<>=!".contains(c);
    let (mut tokens, mut at) = (Vec::new(), 0);
    while let Some(first) = sql[at..].chars().next() {
        let rest = &sql[at..];
        let pairs = [("'", "'"), ("\"", "\""), ("`", "`"), ("[", "]"), ("--", "\n"), ("/*", "*/")];
        let length = match pairs.iter().find(|(open, _)| rest.starts_with(open)) {
            Some((open, close)) => rest[open.len()..].find(close).map(|inner| open.len() + inner + close.len()),
            None if rest.starts_with("->>") => Some(3),
            None if rest.starts_with("->") => Some(2),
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

/// A column's name without its table and quotes.
pub(super) fn bare_name(word: &str) -> &str {
    word.rsplit('.').next().unwrap_or(word).trim_matches(['"', '`', '[', ']'])
}
