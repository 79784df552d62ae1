//! ② Finds conditions on a version that SQLite does not pass to a scan. They would be tried on the current version alone.

use super::plan::is_version;
use crate::catalog::tokens::{bare_name, tokens};

const CLAUSES: &[&str] = &["select", "from", "join", "on", "using", "where", "group", "having", "order", "limit"];
/// What can stand before and after a column that is itself compared.
const BEFORE: &[&str] = &["where", "on", "and", "or", "between", "(", ",", "=", "==", "<", "<=", ">", ">=", "!=", "<>"];
const NEVER_AFTER: &[&str] = &["not", "like", "glob", "regexp", "as", "+", "-", "*", "/", "%", "|", "&"];

/// Whether a version column is in `HAVING`, or inside an expression in `WHERE` or `ON`.
pub(super) fn has_version_condition(sql: &str) -> bool {
    let sql = sql.to_ascii_lowercase();
    // In `f."version"`, the table is a token of its own.
    let words: Vec<&str> = tokens(&sql).into_iter().map(|(_, word)| word).filter(|word| !word.ends_with('.')).collect();
    let word = |index: usize| words.get(index).copied().unwrap_or_default();
    // The clause, and whether this is inside a call or a negation; the same for the enclosing parentheses.
    let (mut clause, mut is_nested, mut outer) = ("", false, Vec::new());
    for index in 0..words.len() {
        let before = word(index.wrapping_sub(1));
        let is_operand = BEFORE.contains(&before) || before.starts_with('"');
        match word(index) {
            "(" => {
                outer.push((clause, is_nested));
                is_nested |= !is_operand;
            }
            ")" => (clause, is_nested) = outer.pop().unwrap_or_default(),
            keyword if CLAUSES.contains(&keyword) => (clause, is_nested) = (keyword, false),
            column if is_version(bare_name(column)) => {
                let is_direct = is_operand && !is_nested && !NEVER_AFTER.contains(&word(index + 1));
                if clause == "having" || (["where", "on"].contains(&clause) && !is_direct) {
                    return true;
                }
            }
            _ => {}
        }
    }
    false
}
