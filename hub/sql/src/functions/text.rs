//! PostgreSQL's functions of text, `LIKE` and regular expressions.

use std::sync::Arc;

use regex::{Captures, Regex, RegexBuilder};
use rusqlite::types::Value;

use super::call::{Call, Function, MAX_REGEX_BYTES, check_size, in_range};
use crate::error::{Result, SqlError};
use crate::values::json_array;

/// The maximum length of a pattern, the same as for SQLite's own `LIKE`. It bounds the time of a match.
const MAX_PATTERN_BYTES: usize = 256;
/// The limit on the total bytes that one call searches. Each search for a further match may read the whole rest of the
/// text.
const MAX_SEARCHED_BYTES: usize = 64 * 1024 * 1024;

pub(super) const FUNCTIONS: &[Function] = &[
    ("fv_lower", 1, |call| Ok(call.text(0).chars().map(lower).collect::<String>().into())),
    ("fv_upper", 1, |call| Ok(call.text(0).chars().map(upper).collect::<String>().into())),
    ("fv_initcap", 1, |call| {
        let mut in_word = false;
        let cased = |c: char| if std::mem::replace(&mut in_word, c.is_alphanumeric()) { lower(c) } else { upper(c) };
        Ok(call.text(0).chars().map(cased).collect::<String>().into())
    }),
    ("fv_reverse", 1, |call| Ok(call.text(0).chars().rev().collect::<String>().into())),
    ("fv_substr", 3, |call| {
        let start = call.integer(1)?.saturating_sub(1);
        let count = call.integer(2)?;
        in_range((count >= 0).then(|| slice(call, start, start.saturating_add(count))))
    }),
    ("fv_left", 2, |call| {
        call.integer(1).map(|count| slice(call, 0, if count < 0 { length(call) + count } else { count }))
    }),
    ("fv_right", 2, |call| {
        let count = call.integer(1)?;
        Ok(slice(call, if count < 0 { count.saturating_neg() } else { length(call) - count }, i64::MAX))
    }),
    ("fv_padding", 3, |call| {
        let count = call.integer(1)?.saturating_sub(length(call)).max(0) as usize;
        check_size(count)?;
        Ok(call.text(2).chars().cycle().take(count).collect::<String>().into())
    }),
    ("fv_repeat", 2, |call| {
        let text = call.text(0);
        let count = call.integer(1)?.max(0) as usize;
        check_size(text.len().saturating_mul(count))?;
        Ok(text.repeat(count).into())
    }),
    ("fv_split_part", 3, |call| {
        let text = call.text(0);
        let number = call.integer(2)?;
        let mut parts = split(&text, &call.text(1)).into_iter();
        let skipped = in_range(number.unsigned_abs().checked_sub(1))?;
        let part = if number < 0 { parts.nth_back(skipped as usize) } else { parts.nth(skipped as usize) };
        Ok(part.unwrap_or_default().to_owned().into())
    }),
    ("fv_split", 2, |call| array(split(&call.text(0), &call.text(1)).into_iter().map(Some))),
    ("fv_like", 4, |call| {
        let ignores_case = call.integer(3)? != 0;
        let is_same = |one, other| one == other || (ignores_case && lower(one) == lower(other));
        Ok(like(&call.text(0), &pattern(call, 1)?, is_same).into())
    }),
    // Converts a pattern to one for SQLite's `LIKE`, which the file index can use. The new pattern matches at least the
    // same texts.
    ("fv_loose_pattern", 2, |call| {
        let loose = |piece| match piece {
            Piece::Any => '%',
            Piece::Character(c) if c.is_ascii() || (c.to_lowercase().eq([c]) && c.to_uppercase().eq([c])) => c,
            _ => '_',
        };
        Ok(pattern(call, 0)?.into_iter().map(loose).collect::<String>().into())
    }),
    ("fv_regexp_like", 3, |call| Ok(regex(call)?.is_match(&call.text(0)).into())),
    ("fv_regexp_match", 3, |call| match regex(call)?.captures(&call.text(0)) {
        Some(groups) => array(groups.iter().skip((groups.len() > 1).into()).map(|group| Some(group?.as_str()))),
        None => Ok(Value::Null),
    }),
    ("fv_regexp_replace", 4, replace),
    ("fv_regexp_count", 3, |call| Ok((for_each_match(call, usize::MAX, |_| Ok(()))? as i64).into())),
    ("fv_regexp_split", 3, split_at_matches),
];

/// Returns `original` in another case, given its case mapping `mapped`.
///
/// `original` is kept if the mapping has several characters, or if only one of the two is ASCII. The file index assumes
/// that a change of case never crosses between ASCII and non-ASCII.
fn recased(original: char, mut mapped: impl Iterator<Item = char>) -> char {
    match (mapped.next(), mapped.next()) {
        (Some(only), None) if only.is_ascii() == original.is_ascii() => only,
        _ => original,
    }
}

fn lower(character: char) -> char {
    recased(character, character.to_lowercase())
}

fn upper(character: char) -> char {
    recased(character, character.to_uppercase())
}

/// The number of characters in the first argument.
fn length(call: &Call<'_>) -> i64 {
    call.text(0).chars().count() as i64
}

/// The characters of the first argument from `start` up to `end`, counted from 0. Bounds outside the text are clamped.
fn slice(call: &Call<'_>, start: i64, end: i64) -> Value {
    call.text(0).chars().take(end.max(0) as usize).skip(start.max(0) as usize).collect::<String>().into()
}

/// Splits as PostgreSQL does: an empty text has no parts, and an empty separator does not split.
fn split<'a>(text: &'a str, separator: &str) -> Vec<&'a str> {
    match (text, separator) {
        ("", _) => Vec::new(),
        (_, "") => vec![text],
        _ => text.split(separator).collect(),
    }
}

/// Builds an array of texts as JSON, unless it would be too large. `None` becomes NULL.
fn array<'a>(items: impl Iterator<Item = Option<&'a str>> + Clone) -> Result<Value> {
    // In JSON, each item also takes two quotes and a comma.
    check_size(items.clone().map(|item| item.map_or(0, str::len) + "\"\",".len()).sum())?;
    Ok(json_array(items.map(|item| item.map(str::to_owned).into()).collect()).into())
}

/// One element of a `LIKE` pattern: `%`, `_`, or a literal character.
#[derive(Clone, Copy)]
enum Piece {
    Any,
    One,
    Character(char),
}

/// Parses the `LIKE` pattern in argument `index`. The following argument is its escape character.
fn pattern(call: &Call<'_>, index: usize) -> Result<Vec<Piece>> {
    let text = call.text(index);
    let escape = call.text(index + 1).chars().next();
    if text.len() > MAX_PATTERN_BYTES {
        return Err(SqlError::data(format!("a LIKE pattern is too large: it has more than {MAX_PATTERN_BYTES} bytes")));
    }
    let mut pieces = Vec::new();
    let mut characters = text.chars();
    let trailing_escape_error =
        || SqlError::data(format!("the pattern '{text}' ends with its escape character: write that twice"));
    while let Some(character) = characters.next() {
        pieces.push(match character {
            _ if Some(character) == escape => Piece::Character(characters.next().ok_or_else(trailing_escape_error)?),
            '%' => Piece::Any,
            '_' => Piece::One,
            _ => Piece::Character(character),
        });
    }
    Ok(pieces)
}

/// Whether the whole `text` matches a `LIKE` pattern, with `is_same` comparing two characters.
fn like(text: &str, pattern: &[Piece], is_same: impl Fn(char, char) -> bool) -> bool {
    // After a mismatch, backtrack and let the most recent `%` consume one more character. `last_wildcard` holds the
    // text and the pattern position from which matching then resumes.
    let mut rest = text.chars();
    let mut position = 0;
    let mut last_wildcard = None;
    loop {
        let piece = pattern.get(position);
        position += 1;
        if let Some(Piece::Any) = piece {
            last_wildcard = Some((rest.clone(), position));
            continue;
        }
        match (piece, rest.next(), &mut last_wildcard) {
            (piece, None, _) => return piece.is_none(),
            (Some(Piece::One), ..) => {}
            (Some(Piece::Character(pattern_char)), Some(text_char), _) if is_same(*pattern_char, text_char) => {}
            (.., Some((resume_text, resume_position))) => {
                resume_text.next();
                rest = resume_text.clone();
                position = *resume_position;
            }
            (.., None) => return false,
        }
    }
}

/// Compiles the regular expression in the second argument, with the flags in the third. SQLite caches the result
/// between rows. As in PostgreSQL, `.` also matches a newline.
fn regex(call: &Call<'_>) -> Result<Arc<Regex>> {
    let flags = call.text(2);
    if flags.contains(|flag| !"gi".contains(flag)) {
        return Err(SqlError::data(format!("the flags '{flags:.20}' are not supported: write g, i or both")));
    }
    let source = format!("(?s{}){}", if flags.contains('i') { "i" } else { "" }, call.text(1));
    if let Some(cached) = call.0.get_aux::<Regex>(1).ok().flatten().filter(|cached| cached.as_str() == source) {
        return Ok(cached);
    }
    let regex = RegexBuilder::new(&source).size_limit(MAX_REGEX_BYTES).build();
    let regex = regex.map_err(|error| SqlError::data(error.to_string()))?;
    call.0.set_aux(1, regex).map_err(|error| SqlError::data(error.to_string()))
}

/// Searches the first argument for the regular expression in the second, visits up to `max_matches` matches, and
/// returns their number. As in PostgreSQL, an empty match can directly follow another match.
fn for_each_match(
    call: &Call<'_>,
    max_matches: usize,
    mut visit: impl FnMut(Captures<'_>) -> Result<()>,
) -> Result<usize> {
    let text = call.text(0);
    let regex = regex(call)?;
    // At worst, each match reads the whole text and the last argument, which is the replacement if there is one.
    let bytes_per_match = text.len() + call.text(call.0.len() - 1).len();
    let mut search_start = 0;
    let mut match_count = 0;
    while match_count < max_matches
        && search_start <= text.len()
        && let Some(groups) = regex.captures_at(&text, search_start)
    {
        if match_count * bytes_per_match > MAX_SEARCHED_BYTES {
            let advice = "write replace() or string_to_array()";
            return Err(SqlError::data(format!("too many matches in a text of {} bytes: {advice}", text.len())));
        }
        search_start = groups.get_match().end();
        // Skip one character after an empty match, or the search would find it again.
        if groups.get_match().is_empty() {
            search_start += text[search_start..].chars().next().map_or(1, char::len_utf8);
        }
        match_count += 1;
        visit(groups)?;
    }
    Ok(match_count)
}

/// Implements `regexp_split_to_array`: the parts of the text between the matches.
fn split_at_matches(call: &Call<'_>) -> Result<Value> {
    let text = call.text(0);
    let mut parts = Vec::new();
    let mut part_start = 0;
    for_each_match(call, usize::MAX, |groups| {
        let separator = groups.get_match();
        // An empty match does not split the text at its start or end, or directly after another match.
        if separator.start() < text.len() && separator.end() > part_start {
            parts.push(&text[part_start..separator.start()]);
            part_start = separator.end();
        }
        Ok(())
    })?;
    array(parts.into_iter().chain([&text[part_start..]]).map(Some))
}

/// Implements `regexp_replace`: replaces the first match, or every match if the flags include `g`.
fn replace(call: &Call<'_>) -> Result<Value> {
    let text = call.text(0);
    let replacement = call.text(3);
    let mut out = String::new();
    let mut copied = 0;
    for_each_match(call, if call.text(2).contains('g') { usize::MAX } else { 1 }, |groups| {
        out += &text[copied..groups.get_match().start()];
        copied = groups.get_match().end();
        expand(&replacement, &groups, &mut out)
    })?;
    Ok((out + &text[copied..]).into())
}

/// Appends `replacement` to `out`, with `\1` to `\9` replaced by those groups, `\&` by the whole match, and `\\` by a
/// backslash.
fn expand(replacement: &str, groups: &Captures<'_>, out: &mut String) -> Result<()> {
    let mut characters = replacement.chars().peekable();
    while let Some(next) = characters.next() {
        // If `next` is a backslash that begins an escape, consume the escaped character too. `&` stands for group 0.
        match characters.next_if(|after| next == '\\' && matches!(after, '1'..='9' | '&' | '\\')) {
            None | Some('\\') => out.push(next),
            Some(group) => out.extend(groups.get(group.to_digit(10).unwrap_or(0) as usize).map(|found| found.as_str())),
        }
        check_size(out.len())?;
    }
    Ok(())
}
