//! Translates expressions: names, literals, casts and the forms that have keywords.

use sqlparser::ast::{
    AccessExpr, CaseWhen, CastKind, CeilFloorKind, DataType, DateTimeField, Expr, Ident, Interval, Query, SelectItem,
    SetExpr, Subscript, TrimWhereField, Value,
};

use super::syntax::{folded, listed, syntax_error, unqualified};
use super::translator::{Origin, Relation, Scope, Translator, Typed, joined, quote_name, refuse};
use crate::error::{Result, SqlError, state};
use crate::types::Type;

const MAX_PARAMETERS: usize = 999;

/// Returns the type for a name from another SQL dialect, such as `tinyint`. Only names that SQLite's `CAST` treats as
/// intended are listed: it would turn `string` and `uuid` values into numbers.
fn foreign_type(name: &str) -> Option<Type> {
    let all = [
        (Type::Integer, "tinyint mediumint int16 int32 int64 hugeint ubigint uint32 uint64"),
        (Type::Real, "float32 float64"),
        (Type::Numeric(None), "number num dec long signed unsigned"),
        (Type::Text, "clob nchar nvarchar varchar2 tinytext mediumtext longtext"),
    ];
    all.into_iter().find_map(|(kind, names)| listed(name, names).then_some(kind))
}

/// The column's name, if the expression is just a reference to a column.
pub(super) fn last_name(expr: &Expr) -> Option<&Ident> {
    match expr {
        Expr::Identifier(name) => Some(name),
        Expr::CompoundIdentifier(parts) => parts.last(),
        Expr::Nested(inner) => last_name(inner),
        _ => None,
    }
}

/// Whether a column name ends in `version`, ignoring case.
pub(super) fn is_version(name: &Ident) -> bool {
    name.value.to_ascii_lowercase().ends_with("version")
}

/// Splits a written type into its lower-case name and its numeric modifiers: `pg_catalog.numeric(10, 2)` becomes
/// `numeric` and `[10, 2]`.
fn type_name(written: &DataType) -> (String, Vec<u16>) {
    let text = written.to_string().to_ascii_lowercase().replace('"', "").replace("pg_catalog.", "");
    let mut parts = text.split(['(', ')']);
    let [before, numbers, after] = [(); 3].map(|()| parts.next().unwrap_or_default());
    ([before, after].concat(), numbers.split(',').filter_map(|number| number.trim().parse().ok()).collect())
}

fn trim_function(side: Option<&TrimWhereField>) -> &'static str {
    match side {
        Some(TrimWhereField::Leading) => "ltrim",
        Some(TrimWhereField::Trailing) => "rtrim",
        _ => "btrim",
    }
}

/// The name that PostgreSQL gives a result column.
pub(super) fn column_name(expr: &Expr) -> String {
    let of_type = |written| {
        let (name, _) = type_name(written);
        let name = name.replace("[]", "");
        match Type::named(&name) {
            Some(kind) if !listed(&name, "jsonb varchar") => kind.info().name.into(),
            _ => name,
        }
    };
    own_name(expr).unwrap_or_else(|| match expr {
        Expr::Nested(inner) => column_name(inner),
        Expr::Cast { data_type, .. } => of_type(data_type),
        Expr::TypedString(typed) => of_type(&typed.data_type),
        Expr::Interval(_) => "interval".into(),
        Expr::Case { .. } => "case".into(),
        _ => "?column?".into(),
    })
}

/// Returns the result column name that PostgreSQL derives from an expression's column, function or keyword. Such a name
/// survives a cast. `None` if the expression has none, as for `1 + 2`.
fn own_name(expr: &Expr) -> Option<String> {
    Some(match expr {
        Expr::Nested(expr)
        | Expr::Cast { expr, .. }
        | Expr::Collate { expr, .. }
        | Expr::Case { else_result: Some(expr), .. } => own_name(expr)?,
        Expr::CompoundFieldAccess { root, access_chain } => match access_chain.first()? {
            AccessExpr::Dot(field) => own_name(field)?,
            AccessExpr::Subscript(_) => own_name(root)?,
        },
        Expr::Function(call) => unqualified(&call.name),
        Expr::Extract { .. } => "extract".into(),
        Expr::Ceil { .. } => "ceil".into(),
        Expr::Floor { .. } => "floor".into(),
        Expr::Position { .. } => "position".into(),
        Expr::Substring { shorthand, .. } => if *shorthand { "substr" } else { "substring" }.into(),
        Expr::Trim { trim_where, .. } => trim_function(trim_where.as_ref()).into(),
        Expr::AtTimeZone { .. } => "timezone".into(),
        Expr::Exists { negated: false, .. } => "exists".into(),
        Expr::Array(_) => "array".into(),
        Expr::Subquery(query) => match query.body.as_select()?.projection.first()? {
            SelectItem::UnnamedExpr(expr) => column_name(expr),
            SelectItem::ExprWithAlias { alias, .. } => folded(alias),
            _ => return None,
        },
        _ => folded(last_name(expr)?),
    })
}

/// Looks up a column, optionally of `table`, in one scope. Returns `None` if the scope does not have it.
///
/// If the name is ambiguous or the scope's columns are not all known, returns `original_reference`, as the user
/// wrote it, for SQLite to resolve.
fn resolve(scope: &Scope, table: Option<&str>, name: &str, original_reference: &Typed) -> Option<Typed> {
    let find_table = |wanted: &str| scope.tables.iter().find(|(table_name, _)| table_name.eq_ignore_ascii_case(wanted));
    let columns = match table {
        Some(table) => &find_table(table)?.1,
        None => &scope.all,
    };
    let mut matching_columns = columns.known.iter().filter(|(column_name, _)| column_name.eq_ignore_ascii_case(name));
    match (matching_columns.next(), matching_columns.next()) {
        (Some((_, value)), None) => Some(value.clone()),
        (Some(_), _) if table.is_none() && scope.tables.len() > 1 => Some(original_reference.clone()),
        (Some(_), _) => columns.get(name).cloned(),
        _ if columns.is_open => Some(original_reference.clone()),
        _ if table.is_some() => None,
        // No column has this name. It may be the alias of a set-returning function, which also names its only column,
        // or an alias from the select list.
        _ => match find_table(name).map(|(_, columns)| &columns.known[..]) {
            Some([(_, only_column)]) if only_column.sql.ends_with(".`value`") => Some(only_column.clone()),
            // Set-returning functions are translated to `json_each`, whose extra columns would hide an alias of the
            // same name, so use the alias's expression.
            _ if listed(name, "key value type atom id parent fullkey path json root") => {
                scope.aliases.get(name).cloned()
            }
            _ => scope.aliases.get(name).map(|value| value.known_as(original_reference.sql.clone())),
        },
    }
}

impl Translator<'_> {
    /// Translates any expression, within the limits on nesting and size.
    pub(super) fn expression(&mut self, expr: &Expr) -> Result<Typed> {
        // With grouping sets, a grouped expression has a special translation.
        if !self.scope.grouped.is_empty()
            && let Some(value) = self.in_set(expr)?
        {
            return Ok(value);
        }
        self.enter()?;
        let value = match expr {
            Expr::Nested(inner) => self.expression(inner),
            Expr::Identifier(name) => self.column(std::slice::from_ref(name)),
            Expr::CompoundIdentifier(parts) => self.column(parts),
            Expr::Value(value) => self.value(&value.value),
            Expr::Function(call) => self.function(call),
            Expr::BinaryOp { left, op, right } => self.binary(left, op, right),
            Expr::UnaryOp { op, expr } => self.unary(op, expr),
            Expr::Case { operand, conditions, else_result, .. } => {
                self.case(operand.as_deref(), conditions, else_result.as_deref())
            }
            Expr::Subquery(query) => self.scalar(query),
            Expr::Interval(interval) => self.interval(interval),
            Expr::CompoundFieldAccess { root, access_chain } => self.subscript(root, access_chain),
            _ => self.special_form(expr),
        }?;
        self.leave(&value.sql)?;
        Ok(value)
    }

    pub(super) fn expressions(&mut self, all: &[Expr]) -> Result<Vec<Typed>> {
        all.iter().map(|expr| self.expression(expr)).collect()
    }

    /// Translates an operand, where SQLite's users may write a string in double quotes, as in `phase = "Failed"`.
    pub(super) fn operand(&mut self, expr: &Expr) -> Result<Typed> {
        match expr {
            Expr::Identifier(name) if name.quote_style == Some('"') && !self.is_postgres() => {
                // An unknown name is a string. If the scope cannot tell, SQLite decides from the quoted word.
                Ok(match self.find(None, name) {
                    None => Typed::literal(&name.value),
                    Some(value) if value.kind == Type::Unknown => Typed::new(name.to_string(), Type::Unknown),
                    Some(_) => self.expression(expr)?,
                })
            }
            _ => self.expression(expr),
        }
    }

    /// Translates an expression that is used as a condition. Under PostgreSQL's rules, a literal or parameter becomes a
    /// boolean.
    pub(super) fn truth(&mut self, expr: &Expr) -> Result<String> {
        let value = self.expression(expr)?;
        let value = if value.is_untyped() && self.is_postgres() { self.convert(value, Type::Boolean)? } else { value };
        Ok(value.sql)
    }

    /// Looks up a column in the current scope, and then in the enclosing ones from the inside out.
    pub(super) fn find(&self, table: Option<&Ident>, name: &Ident) -> Option<Typed> {
        let written = unresolved(table, name);
        let name = folded(name);
        let mut scopes = std::iter::once(&self.scope).chain(self.outer.iter().rev());
        scopes.find_map(|scope| resolve(scope, table.map(|table| table.value.as_str()), &name, &written))
    }

    /// Translates a reference to a column, such as `name` or `table.name`. An unknown name is left for SQLite to
    /// resolve.
    fn column(&mut self, parts: &[Ident]) -> Result<Typed> {
        let Some((name, qualifiers)) = parts.split_last() else { return Err(syntax_error("a name is missing")) };
        self.scope.versions += usize::from(is_version(name));
        if qualifiers.is_empty() && name.quote_style.is_none() && listed(&name.value, "current_schema current_role") {
            return self.call(&folded(name), Vec::new());
        }
        let resolved_column = self.find(qualifiers.last(), name);
        // An unknown name may be the default name that PostgreSQL gives a result column, as in `ORDER BY count`. That
        // is evidence that the statement was written for PostgreSQL.
        self.found.postgres_spelling |=
            resolved_column.is_none() && listed(&name.value, "count sum avg min max round date rank row_number");
        Ok(resolved_column.unwrap_or_else(|| unresolved(qualifiers.last(), name)))
    }

    /// Translates a literal or a parameter such as `$1`, and infers its type.
    fn value(&mut self, value: &Value) -> Result<Typed> {
        Ok(match value {
            Value::Null => Typed { sql: "NULL".into(), kind: Type::Unknown, origin: Origin::Null },
            Value::Boolean(truth) => Typed::new(truth.to_string(), Type::Boolean),
            Value::Number(digits, _) => {
                let digits = digits.replace('_', "").to_ascii_lowercase();
                let (mantissa, exponent) = digits.split_once('e').unwrap_or((&digits, "0"));
                let fraction_digits = mantissa.split_once('.').map_or(0, |(_, fraction)| fraction.len() as i64);
                // The exponent shifts the decimal places: `1.25e1` has one.
                let decimal_places = exponent
                    .parse::<i16>()
                    .ok()
                    .and_then(|exponent| (fraction_digits - i64::from(exponent)).max(0).try_into().ok());
                let kind = match digits.parse::<i64>() {
                    // As in PostgreSQL, a literal that fits into 32 bits has the smaller integer type.
                    Ok(..=0x7fff_ffff) => Type::Small,
                    Ok(_) => Type::Integer,
                    Err(_) if digits.starts_with("0x") => Type::Integer,
                    Err(_) if self.is_postgres() => Type::Numeric(decimal_places),
                    Err(_) => Type::Real,
                };
                Typed::new(digits, kind)
            }
            Value::SingleQuotedString(text) | Value::EscapedStringLiteral(text) | Value::UnicodeStringLiteral(text) => {
                Typed::literal(text)
            }
            Value::DollarQuotedString(text) => Typed::literal(&text.value),
            Value::HexStringLiteral(digits) => self.constant(&format!("\\x{digits}"), Type::Bytes)?,
            Value::Placeholder(placeholder) => {
                let number = placeholder
                    .strip_prefix('$')
                    .and_then(|digits| digits.parse().ok())
                    .filter(|number| (1..=MAX_PARAMETERS).contains(number));
                let number = number.ok_or_else(|| {
                    syntax_error(format!("parameters are $1 to ${MAX_PARAMETERS}, not {placeholder}"))
                })?;
                // A parameter's type stays unknown until a use of it determines the type.
                self.parameters.resize(self.parameters.len().max(number), Type::Unknown);
                let kind = self.parameters[number - 1];
                let origin = if kind == Type::Unknown { Origin::Parameter(number - 1) } else { Origin::Computed };
                Typed { sql: format!("?{number}"), kind, origin }
            }
            _ => return refuse(value, "text in single quotes"),
        })
    }

    /// Translates an expression that has a syntax of its own, such as `CAST`, `EXTRACT` or `TRIM`.
    fn special_form(&mut self, expr: &Expr) -> Result<Typed> {
        const PLAIN: CeilFloorKind = CeilFloorKind::DateTimeField(DateTimeField::NoDateTime);
        let (name, arguments): (&str, Vec<&Expr>) = match expr {
            Expr::Cast { kind: kind @ (CastKind::Cast | CastKind::DoubleColon), expr, data_type, format: None } => {
                self.found.postgres_spelling |= *kind == CastKind::DoubleColon;
                return self.expression(expr).and_then(|value| self.cast(value, data_type));
            }
            Expr::TypedString(typed) => {
                self.found.postgres_spelling = true;
                return self.value(&typed.value.value).and_then(|value| self.cast(value, &typed.data_type));
            }
            Expr::Extract { field, expr, .. } => {
                let arguments =
                    vec![Typed::literal(field.to_string().trim_matches(['\'', '"'])), self.expression(expr)?];
                return self.call("extract", arguments);
            }
            Expr::Collate { expr, collation } => {
                let value = self.expression(expr)?;
                let name = unqualified(collation);
                // These collations of PostgreSQL compare bytes, as SQLite does by default.
                if listed(&name, "c posix default ucs_basic") {
                    return Ok(value);
                }
                self.found.sqlite_spelling = true;
                return Ok(Typed {
                    sql: format!("({} COLLATE {})", value.sql, quote_name(&name)),
                    origin: Origin::Collated,
                    ..value
                });
            }
            Expr::Array(array) => {
                self.found.postgres_spelling = true;
                let mut items = self.expressions(&array.elem)?;
                let kind = self.unify(&mut items)?;
                if kind.element().is_some() {
                    return refuse(&"an array of arrays", "VALUES");
                }
                // SQLite has no arrays, so they are represented as JSON.
                return Ok(Typed::new(format!("json_array({})", joined(&items)), kind.array()));
            }
            Expr::Tuple(items) => {
                return Ok(Typed::new(format!("({})", joined(&self.expressions(items)?)), Type::Unknown));
            }
            Expr::Rollup(_) | Expr::Cube(_) | Expr::GroupingSets(_) => {
                return refuse(expr, "UNION ALL of each grouping");
            }
            // The remaining forms are only other spellings of ordinary functions.
            Expr::AtTimeZone { timestamp, time_zone } => ("timezone", vec![time_zone, timestamp]),
            Expr::Ceil { expr, field } if *field == PLAIN => ("ceil", vec![expr]),
            Expr::Floor { expr, field } if *field == PLAIN => ("floor", vec![expr]),
            Expr::Position { expr, r#in } => ("strpos", vec![r#in, expr]),
            Expr::Substring { expr, substring_from: None, substring_for: Some(count), .. } => {
                ("left", vec![expr, count])
            }
            Expr::Substring { expr, substring_from, substring_for, special, .. } => {
                self.found.postgres_spelling |= !special;
                (
                    "substr",
                    [Some(&**expr), substring_from.as_deref(), substring_for.as_deref()]
                        .into_iter()
                        .flatten()
                        .collect(),
                )
            }
            Expr::Trim { expr, trim_where, trim_what, trim_characters } => {
                let arguments =
                    [&**expr].into_iter().chain(trim_what.as_deref()).chain(trim_characters.iter().flatten());
                (trim_function(trim_where.as_ref()).trim_start_matches('b'), arguments.collect())
            }
            _ => return Ok(Typed::new(format!("({})", self.predicate(expr)?), Type::Boolean)),
        };
        let arguments = self.arguments(name, &arguments)?;
        self.call(name, arguments)
    }

    /// Translates a cast. Under SQLite's rules, a type that both databases have uses SQLite's `CAST`; otherwise the
    /// value is converted as in PostgreSQL.
    fn cast(&mut self, value: Typed, target: &DataType) -> Result<Typed> {
        let (name, type_modifiers) = type_name(target);
        // `regclass`, `regtype` and the like are PostgreSQL's ids of system objects.
        if name.starts_with("reg") {
            return Ok(self.object_id(value, &name));
        }
        let kind = Type::named(name.trim_end_matches("[]")).or_else(|| foreign_type(&name)).ok_or_else(|| {
            let message = format!(
                "the type {name:.40} is not supported: write text, bigint, numeric, float8, boolean, date, timestamptz, \
                 interval or jsonb, or to_char(x, 'HH24:MI') for a time of day"
            );
            SqlError::new(state::UNDEFINED_OBJECT, message)
        })?;
        let is_in_both_databases =
            !name.ends_with("[]") && !kind.is_temporal() && !matches!(kind, Type::Boolean | Type::Json);
        self.found.postgres_spelling |= !is_in_both_databases;
        let is_time_to_number = value.kind.is_temporal() && kind.is_number();
        if is_in_both_databases && !self.is_postgres() && !is_time_to_number {
            let (affinity, kind) = match kind {
                Type::Bytes => ("blob", kind),
                Type::Numeric(_) => ("numeric", Type::Unknown),
                _ => (kind.info().name, kind),
            };
            return Ok(Typed::new(format!("CAST({} AS {affinity})", value.sql), kind));
        }
        if name.ends_with("[]") {
            return self.convert(value, kind.array());
        }
        // Convert as PostgreSQL does, applying the type's modifiers: the scale of a number or the length of a text.
        match (kind, &type_modifiers[..]) {
            (Type::Numeric(_), []) => {
                let places = value.kind.places();
                self.convert(value, Type::Numeric(places))
            }
            (Type::Numeric(_), [_, rest @ ..]) => {
                self.convert(value, Type::Numeric(rest.first().map_or(0, |places| *places).try_into().ok()))
            }
            (Type::Text, [length]) => {
                Ok(Typed::new(format!("substr({}, 1, {length})", self.convert(value, kind)?.sql), kind))
            }
            // A time with fewer than six fractional digits would need rounding, which is not supported.
            (_, [..6]) if kind.is_temporal() => refuse(target, "date_trunc('second', x)"),
            _ => self.convert(value, kind),
        }
    }

    /// Translates an interval literal, such as `interval '7 days'` or `interval '7' day`.
    fn interval(&mut self, interval: &Interval) -> Result<Typed> {
        self.found.postgres_spelling = true;
        match (self.expression(&interval.value)?.origin, &interval.leading_field, &interval.last_field) {
            (Origin::Literal(text), None, _) => self.constant(&text, Type::Interval),
            (Origin::Literal(text), Some(unit), None) if text.parse::<i64>().is_ok() => {
                self.constant(&format!("{text} {unit}"), Type::Interval)
            }
            _ => refuse(interval, "interval '7 days', or n * interval '1 day'"),
        }
    }

    /// Translates `CASE`, with or without an operand, and converts its results to one common type.
    fn case(&mut self, operand: Option<&Expr>, branches: &[CaseWhen], otherwise: Option<&Expr>) -> Result<Typed> {
        let results = branches.iter().map(|branch| &branch.result).chain(otherwise);
        let mut results = results.map(|result| self.operand(result)).collect::<Result<Vec<_>>>()?;
        let kind = self.unify(&mut results)?;
        let conditions = branches.iter().map(|branch| &branch.condition);
        let (operand, conditions) = match operand {
            Some(operand) => self.compared(operand, &conditions.collect::<Vec<_>>())?,
            None => (String::new(), conditions.map(|condition| self.truth(condition)).collect::<Result<_>>()?),
        };
        let mut sql = format!("CASE {operand}");
        for (index, result) in results.iter().enumerate() {
            // The result after the last condition is that of `ELSE`.
            sql +=
                &conditions.get(index).map_or_else(|| " ELSE ".into(), |condition| format!(" WHEN {condition} THEN "));
            sql += &result.sql;
        }
        Ok(Typed::new(sql + " END", kind))
    }

    /// Translates a subquery that stands for a single value.
    fn scalar(&mut self, query: &Query) -> Result<Typed> {
        let Relation { sql, columns } = self.query(query, None)?;
        let [(_, only)] = &columns.known[..] else { return Ok(Typed::new(format!("({sql})"), Type::Unknown)) };
        // PostgreSQL fails if a scalar subquery has several rows, whereas SQLite would take the first. Add a check
        // unless there can be only one row.
        let is_one_row =
            sql.ends_with(" LIMIT 1") || matches!(&*query.body, SetExpr::Select(select) if select.from.is_empty());
        let sql = if self.is_postgres() && !is_one_row {
            format!("(WITH _rows(_value) AS ({sql}) SELECT fv_only(_value, 0) FROM _rows)")
        } else {
            format!("({sql})")
        };
        Ok(Typed::new(sql, only.kind))
    }

    /// Translates a subscript of an array or of JSON, such as `x[1]`, or a slice of an array, such as `x[2:3]`.
    fn subscript(&mut self, root: &Expr, chain: &[AccessExpr]) -> Result<Typed> {
        let (array, subscript) = match (root, chain) {
            (_, [AccessExpr::Subscript(subscript)]) => (self.expression(root)?, subscript),
            (Expr::Identifier(table), [AccessExpr::Dot(Expr::Identifier(name)), AccessExpr::Subscript(subscript)]) => {
                (self.column(&[table.clone(), name.clone()])?, subscript)
            }
            _ => return refuse(&format!("a field or a second subscript of {root}"), "one subscript, as in x[1]"),
        };
        let array_type = array.kind;
        let mut operands = vec![array];
        match subscript {
            Subscript::Index { index } => {
                operands.push(self.expression(index)?);
                self.overloaded("[]", operands)
                    .map(|value| Typed { kind: array_type.element().unwrap_or(value.kind), ..value })
            }
            Subscript::Slice { lower_bound, upper_bound, stride: None } => {
                for (bound, default) in [(lower_bound, 1), (upper_bound, i32::MAX)] {
                    operands.push(match bound {
                        Some(bound) => self.expression(bound)?,
                        None => Typed::new(default.to_string(), Type::Small),
                    });
                }
                self.overloaded("[:]", operands).map(|value| Typed { kind: array_type, ..value })
            }
            Subscript::Slice { .. } => refuse(&"a slice with a step", "x[2:3]"),
        }
    }
}

/// A reference to a column of unknown type, quoted and left for SQLite to resolve.
fn unresolved(table: Option<&Ident>, name: &Ident) -> Typed {
    let parts: Vec<String> = table.into_iter().chain([name]).map(|part| quote_name(&part.value)).collect();
    Typed::new(parts.join("."), Type::Unknown)
}
