//! Translates comparisons, patterns and arithmetic.

use sqlparser::ast::{BinaryOperator, Expr, Function, FunctionArguments, InTarget, Query, UnaryOperator};

use super::from::plain_arguments;
use super::syntax::{listed, unqualified};
use super::translator::{Origin, Relation, Translator, Typed, joined, mismatch, refuse};
use crate::error::Result;
use crate::functions::collations::begins_with_date;
use crate::types::Type;

const COMPARISONS: &str = "= <> < <= > >=";

/// The SQL prefix that negates a test if `is_negated`, and otherwise an empty string.
fn not(is_negated: bool) -> &'static str {
    if is_negated { "NOT " } else { "" }
}

/// Wraps an SQL condition in parentheses, and marks it as a boolean value.
fn boolean(sql: &str) -> Typed {
    Typed::new(format!("({sql})"), Type::Boolean)
}

/// Whether a value may hold a time although its type is text or unknown. Examples are a literal that begins with a
/// date, the result of `strftime`, and the text column `usage.day`.
fn may_be_time(value: &Typed) -> bool {
    match &value.origin {
        Origin::Literal(text) => begins_with_date(text),
        Origin::Computed | Origin::Parameter(_) | Origin::Column("day") => {
            matches!(value.kind, Type::Text | Type::Unknown)
        }
        _ => false,
    }
}

/// Extracts the argument of `LIKE ALL (…)`, which the parser reads as a call of a function named `all`.
fn argument_of_all(pattern: &Expr) -> Option<&Expr> {
    let Expr::Function(Function { name, args: FunctionArguments::List(list), .. }) = pattern else { return None };
    let mut arguments = plain_arguments(&list.args).ok()?;
    if arguments.len() == 1 && unqualified(name) == "all" { arguments.pop() } else { None }
}

/// Gives the column `usage.day` the type of a date, although it is declared as text.
fn dated(value: Typed) -> Typed {
    if value.origin == Origin::Column("day") { Typed { kind: Type::Date, ..value } } else { value }
}

impl Translator<'_> {
    /// Translates a test such as `IS NULL`, `BETWEEN`, `IN` or `LIKE`. Any other expression is refused.
    pub(super) fn predicate(&mut self, expr: &Expr) -> Result<String> {
        // The simple `IS …` tests yield their operand and keywords, which the last line joins. All other tests return
        // their complete SQL directly.
        let (operand, test) = match expr {
            Expr::IsNull(operand) | Expr::IsUnknown(operand) => (operand, "NULL"),
            Expr::IsNotNull(operand) | Expr::IsNotUnknown(operand) => (operand, "NOT NULL"),
            Expr::IsTrue(operand) => (operand, "TRUE"),
            Expr::IsNotTrue(operand) => (operand, "NOT TRUE"),
            Expr::IsFalse(operand) => (operand, "FALSE"),
            Expr::IsNotFalse(operand) => (operand, "NOT FALSE"),
            // SQLite's `IS` and `IS NOT` compare any two values, and treat two NULLs as equal.
            Expr::IsDistinctFrom(left, right) => return self.comparison(left, "IS NOT", right),
            Expr::IsNotDistinctFrom(left, right) => return self.comparison(left, "IS", right),
            Expr::Exists { subquery, negated } => {
                return Ok(format!("{}EXISTS ({})", not(*negated), self.query(subquery, None)?.sql));
            }
            Expr::Between { expr, negated, low, high } => {
                let (value, bounds) = self.compared(expr, &[low, high])?;
                return Ok(format!("{value} {}BETWEEN {}", not(*negated), bounds.join(" AND ")));
            }
            Expr::In { expr, target, negated, .. } => {
                let (value, set) = match target {
                    InTarget::List(items) => self
                        .compared(expr, &items.iter().collect::<Vec<_>>())
                        .map(|(value, items)| (value, items.join(", ")))?,
                    InTarget::Subquery(query) => self.compared_with_rows(expr, query)?,
                    InTarget::Table { name, args: None } => {
                        (self.expression(expr)?.collated(), format!("SELECT * FROM {}", self.table(name).sql))
                    }
                    _ => return refuse(&"IN with a function", "IN (SELECT …)"),
                };
                return Ok(format!("{value} {}IN ({set})", not(*negated)));
            }
            Expr::AnyOp { left, compare_op, right, .. } => {
                let is_all = false;
                return self.quantified(left, &compare_op.to_string(), right, is_all);
            }
            Expr::AllOp { left, compare_op, right } => {
                let is_all = true;
                return self.quantified(left, &compare_op.to_string(), right, is_all);
            }
            Expr::Like { negated, any, expr: text, pattern, escape_char }
            | Expr::ILike { negated, any, expr: text, pattern, escape_char } => {
                let ignores_case = matches!(expr, Expr::ILike { .. });
                // `LIKE ANY` and `LIKE ALL` are translated by `quantified`, which needs an operator. PostgreSQL's
                // operator for LIKE is `~~`, with a leading `!` for NOT and a trailing `*` for ILIKE.
                let all_argument = argument_of_all(pattern);
                if *any || all_argument.is_some() {
                    let operator =
                        format!("{}~~{}", if *negated { "!" } else { "" }, if ignores_case { "*" } else { "" });
                    return self.quantified(text, &operator, all_argument.unwrap_or(pattern), !any);
                }
                return Ok(format!(
                    "{}({})",
                    not(*negated),
                    self.like(text, pattern, escape_char.as_deref(), ignores_case)?
                ));
            }
            // These are SQLite's `REGEXP` and `GLOB`. `Source::query` has `GLOB` parsed as `RLIKE`.
            Expr::RLike { negated, expr, pattern, regexp } => {
                self.found.sqlite_spelling = true;
                let operator = if *regexp { "REGEXP" } else { "GLOB" };
                return Ok(format!(
                    "{} {}{operator} {}",
                    self.expression(expr)?.sql,
                    not(*negated),
                    self.operand(pattern)?.sql
                ));
            }
            Expr::SimilarTo { .. } => return refuse(&"SIMILAR TO", "LIKE, or ~ with a regular expression"),
            _ => return refuse(expr, "it with the functions and operators in the manual's SQL reference"),
        };
        Ok(format!("{} IS {test}", self.expression(operand)?.sql))
    }

    /// Translates `left OPERATOR right`, with both sides converted to comparable types.
    fn comparison(&mut self, left: &Expr, operator: &str, right: &Expr) -> Result<String> {
        let (left, right) = self.compared(left, &[right])?;
        Ok(format!("{left} {operator} {}", right.concat()))
    }

    /// Translates the operands of a comparison, which are values or rows. Returns the SQL of `left` and of each of the
    /// `others`.
    pub(super) fn compared(&mut self, left: &Expr, others: &[&Expr]) -> Result<(String, Vec<String>)> {
        let mut rows = vec![self.row(left)?];
        for other in others {
            rows.push(if matches!(other, Expr::Tuple(_)) { self.row(other)? } else { vec![self.operand(other)?] });
        }
        let mut texts = self.align_rows(rows)?.into_iter().map(|row| format!("({})", joined(&row)));
        Ok((texts.next().unwrap_or_default(), texts.collect()))
    }

    /// Translates the values of a row such as `(a, b)`. Any other expression is a row of one value.
    fn row(&mut self, expr: &Expr) -> Result<Vec<Typed>> {
        self.expressions(if let Expr::Tuple(items) = expr { items } else { std::slice::from_ref(expr) })
    }

    /// Translates `left` and the subquery that it is compared with, as in `IN (SELECT …)`. Returns the SQL of both,
    /// converted to comparable types.
    fn compared_with_rows(&mut self, left: &Expr, query: &Query) -> Result<(String, String)> {
        let left = self.row(left)?;
        let Relation { sql, columns } = self.query(query, None)?;
        let right: Vec<Typed> =
            columns.known.iter().enumerate().map(|(at, (_, value))| value.known_as(format!("_{at}"))).collect();
        let names = joined(&right);
        let rows = self.align_rows(vec![left, right])?;
        let converted = joined(&rows[1]);
        // If a column of the subquery needs a conversion, wrap the subquery in a query that applies it.
        let sql = if converted == names {
            sql
        } else {
            format!("WITH _rows({names}) AS ({sql}) SELECT {converted} FROM _rows")
        };
        Ok((format!("({})", joined(&rows[0])), sql))
    }

    /// Converts the values in each column of `rows` to comparable types. Rows of different lengths are left unchanged,
    /// for SQLite to refuse.
    fn align_rows(&mut self, mut rows: Vec<Vec<Typed>>) -> Result<Vec<Vec<Typed>>> {
        if rows.iter().all(|row| row.len() == rows[0].len()) {
            for index in 0..rows[0].len() {
                let mut column: Vec<Typed> = rows.iter().map(|row| row[index].clone()).collect();
                self.align(&mut column)?;
                rows.iter_mut().zip(column).for_each(|(row, value)| row[index] = value);
            }
        }
        Ok(rows)
    }

    /// Converts values to types that can be compared with each other, and applies the collation to the first value.
    pub(super) fn align(&mut self, values: &mut [Typed]) -> Result<()> {
        // Refuse types that cannot be compared. Untyped literals and parameters do not count, because they adapt to the
        // other values.
        let kinds: Vec<Type> = values.iter().filter(|value| !value.is_untyped()).map(|value| value.kind).collect();
        let temporal_type = kinds.iter().copied().filter(|kind| kind.is_temporal()).reduce(Type::common);
        let has_number = kinds.iter().any(|kind| kind.is_number());
        // Mixed types are allowed in two cases: a tag or a root hash can stand for a version number, and SQLite
        // converts a value to the type of the column that it is compared with.
        let has_version_column =
            values.iter().any(|value| matches!(value.origin, Origin::Column(name) if name.ends_with("version")));
        let has_column = values.iter().any(|value| matches!(value.origin, Origin::Column(_)));
        let has_unconvertible_text =
            kinds.contains(&Type::Text) && self.is_postgres() && !has_column && !self.is_introspection();
        let has_clashing_times = temporal_type == Some(Type::Unknown);
        let has_clashing_number = has_number && (temporal_type.is_some() || has_unconvertible_text);
        if has_clashing_times || has_clashing_number {
            return Err(mismatch("a comparison", values));
        }

        // Choose the common type, and convert each value that needs it. A `continue` leaves a value unchanged.
        let common_type = temporal_type.or_else(|| kinds.iter().copied().reduce(Type::common)).unwrap_or(Type::Unknown);
        let is_time = common_type.is_time() || (!self.is_postgres() && values.iter().all(may_be_time));
        let has_explicit_collation = values.iter().any(|value| value.origin == Origin::Collated);
        for value in &mut *values {
            let target = match &value.origin {
                Origin::Literal(_) if has_version_column => continue,
                // A literal such as `'true'` that is compared with a number is read as a boolean.
                Origin::Literal(text)
                    if common_type.is_number()
                        && text.parse::<f64>().is_err()
                        && self.constant(text, Type::Boolean).is_ok() =>
                {
                    Type::Boolean
                }
                // Leave the literal as text. The collation compares complete times by their values, and an incomplete
                // time, as in `> '2020'`, is compared as a string.
                Origin::Literal(text)
                    if !self.is_postgres()
                        && common_type != Type::Interval
                        && !listed(text, "now today yesterday tomorrow") =>
                {
                    continue;
                }
                // A year or a month, such as `'2020-01'`, stays text under PostgreSQL's rules too.
                Origin::Literal(text)
                    if common_type.is_time() && text.len() <= "2020-01".len() && text.starts_with(['1', '2']) =>
                {
                    continue;
                }
                Origin::Literal(_) if common_type.is_number() => Type::Numeric(None),
                Origin::Literal(_) | Origin::Parameter(_) => common_type,
                _ if common_type == Type::Time && self.is_postgres() && dated(value.clone()).kind.is_time() => {
                    common_type
                }
                _ => continue,
            };
            *value = self.convert(value.clone(), target)?;
        }

        // Apply the common type's collation, unless the query names a collation itself.
        if !has_explicit_collation && let Some(first) = values.first_mut() {
            first.sql = Typed::new(&first.sql, if is_time { Type::Time } else { common_type }).collated();
        }
        Ok(())
    }

    /// Translates a comparison with `ANY` or `ALL` of an array or a subquery.
    fn quantified(&mut self, left: &Expr, operator: &str, right: &Expr, is_all: bool) -> Result<String> {
        self.found.postgres_spelling = true;
        // Express the right side as a query with one row for each item. A NULL array becomes a single NULL item.
        let (value, items_query) = if let Expr::Subquery(query) = right {
            self.compared_with_rows(left, query)?
        } else {
            let left = self.expression(left)?;
            let mut array = self.expression(right)?;
            if array.is_untyped() {
                array = self.convert(array, left.kind.array())?;
            }
            let mut value_and_item = [left, Typed::new("value", array.kind.element().unwrap_or(Type::Unknown))];
            self.align(&mut value_and_item)?;
            (
                value_and_item[0].sql.clone(),
                format!("SELECT {} FROM json_each(coalesce({}, '[null]'))", value_and_item[1].sql, array.sql),
            )
        };
        let item_test = match (operator, is_all) {
            ("=", false) | ("<>", true) => return Ok(format!("{value} {}IN ({items_query})", not(is_all))),
            _ if listed(operator, COMPARISONS) => format!("{value} {operator} _value"),
            _ => self.overloaded(operator, vec![Typed::new(value, Type::Text), Typed::new("_value", Type::Text)])?.sql,
        };
        let test_results = format!("(WITH _items(_value) AS ({items_query}) SELECT {item_test} FROM _items)");
        // `ALL` holds if no test is false (0), and `ANY` if at least one is true (1). If a NULL test leaves the answer
        // open, `IN` returns NULL, as PostgreSQL does.
        Ok(if is_all { format!("0 NOT IN {test_results}") } else { format!("1 IN {test_results}") })
    }

    /// Translates `LIKE` or `ILIKE`. On an indexed column, an exact test is preceded by a looser native `LIKE`, for
    /// which SQLite can use the index.
    fn like(&mut self, text: &Expr, pattern: &Expr, escape: Option<&Expr>, ignores_case: bool) -> Result<String> {
        let text = self.expression(text)?;
        let pattern = self.operand(pattern)?;
        let has_escapes = escape.is_none()
            && matches!(&pattern.origin, Origin::Literal(raw) if raw.contains("\\_") || raw.contains("\\%"));
        self.found.postgres_spelling |= ignores_case || has_escapes;
        let is_indexed = matches!(text.origin, Origin::Column("name" | "path"));
        let escape_sql = escape.map_or(Ok(Typed::literal("\\")), |escape| self.operand(escape))?.sql;
        let text = text.sql;
        let pattern = pattern.sql;
        // Use `fv_like` for ILIKE and for PostgreSQL's case-sensitive LIKE. Otherwise SQLite's own LIKE is exact.
        let exact_test = if self.is_postgres() || ignores_case {
            format!("fv_like({text}, {pattern}, {escape_sql}, {ignores_case})")
        } else if escape.is_some() || has_escapes {
            format!("{text} LIKE {pattern} ESCAPE {escape_sql}")
        } else {
            return Ok(format!("{text} LIKE {pattern}"));
        };
        Ok(if is_indexed {
            format!("{text} LIKE fv_loose_pattern({pattern}, {escape_sql}) AND {exact_test}")
        } else {
            exact_test
        })
    }

    /// Translates `NOT`, a sign, or another prefix operator.
    pub(super) fn unary(&mut self, operator: &UnaryOperator, operand: &Expr) -> Result<Typed> {
        if *operator == UnaryOperator::Not {
            return Ok(boolean(&format!("NOT {}", self.truth(operand)?)));
        }
        // PostgreSQL reads `-2 ^ 2` as `(-2) ^ 2`, but the parser reads it as `-(2 ^ 2)`. Refuse it rather than return
        // a different result.
        if matches!(operand, Expr::BinaryOp { op: BinaryOperator::PGExp, .. }) {
            return refuse(&format!("{operator}{operand}"), "it with parentheses");
        }
        let operator = operator.to_string();
        let value = self.expression(operand)?;
        match operator.as_str() {
            "+" => Ok(Typed::new(format!("(+{})", value.sql), value.kind)),
            "-" | "~" if !value.kind.is_temporal() => {
                Ok(Typed::new(format!("({operator}{})", value.sql), value.kind.common(Type::Small)))
            }
            _ => self.overloaded(&operator, vec![value]),
        }
    }

    /// Translates an infix operator: `AND`, `OR`, a comparison, or a computation.
    pub(super) fn binary(&mut self, left: &Expr, operator: &BinaryOperator, right: &Expr) -> Result<Typed> {
        let operator = match operator {
            BinaryOperator::PGCustomBinaryOperator(parts) => parts.last().cloned().unwrap_or_default(),
            _ => operator.to_string(),
        };
        match operator.as_str() {
            "AND" | "OR" => Ok(boolean(&format!("{} {operator} {}", self.truth(left)?, self.truth(right)?))),
            _ if operator.starts_with("IS") || listed(&operator, COMPARISONS) => {
                Ok(boolean(&self.comparison(left, &operator, right)?))
            }
            _ => {
                let left = self.expression(left)?;
                let right = if listed(&operator, "|| -> ->>") { self.operand(right) } else { self.expression(right) }?;
                self.operation(left, &operator, right)
            }
        }
    }

    /// Applies an infix operator that computes a value, such as `+`, `||` or `->`, to operands that are already
    /// translated.
    pub(super) fn operation(&mut self, left: Typed, operator: &str, right: Typed) -> Result<Typed> {
        let infix =
            |left: Typed, right: Typed, kind| Ok(Typed::new(format!("({} {operator} {})", left.sql, right.sql), kind));
        match operator {
            "||" if [&left, &right].iter().any(|operand| matches!(operand.kind, Type::Array(_) | Type::Json)) => {
                Err(mismatch(operator, &[left, right]))
            }
            "||" => infix(self.as_text(left)?, self.as_text(right)?, Type::Text),
            // Keep SQLite's own JSON operator if the left side is not typed as JSON, or the right side is a path
            // (`'$…'`).
            "->" | "->>" if left.kind != Type::Json || right.sql.starts_with("'$") => infix(left, right, Type::Unknown),
            "&" | "|" | "<<" | ">>" => infix(left, right, Type::Integer),
            "+" | "-" | "*" | "/" | "%" => self.arithmetic(dated(left), operator, dated(right)),
            "^" => {
                self.found.postgres_spelling = true;
                self.call("power", vec![left, right])
            }
            _ => self.overloaded(operator, vec![left, right]),
        }
    }

    /// Casts a value to text under PostgreSQL's rules. SQLite converts implicitly, so its rules leave the value
    /// unchanged.
    pub(super) fn as_text(&mut self, value: Typed) -> Result<Typed> {
        if self.is_postgres() { self.convert(value, Type::Text) } else { Ok(value) }
    }

    /// Converts an operand of arithmetic to a number. `other_type` is the type of the other operand.
    pub(super) fn as_number(&mut self, value: Typed, other_type: Type) -> Result<Typed> {
        if value.kind.is_number() {
            return Ok(value);
        }
        match &value.origin {
            // Under PostgreSQL's rules, a literal that is not an integer is read as a decimal number.
            Origin::Literal(text) if self.is_postgres() && text.parse::<i64>().is_err() => {
                self.convert(value, Type::Numeric(None))
            }
            // Any other untyped value takes the other operand's type, without its fixed number of decimal places.
            _ if value.is_untyped() && other_type.is_number() && self.is_postgres() => self
                .convert(value, if matches!(other_type, Type::Numeric(_)) { Type::Numeric(None) } else { other_type }),
            _ => Ok(Typed::new(format!("fv_number({})", value.sql), Type::Unknown)),
        }
    }

    /// Translates `+`, `-`, `*`, `/` or `%`, and derives the result's type. Under PostgreSQL's rules, a division by
    /// zero fails instead of returning NULL.
    fn arithmetic(&mut self, left: Typed, operator: &str, right: Typed) -> Result<Typed> {
        // Arithmetic on other types, such as times and intervals, is looked up in the table of signatures.
        if [left.kind, right.kind].iter().any(|kind| !kind.is_number() && !matches!(kind, Type::Text | Type::Unknown)) {
            return self.overloaded(operator, vec![left, right]);
        }
        let left = self.as_number(left, right.kind)?;
        let right = self.as_number(right, left.kind)?;
        // `Numeric` holds the number of decimal places: a quotient's is unknown, and a product's is the sum of both.
        let kind = match (left.kind.common(right.kind).common(Type::Small), operator) {
            (Type::Numeric(_), "/") => Type::Numeric(None),
            (Type::Numeric(_), "*") => Type::Numeric(
                left.kind.places().zip(right.kind.places()).and_then(|(one, other)| one.checked_add(other)),
            ),
            (kind, _) => kind,
        };
        let left_sql = left.sql;
        let right_sql = right.sql;
        let sql = match operator {
            "/" if self.is_postgres() && matches!(kind, Type::Numeric(_) | Type::Real) => {
                format!("fv_divide({left_sql} + 0.0, {right_sql})")
            }
            "/" if self.is_postgres() => format!("fv_divide({left_sql}, {right_sql})"),
            "%" if self.is_postgres() => format!("fv_remainder({left_sql}, {right_sql})"),
            _ => format!("({left_sql} {operator} {right_sql})"),
        };
        // Round to the known number of decimal places, so that 0.1 + 0.2 is exactly 0.3.
        let sql = if let Type::Numeric(Some(places @ 1..)) = kind { format!("fv_round({sql}, {places})") } else { sql };
        Ok(Typed::new(sql, kind))
    }
}
