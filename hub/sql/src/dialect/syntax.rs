//! Splits text into statements, and parses a query by PostgreSQL's grammar with SQLite's additions.

use std::any::TypeId;
use std::cell::Cell;
use std::ops::Range;

use sqlparser::ast::{Ident, ObjectName, Query, Select, WindowSpec};
use sqlparser::dialect::{Dialect, PostgreSqlDialect, Precedence, SQLiteDialect};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Location, Token, TokenWithSpan, Tokenizer, Whitespace};

use crate::error::{Result, SqlError, state};

const MAX_SQL_BYTES: usize = 64 * 1024;
const MAX_NESTING: usize = 100;
/// The limit on parser steps. The parser backtracks, which takes exponential time for some nested expressions.
const MAX_PARSER_STEPS: usize = 200_000;
const POSTGRES: PostgreSqlDialect = PostgreSqlDialect {};
const EXCLUSIONS: [&str; 4] = [" EXCLUDE CURRENT ROW", " EXCLUDE GROUP", " EXCLUDE TIES", " EXCLUDE NO OTHERS"];

#[derive(Debug, Default)]
struct Grammar {
    steps: Cell<usize>,
    is_sqlite: bool,
}

macro_rules! enable {
    ($($feature:ident),+) => { $(fn $feature(&self) -> bool { true })+ };
}

impl Dialect for Grammar {
    enable! {
        allow_extract_custom, allow_extract_single_quotes, supports_array_typedef_with_brackets,
        supports_bitwise_shift_operators, supports_comma_join_constraint, supports_comma_separated_trim,
        supports_cte_materialization, supports_filter_during_aggregation, supports_group_by_expr, supports_in_empty_list,
        supports_in_table_expression, supports_is_operator, supports_limit_comma, supports_nested_comments,
        supports_non_decimal_integer_literals, supports_notnull_operator, supports_numeric_literal_underscores,
        supports_parens_around_table_factor, supports_string_escape_constant, supports_tilde_like_match_operator,
        supports_unicode_string_literal, supports_cross_join_constraint
    }

    fn dialect(&self) -> TypeId {
        POSTGRES.dialect()
    }

    fn is_identifier_start(&self, character: char) -> bool {
        POSTGRES.is_identifier_start(character)
    }

    fn is_identifier_part(&self, character: char) -> bool {
        POSTGRES.is_identifier_part(character)
    }

    fn is_reserved_for_identifier(&self, word: Keyword) -> bool {
        POSTGRES.is_reserved_for_identifier(word)
    }

    fn is_interval_qualifier(&self, word: Keyword) -> bool {
        POSTGRES.is_interval_qualifier(word)
    }

    fn is_table_alias(&self, word: &Keyword, parser: &mut Parser<'_>) -> bool {
        POSTGRES.is_table_alias(word, parser)
    }

    fn is_column_alias(&self, word: &Keyword, parser: &mut Parser<'_>) -> bool {
        !matches!(word, Keyword::OFFSET | Keyword::FETCH) && SQLiteDialect {}.is_column_alias(word, parser)
    }

    fn prec_value(&self, precedence: Precedence) -> u8 {
        POSTGRES.prec_value(precedence)
    }

    /// Returns the precedence of the next operator. Each call also counts as a parser step, and fails once
    /// `MAX_PARSER_STEPS` is exceeded.
    fn get_next_precedence(&self, parser: &Parser<'_>) -> Option<Result<u8, ParserError>> {
        match parser.peek_token_ref().token {
            _ if self.steps.replace(self.steps.get() + 1) > MAX_PARSER_STEPS => {
                Some(Err(ParserError::RecursionLimitExceeded))
            }
            // Use SQLite's precedence, in which `labels ->> 'n' + 1` adds 1 to the extracted label.
            Token::Arrow | Token::LongArrow => Some(Ok(self.prec_value(Precedence::Caret))),
            Token::StringConcat if self.is_sqlite => Some(Ok(self.prec_value(Precedence::Caret))),
            // Use SQLite's precedence for comparisons. PostgreSQL refuses `a = b < c`, so there is no conflict.
            Token::Lt | Token::LtEq | Token::Gt | Token::GtEq => Some(Ok(self.prec_value(Precedence::Eq) + 1)),
            _ => POSTGRES.get_next_precedence(parser),
        }
    }
}

/// The text and tokens of one statement.
pub(crate) struct Source<'a> {
    text: &'a str,
    /// The tokens other than whitespace and comments, each with its byte range in the text.
    tokens: Vec<(TokenWithSpan, Range<usize>)>,
    /// The database that a comment in the statement says it was written for: `postgresql` or `sqlite`.
    pub written_for: Option<&'static str>,
}

pub(super) fn syntax_error(problem: impl std::fmt::Display) -> SqlError {
    SqlError::new(state::SYNTAX_ERROR, format!("syntax error: {problem}"))
}

/// The database that a comment such as `/* sqlite */` names, if the token is such a comment.
fn named_database(token: &Token) -> Option<&'static str> {
    let Token::Whitespace(Whitespace::MultiLineComment(comment)) = token else { return None };
    [("postgresql", "postgresql postgres"), ("sqlite", "sqlite")]
        .into_iter()
        .find_map(|(name, spellings)| listed(comment.trim(), spellings).then_some(name))
}

/// Appends a window frame's `EXCLUDE` clause to the name of the base window, because the parser cannot represent the
/// clause. `base_and_exclusion` separates the two again.
///
/// `tokens` are the tokens before the clause. Returns `None` if they do not end inside a window definition.
fn attach_exclusion(tokens: &mut Vec<TokenWithSpan>, exclusion: &str) -> Option<()> {
    let mut depth = 0;
    // Find the first token inside the innermost parenthesis that is still open, which is that of the window.
    let window_start = 1 + tokens.iter().rposition(|token| {
        depth += i32::from(token.token == Token::RParen) - i32::from(token.token == Token::LParen);
        depth < 0
    })?;
    let TokenWithSpan { token: Token::Word(word), span } = tokens.get(window_start)?.clone() else { return None };
    // That token names a base window unless it is a keyword that begins a clause. Replace the name, or insert one.
    let has_base = word.quote_style.is_some() || !listed(&word.value, "partition order rows range groups");
    let name = if has_base { word.value + exclusion } else { exclusion.to_owned() };
    tokens.splice(
        window_start..window_start + usize::from(has_base),
        [TokenWithSpan::new(Token::make_word(&name, Some('`')), span)],
    );
    Some(())
}

/// Returns the name of the window that `window` extends, and its `EXCLUDE` clause. Either may be empty.
pub(super) fn base_and_exclusion(window: &WindowSpec) -> (&str, &str) {
    let name = window.window_name.as_ref().map_or("", |name| name.value.as_str());
    EXCLUSIONS.into_iter().find_map(|suffix| Some((name.strip_suffix(suffix)?, suffix))).unwrap_or((name, ""))
}

/// Splits `text` into tokenized statements at its semicolons, and drops the empty ones. Fails if the text is too long
/// or cannot be tokenized.
pub(crate) fn statements(text: &str) -> Result<Vec<Source<'_>>> {
    if text.len() > MAX_SQL_BYTES {
        return Err(SqlError::limit(format!("it has {} bytes, more than {MAX_SQL_BYTES}", text.len())));
    }
    let mut tokens = Vec::new();
    let mut unread_chars = text.chars();
    let mut location = Location::new(1, 1);
    for token in Tokenizer::new(&Grammar::default(), text).tokenize_with_location().map_err(syntax_error)? {
        let start = text.len() - unread_chars.as_str().len();
        // The tokenizer reports lines and columns, so walk through the text to find the byte range.
        while location < token.span.end
            && let Some(character) = unread_chars.next()
        {
            location = if character == '\n' {
                Location::new(location.line + 1, 1)
            } else {
                Location::new(location.line, location.column + 1)
            };
        }
        // Drop whitespace and comments, except for a comment that names a database, such as `/* sqlite */`.
        if !matches!(token.token, Token::Whitespace(_)) || named_database(&token.token).is_some() {
            tokens.push((token, start..text.len() - unread_chars.as_str().len()));
        }
    }
    let sources = tokens.split(|(token, _)| token.token == Token::SemiColon).map(|tokens| Source {
        text,
        tokens: tokens.iter().filter(|(token, _)| named_database(&token.token).is_none()).cloned().collect(),
        written_for: tokens.iter().find_map(|(token, _)| named_database(&token.token)),
    });
    Ok(sources.filter(|source| !source.tokens.is_empty()).collect())
}

impl<'a> Source<'a> {
    /// The number of tokens in the statement.
    pub fn len(&self) -> usize {
        self.tokens.len()
    }

    /// The text of the token at this index, or an empty string if the index is out of range.
    pub fn token(&self, at: usize) -> &'a str {
        self.tokens.get(at).map_or("", |(_, place)| &self.text[place.clone()])
    }

    /// The original text of a range of tokens, including the whitespace and comments between them.
    pub fn text(&self, tokens: Range<usize>) -> &'a str {
        let tokens = self.tokens.get(tokens).unwrap_or_default();
        tokens.first().zip(tokens.last()).map_or("", |((_, first), (_, last))| &self.text[first.start..last.end])
    }

    /// Returns the text of a range of tokens as a separate statement. If a comment names the database of this
    /// statement, as `/* sqlite */` does, the result begins with such a comment.
    pub fn part(&self, tokens: Range<usize>) -> String {
        self.written_for.map(|name| format!("/* {name} */ ")).unwrap_or_default() + self.text(tokens)
    }

    /// The text of each token: quoted tokens without their quotes, and all others in lower case.
    pub fn words(&self) -> Vec<String> {
        let word = |(token, place): &(TokenWithSpan, Range<usize>)| match &token.token {
            Token::Word(word) if word.quote_style.is_some() => word.value.clone(),
            Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) => text.clone(),
            _ => self.text[place.clone()].to_ascii_lowercase(),
        };
        self.tokens.iter().map(word).collect()
    }

    /// Parses the query from token `index` on. With `is_sqlite`, `||` binds tighter than arithmetic, as in SQLite.
    pub fn query(&self, mut index: usize, is_sqlite: bool) -> Result<Box<Query>> {
        let mut tokens = Vec::new();
        // First rewrite the tokens of constructs that the parser would reject or misread.
        while let Some((token, byte_range)) = self.tokens.get(index) {
            let mut token = token.clone();
            let previous_token = self.token(index.wrapping_sub(1));
            match &mut token.token {
                // The parser lacks `NOT GLOB`, so `GLOB` is parsed as `RLIKE`, which neither database uses.
                Token::Word(word) if word.keyword == Keyword::GLOB => word.keyword = Keyword::RLIKE,
                // `RLIKE` and `TOP` are keywords only in other databases, so treat them as ordinary names.
                Token::Word(word) if matches!(word.keyword, Keyword::RLIKE | Keyword::TOP) => {
                    word.keyword = Keyword::NoKeyword
                }
                // Spell `x ISNULL` as `x IS NULL`.
                Token::Word(_) if listed(self.token(index), "isnull") && !listed(previous_token, "as") => {
                    tokens.push(TokenWithSpan::new(Token::make_keyword("IS"), token.span));
                    token.token = Token::make_keyword("NULL");
                }
                // PostgreSQL allows an empty select list in `EXISTS (SELECT FROM …)`, so supply one.
                Token::Word(word)
                    if word.keyword == Keyword::FROM
                        && listed(previous_token, "select")
                        && listed(self.token(index.wrapping_sub(3)), "exists") =>
                {
                    tokens.push(TokenWithSpan::new(Token::make_keyword("NULL"), token.span));
                }
                // The parser lacks a window frame's `EXCLUDE` clause, so move the clause into the window's name.
                Token::Word(word)
                    if word.keyword == Keyword::EXCLUDE && listed(previous_token, "preceding following row") =>
                {
                    let begins_here = |phrase: &&str| {
                        phrase
                            .split_whitespace()
                            .zip(index..)
                            .all(|(word, word_index)| listed(self.token(word_index), word))
                    };
                    if let Some(exclusion) = EXCLUSIONS.into_iter().find(begins_here) {
                        attach_exclusion(&mut tokens, exclusion)
                            .ok_or_else(|| syntax_error("EXCLUDE is outside a window"))?;
                        index += exclusion.split_whitespace().count();
                        continue;
                    }
                }
                // A bare `?` is PostgreSQL's JSON operator, not a parameter.
                Token::Placeholder(mark) if mark == "?" => token.token = Token::Question,
                // Brackets are SQLite's way to quote a name, as in `[name]`, unless they are an array subscript.
                Token::LBracket
                    if self.text[..byte_range.start].ends_with([' ', '\t', '\n', '(', ',', '.'])
                        && self.token(index + 1).starts_with(char::is_alphabetic)
                        && !listed(previous_token, "array") =>
                {
                    let end = (index..self.len()).find(|end| self.token(*end) == "]");
                    let end = end.ok_or_else(|| syntax_error("\"]\" is missing"))?;
                    token.token = Token::make_word(self.text(index + 1..end), Some('`'));
                    index = end;
                }
                _ => {}
            }
            tokens.push(token);
            index += 1;
        }

        // Then parse the rewritten tokens, which must form exactly one query.
        let grammar = Grammar { is_sqlite, ..Grammar::default() };
        let mut parser = Parser::new(&grammar).with_recursion_limit(MAX_NESTING).with_tokens_with_locations(tokens);
        let query = parser.parse_query().and_then(|query| parser.expect_token(&Token::EOF).map(|_| query));
        query.map_err(|error| match error {
            ParserError::RecursionLimitExceeded => too_deep(),
            ParserError::TokenizerError(problem) | ParserError::ParserError(problem) => syntax_error(problem),
        })
    }

    /// The original text of each item of a select list. SQLite uses that text as the result column's name.
    pub fn items(&self, select: &Select) -> Vec<&'a str> {
        // The first item begins after `SELECT` and an optional `DISTINCT` or `ALL`.
        let mut item_start =
            self.tokens.partition_point(|(token, _)| token.span.start <= select.select_token.0.span.start);
        item_start += usize::from(listed(self.token(item_start), "distinct all"));
        let mut items = Vec::new();
        let mut depth = 0;
        let remaining_indexes = item_start..=self.len();
        for index in remaining_indexes {
            let token = self.token(index);
            // A comma or the next clause ends an item. The keywords in `IS DISTINCT FROM` and `WITHIN GROUP`, or after
            // `AS`, do not.
            let ends_item = || {
                listed(token, ", ) from where group having order limit union except intersect")
                    && !listed(self.token(index - 1), "distinct within as")
            };
            if index == self.len() || (depth == 0 && ends_item()) {
                items.push(self.text(item_start..index));
                item_start = index + 1;
                if token != "," {
                    break;
                }
            }
            depth += i32::from(matches!(token, "(" | "[")) - i32::from(matches!(token, ")" | "]"));
        }
        items
    }
}

pub(super) fn too_deep() -> SqlError {
    SqlError::limit("an expression is too large, or nests too deeply")
}

/// Whether `word` is one of the space-separated words in `list`, ignoring ASCII case.
pub(super) fn listed(word: &str, list: &str) -> bool {
    list.split(' ').any(|known| known.eq_ignore_ascii_case(word))
}

/// An identifier as PostgreSQL reads it: unchanged if it is quoted, and otherwise in lower case.
pub(super) fn folded(name: &Ident) -> String {
    if name.quote_style.is_some() { name.value.clone() } else { name.value.to_ascii_lowercase() }
}

/// Splits a qualified name into its schema, which may be empty, and its last part, both in lower case.
pub(super) fn split_name(name: &ObjectName) -> (String, String) {
    let mut parts = name.0.iter().rev().filter_map(|part| Some(part.as_ident()?.value.to_ascii_lowercase()));
    let last = parts.next().unwrap_or_default();
    (parts.next().unwrap_or_default(), last)
}

/// The last part of a qualified name, in lower case.
pub(super) fn unqualified(name: &ObjectName) -> String {
    let (_schema, last) = split_name(name);
    last
}
