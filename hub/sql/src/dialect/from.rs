//! Translates `FROM`, and finds the columns that it provides.

use sqlparser::ast::{
    Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Join, JoinConstraint, JoinOperator, ObjectName,
    Query, TableAlias, TableFactor, TableWithJoins,
};

use super::syntax::{folded, listed, split_name, unqualified};
use super::translator::{Columns, Origin, Relation, Translator, Typed, joined, mismatch, quote_name, refuse};
use crate::error::{Result, SqlError};
use crate::types::Type;

/// The maximum number of tables in a join, which is SQLite's limit.
const MAX_TABLES: usize = 64;
/// The functions that return rows of one column.
const SET_FUNCTIONS: &str = "generate_series regexp_split_to_table unnest json_array_elements_text \
    jsonb_array_elements_text json_object_keys jsonb_object_keys";

pub(super) fn is_set_function(call: &Function) -> bool {
    listed(&unqualified(&call.name), SET_FUNCTIONS)
}

/// The expressions of an argument list. Named arguments and wildcards are refused.
pub(super) fn plain_arguments(arguments: &[FunctionArg]) -> Result<Vec<&Expr>> {
    let plain = arguments.iter().map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Ok(expr),
        _ => refuse(&format!("the argument {argument}"), "an expression, without a name"),
    });
    plain.collect()
}

/// Applies the column names of a table alias. Returns the SQL text of the alias's column list, which is empty if it has
/// none, and the renamed columns.
pub(super) fn renamed(mut columns: Columns, alias: &TableAlias) -> (String, Columns) {
    if alias.columns.is_empty() {
        return (String::new(), columns);
    }
    let mut known = if columns.is_open { Vec::new() } else { std::mem::take(&mut columns.known) };
    known.resize(known.len().max(alias.columns.len()), (String::new(), Typed::new("", Type::Unknown)));
    known.iter_mut().zip(&alias.columns).for_each(|((name, _), given)| *name = given.name.value.clone());
    let names: Vec<String> = known.iter().map(|(name, _)| quote_name(name)).collect();
    (format!("({})", names.join(", ")), Columns { known, is_open: false })
}

impl Translator<'_> {
    /// Translates the comma-separated items of `FROM`, and brings their columns into scope.
    pub(super) fn tables(&mut self, from: &[TableWithJoins]) -> Result<Vec<String>> {
        let tables = from.iter().enumerate().map(|(at, tables)| {
            // Refuse a right or full join after a comma. In SQLite a comma binds as tightly as JOIN, so the query would
            // mean something else than in PostgreSQL.
            let keeps_right = |join: &Join| {
                matches!(
                    join.join_operator,
                    JoinOperator::Right(_) | JoinOperator::RightOuter(_) | JoinOperator::FullOuter(_)
                )
            };
            if at > 0 && self.is_postgres() && tables.joins.iter().any(keeps_right) {
                return refuse(&"a RIGHT or FULL JOIN after a comma", "that join first");
            }
            self.joins(tables)
        });
        let tables = tables.collect();
        // `keys` lets `ORDER BY` use a table's index, and is valid only if there is a single table.
        if self.scope.tables.len() > 1 {
            self.scope.keys.clear();
        }
        tables
    }

    /// Translates one item of `FROM`: a table and the chain of joins that follows it.
    fn joins(&mut self, tables: &TableWithJoins) -> Result<String> {
        let left_start = self.scope.all.known.len();
        let mut sql = self.factor(&tables.relation)?;
        for join in &tables.joins {
            let (side, constraint) = match &join.join_operator {
                JoinOperator::Join(on) | JoinOperator::Inner(on) => ("INNER", on),
                JoinOperator::Left(on) | JoinOperator::LeftOuter(on) => ("LEFT", on),
                JoinOperator::Right(on) | JoinOperator::RightOuter(on) => ("RIGHT", on),
                JoinOperator::FullOuter(on) => ("FULL", on),
                JoinOperator::CrossJoin(on) => ("CROSS", on),
                _ => return refuse(join, "JOIN, LEFT JOIN or EXISTS"),
            };
            let right_start = self.scope.all.known.len();
            let table_sql = self.factor(&join.relation)?;
            let (join_sql, merged_names) = match constraint {
                // A set-returning function becomes `json_each`, whose columns have other names, so it cannot be joined
                // by column name.
                JoinConstraint::Natural | JoinConstraint::Using(_)
                    if self.is_postgres() && (table_sql.starts_with("json_each") || sql.starts_with("json_each")) =>
                {
                    return refuse(join, "ON");
                }
                JoinConstraint::None => (format!(" {side} JOIN {table_sql}"), Vec::new()),
                JoinConstraint::On(on) => (format!(" {side} JOIN {table_sql} ON {}", self.condition(on)?), Vec::new()),
                JoinConstraint::Using(names) => {
                    let names: Vec<String> = names.iter().map(unqualified).collect();
                    let quoted_names: Vec<String> = names.iter().map(|name| quote_name(name)).collect();
                    (format!(" {side} JOIN {table_sql} USING ({})", quoted_names.join(", ")), names)
                }
                JoinConstraint::Natural => {
                    let names = self.scope.all.known[..right_start].iter().map(|(name, _)| name.clone());
                    (format!(" NATURAL {side} JOIN {table_sql}"), names.collect())
                }
                JoinConstraint::UsingAlias(..) => return refuse(join, "USING without AS"),
            };
            sql += &join_sql;
            self.merge(&merged_names, side, left_start, right_start)?;
        }
        Ok(sql)
    }

    /// Merges, in the scope, each pair of columns that a `USING` or `NATURAL` join matches into one column.
    ///
    /// `side` is the kind of join, such as `LEFT`. The columns of its left and right operands begin at the indexes
    /// `left_start` and `right_start`.
    fn merge(&mut self, names: &[String], side: &str, left_start: usize, right_start: usize) -> Result<()> {
        let is_postgres = self.is_postgres();
        let scope_columns = &mut self.scope.all.known;
        for name in names.iter().rev() {
            let position_in = |columns: &[(String, Typed)]| {
                columns.iter().position(|(column_name, _)| column_name.eq_ignore_ascii_case(name))
            };
            let Some((left_index, right_offset)) =
                position_in(&scope_columns[..right_start]).zip(position_in(&scope_columns[right_start..]))
            else {
                continue;
            };
            let (_, right_column) = scope_columns.remove(right_start + right_offset);
            let (_, merged_column) = &mut scope_columns[left_index];
            if is_postgres
                && merged_column.kind != right_column.kind
                && [merged_column.kind, right_column.kind]
                    .iter()
                    .any(|kind| matches!(kind, Type::Time | Type::Timestamp))
            {
                return refuse(&format!("USING ({name}) with {} and {}", merged_column.kind, right_column.kind), "ON");
            }
            // The merged column has the right value in a right join, and the left one otherwise. In a full join,
            // SQLite's unqualified column has whichever is not NULL.
            match side {
                "RIGHT" => *merged_column = right_column,
                "FULL" => merged_column.sql = quote_name(name),
                _ => {}
            }
            // PostgreSQL lists the merged columns first.
            if is_postgres && left_index >= left_start {
                scope_columns[left_start..=left_index].rotate_right(1);
            }
        }
        Ok(())
    }

    /// Translates one operand of a join (a table, function, subquery or nested join), and brings its columns into
    /// scope.
    fn factor(&mut self, factor: &TableFactor) -> Result<String> {
        if self.scope.tables.len() >= MAX_TABLES {
            return Err(SqlError::limit(format!("too many tables in a join: more than {MAX_TABLES}")));
        }
        match factor {
            TableFactor::Table { name, alias, args: None, sample: None, .. } => {
                let Relation { sql, columns } = self.table(name);
                let name = unqualified(name);
                let first_column = self.scope.all.known.len();
                let sql = self.provide(sql, columns, alias.as_ref(), &name)?;
                let table = self.context.tables.iter().find(|table| table.name == name && table.stored);
                let is_shadowed = self.commons.iter().any(|common| common.name == name);
                let table = if is_shadowed { None } else { table };
                let first_index = table.and_then(|table| table.indexes.first().copied()).unwrap_or_default();
                // Remember the indexed columns that are never NULL, so that `ORDER BY` can use the index for them.
                let indexed_columns =
                    self.scope.all.known[first_column..].iter().filter(|(_, value)| match value.origin {
                        Origin::Column("sequence") => true,
                        Origin::Column(column @ ("namespace" | "name")) => first_index.contains(&column),
                        _ => false,
                    });
                self.scope.keys = indexed_columns.map(|(_, value)| value.sql.clone()).collect();
                Ok(sql)
            }
            TableFactor::Table { name, alias, args: Some(list), with_ordinality, .. } => {
                self.rows_of(&unqualified(name), &plain_arguments(&list.args)?, alias.as_ref(), *with_ordinality)
            }
            TableFactor::Function { name, args, alias, with_ordinality, .. } => {
                self.rows_of(&unqualified(name), &plain_arguments(args)?, alias.as_ref(), *with_ordinality)
            }
            TableFactor::UNNEST { alias, array_exprs, with_offset: false, with_ordinality, .. } => {
                self.rows_of("unnest", &array_exprs.iter().collect::<Vec<_>>(), alias.as_ref(), *with_ordinality)
            }
            TableFactor::Derived { lateral: true, subquery, alias, sample: None } => {
                self.lateral(subquery, alias.as_ref())
            }
            TableFactor::Derived { subquery, alias, sample: None, .. } => {
                // A subquery in `FROM` cannot refer to the other tables of that `FROM`.
                let saved_scope = std::mem::take(&mut self.scope);
                let Relation { sql, columns } = self.query(subquery, None)?;
                self.scope = saved_scope;
                self.provide(format!("({sql})"), columns, alias.as_ref(), &format!("_{}", self.scope.tables.len()))
            }
            TableFactor::NestedJoin { table_with_joins, alias: None } => {
                Ok(format!("({})", self.joins(table_with_joins)?))
            }
            _ => refuse(factor, "a table or a subquery"),
        }
    }

    /// Resolves a table name to a `WITH` query or a catalog table. The columns of any other table are left for SQLite
    /// to resolve.
    pub(super) fn table(&mut self, name: &ObjectName) -> Relation {
        let (schema, name) = split_name(name);
        if let Some(with_query) = self.commons.iter().rfind(|with_query| schema.is_empty() && with_query.name == name) {
            return Relation { sql: with_query.sql_name.clone(), columns: with_query.columns.clone() };
        }
        // The catalog and `information_schema` both have tables named `tables` and `columns`.
        let table = self.context.tables.iter().find(|table| table.name == name && schema != "information_schema");
        self.found.catalog_table |= table.is_some();
        self.found.system_table |= name.starts_with("pg_") || schema == "information_schema";
        self.found.postgres_spelling |= schema == "public";
        let known_columns = table.iter().flat_map(|table| table.columns).map(|column| {
            (
                column.name.into(),
                Typed { sql: String::new(), kind: column.kind.into(), origin: Origin::Column(column.name) },
            )
        });
        let sql = match schema.as_str() {
            "" | "public" | "pg_catalog" | "information_schema" => quote_name(&name),
            _ => format!("{}.{}", quote_name(&schema), quote_name(&name)),
        };
        Relation { sql, columns: Columns { known: known_columns.collect(), is_open: table.is_none() } }
    }

    /// Brings the columns of a table or subquery into scope, under its alias or else under `name`, and applies the
    /// alias's column names. Returns `sql` as an item of `FROM`.
    fn provide(
        &mut self,
        mut sql: String,
        mut columns: Columns,
        alias: Option<&TableAlias>,
        name: &str,
    ) -> Result<String> {
        if let Some(alias) = alias.filter(|alias| !alias.columns.is_empty()) {
            let names;
            (names, columns) = renamed(columns, alias);
            sql = format!("(WITH _renamed{names} AS (SELECT * FROM {sql}) SELECT * FROM _renamed)");
            self.found.postgres_spelling = true;
        }
        let mut repeats_by_name = std::collections::HashMap::<String, usize>::new();
        for (name, value) in &mut columns.known {
            // SQLite makes a repeated column name unique by appending a number.
            let repeats =
                *repeats_by_name.entry(name.to_ascii_lowercase()).and_modify(|count| *count += 1).or_default();
            let unique_name = if repeats == 0 { name.clone() } else { format!("{name}:{repeats}") };
            *value = value.known_as(quote_name(&unique_name));
            if !self.is_postgres() {
                *name = unique_name;
            }
        }
        self.declare(&sql, columns, alias.map_or(name, |alias| &alias.name.value))
    }

    /// Adds `columns` to the scope, qualified with the table alias `name`. Returns `sql` followed by that alias.
    fn declare(&mut self, sql: &str, mut columns: Columns, name: &str) -> Result<String> {
        let quoted = quote_name(name);
        for (_, value) in &mut columns.known {
            // A plain quoted column needs no parentheses. An expression that only begins with a column, such as a JSON
            // lookup, does.
            value.sql = if value.sql.ends_with('`') {
                format!("{quoted}.{}", value.sql)
            } else {
                format!("({quoted}.{})", value.sql)
            };
            self.count(value.sql.len() + size_of::<Typed>())?;
        }
        self.scope.all.append(columns.clone());
        self.scope.tables.push((name.to_ascii_lowercase(), columns));
        Ok(format!("{sql} AS {quoted}"))
    }

    /// Translates a `LATERAL` subquery. In SQLite only a function's arguments can refer to earlier tables, so the rows
    /// are passed through a JSON array.
    fn lateral(&mut self, query: &Query, alias: Option<&TableAlias>) -> Result<String> {
        self.found.postgres_spelling = true;
        let Relation { sql, columns } = self.query(query, None)?;
        let alias = match alias {
            Some(alias) if !columns.is_open => alias,
            _ => return refuse(&"this LATERAL subquery", "each column, and an alias"),
        };
        let (_, mut columns) = renamed(columns, alias);
        for (at, (_, value)) in columns.known.iter_mut().enumerate() {
            *value = Typed::new(format!("`value` ->> {at}"), value.kind);
        }
        let names = (0..columns.known.len()).map(|at| format!("_{at}")).collect::<Vec<_>>().join(", ");
        let rows = format!("WITH _rows({names}) AS ({sql}) SELECT json_group_array(json_array({names})) FROM _rows");
        self.declare(&format!("json_each(({rows}))"), columns, &alias.name.value)
    }

    /// Translates a set-returning function in `FROM` into SQLite's `json_each` over a JSON array or object, and brings
    /// its columns into scope. `is_numbered` stands for `WITH ORDINALITY`.
    fn rows_of(
        &mut self,
        name: &str,
        arguments: &[&Expr],
        alias: Option<&TableAlias>,
        is_numbered: bool,
    ) -> Result<String> {
        let arguments = arguments.iter().map(|argument| self.expression(argument)).collect::<Result<Vec<_>>>()?;
        let table_name = alias.map_or_else(|| name.to_owned(), |alias| folded(&alias.name));
        let column = |name: &str, sql: &str, kind| (name.to_owned(), Typed::new(sql, kind));
        let texts_sql = format!("fv_json_texts({})", joined(&arguments));
        // Choose the JSON that holds the rows, and map each result column to the `key` or `value` of `json_each`.
        let (json, mut result_columns) = match (name.replace("jsonb_", "json_").as_str(), &arguments[..]) {
            ("generate_series" | "regexp_split_to_table", _) => {
                let series = self.overloaded(name, arguments)?;
                (series.sql, vec![column(&table_name, "`value`", series.kind)])
            }
            ("unnest", [array]) if array.kind != Type::Text => {
                (array.sql.clone(), vec![column(&table_name, "`value`", array.kind.element().unwrap_or(Type::Unknown))])
            }
            ("unnest", _) => return Err(mismatch(name, &arguments)),
            ("json_array_elements_text", _) => (texts_sql, vec![column("value", "`value`", Type::Text)]),
            ("json_object_keys", _) => (texts_sql, vec![column(&table_name, "`key`", Type::Text)]),
            ("json_each_text", _) => {
                (texts_sql, vec![column("key", "`key`", Type::Text), column("value", "`value`", Type::Text)])
            }
            ("json_array_elements", _) | ("json_each", [Typed { kind: Type::Json, .. }]) => {
                return refuse(&name, &format!("{name}_text"));
            }
            ("pg_get_keywords", []) => ("'[\"glob\", \"limit\"]'".into(), vec![column("word", "`value`", Type::Text)]),
            _ => {
                self.found.sqlite_spelling |= name == "json_each";
                let call = format!("{}({})", quote_name(name), joined(&arguments));
                return self.declare(&call, Columns { known: Vec::new(), is_open: true }, &table_name);
            }
        };
        self.found.postgres_spelling = true;
        if is_numbered {
            if result_columns[0].1.sql == "`key`" {
                return refuse(&format!("{name} WITH ORDINALITY"), "row_number() OVER ()");
            }
            result_columns.push(column("ordinality", "`key` + 1", Type::Integer));
        }
        // Apply the column names of the alias.
        let alias_columns = alias.iter().flat_map(|alias| &alias.columns);
        result_columns
            .iter_mut()
            .zip(alias_columns)
            .for_each(|((name, _), alias_column)| *name = folded(&alias_column.name));
        // Wrapping the function in a subquery gives its columns their own names, as USING needs. A subquery cannot
        // refer to earlier tables, so this works only for the first table.
        if self.scope.tables.is_empty() && alias.is_some() {
            let select_list: Vec<_> =
                result_columns.iter().map(|(name, value)| format!("{} AS {}", value.sql, quote_name(name))).collect();
            let sql = format!("(SELECT {} FROM json_each({json}))", select_list.join(", "));
            return self.provide(sql, Columns { known: result_columns, is_open: false }, None, &table_name);
        }
        self.declare(&format!("json_each({json})"), Columns { known: result_columns, is_open: false }, &table_name)
    }

    /// Moves a set-returning function from the select list into `from`, and returns the column that replaces it. A
    /// second such function is refused.
    pub(super) fn joined_function(&mut self, call: &Function, from: &mut Vec<String>) -> Result<Typed> {
        let is_first = !self.scope.tables.iter().any(|(name, _)| listed(name, SET_FUNCTIONS));
        if let (FunctionArguments::List(list), true) = (&call.args, is_first) {
            let is_numbered = false;
            from.push(self.rows_of(&unqualified(&call.name), &plain_arguments(&list.args)?, None, is_numbered)?);
            if let Some((_, value)) = self.scope.all.known.pop() {
                return Ok(value);
            }
        }
        refuse(call, "it in FROM")
    }
}
