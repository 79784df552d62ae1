//! Recognises the statements that only compare columns and constants.

use sqlparser::dialect::SQLiteDialect;
use sqlparser::tokenizer::{Token, Tokenizer};

use super::syntax::listed;

/// The keywords that begin a computation or a further query. A statement with one of them does more than compare.
const NOT_PLAIN: &str = "with values table having window like glob regexp match union intersect except";
/// The keywords that may precede a parenthesis. Any other word before a parenthesis is a function call.
const BEFORE_PARENTHESIS: &str = "select where on and or not in count";

/// Whether a translated statement only compares columns and constants, so that no value in a row can make it fail or
/// take longer.
pub(super) fn only_compares(sql: &str) -> bool {
    let Ok(tokens) = Tokenizer::new(&SQLiteDialect {}, sql).tokenize() else { return false };
    let mut select_count = 0;
    let mut allows_parenthesis = false;
    for token in tokens {
        // Each arm says whether `(` may follow this token, or returns false for a token that computes something.
        allows_parenthesis = match token {
            Token::Whitespace(_) => allows_parenthesis,
            Token::Word(word) if word.quote_style.is_some() => false,
            Token::Word(word) if listed(&word.value, NOT_PLAIN) => return false,
            Token::Word(word) => {
                select_count += usize::from(listed(&word.value, "select"));
                listed(&word.value, BEFORE_PARENTHESIS)
            }
            Token::LParen if !allows_parenthesis => return false,
            Token::LParen
            | Token::Comma
            | Token::Eq
            | Token::Neq
            | Token::Lt
            | Token::Gt
            | Token::LtEq
            | Token::GtEq => true,
            Token::SingleQuotedString(_) | Token::Number(..) | Token::Placeholder(_) => false,
            Token::RParen | Token::Period | Token::Mul | Token::Minus | Token::SemiColon => false,
            _ => return false,
        };
    }
    select_count == 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_function_or_a_subquery_anywhere_is_more_than_a_comparison() {
        for sql in [
            "SELECT \"phase\" FROM datasets WHERE ((namespace = 'a') AND (name > ?1)) ORDER BY name LIMIT 50",
            "select count(*) from datasets d where d.name in ('json(x)', 'like') or files is not null",
        ] {
            assert!(only_compares(sql), "{sql}");
        }
        for sql in [
            "SELECT json(name) AS x FROM datasets WHERE x = 1",
            "SELECT 1 FROM datasets WHERE \"json\" /* */ (name) = 1",
            "SELECT 1 FROM datasets WHERE name -> '$.a' = 1",
            "SELECT 1 FROM datasets WHERE 'a' LIKE name",
            "SELECT 1 FROM datasets WHERE name || name = ''",
            "SELECT 1 FROM datasets d WHERE name IN (SELECT 1 FROM events WHERE d.name > 'm')",
            "SELECT 1 FROM datasets, json_each(name)",
        ] {
            assert!(!only_compares(sql), "{sql}");
        }
    }
}
