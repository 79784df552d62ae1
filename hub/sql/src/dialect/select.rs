//! Translates queries: `WITH`, set operations, the select list, grouping, order and limits.

use sqlparser::ast::{
    BinaryOperator, Distinct, Expr, GroupByExpr, LimitClause, NamedWindowDefinition, NamedWindowExpr, OrderByExpr,
    OrderByKind, OrderBySort, Query, Select, SelectItem, SelectItemQualifiedWildcardKind, SetExpr, SetQuantifier,
    TableAlias, Values, With,
};

use super::expression::{column_name, is_version, last_name};
use super::from::{is_set_function, renamed};
use super::syntax::{folded, unqualified};
use super::translator::{Columns, Common, Origin, Relation, Translator, Typed, joined, mismatch, quote_name, refuse};
use crate::error::{Result, SqlError};
use crate::types::Type;

/// The maximum number of columns, which is the limit of the catalog's connections.
const MAX_COLUMNS: usize = 256;

/// Formats an SQL clause with a leading space, such as ` GROUP BY a, b`. Returns an empty string if there are no items.
pub(super) fn clause(keyword: &str, items: &[String]) -> String {
    if items.is_empty() { String::new() } else { format!(" {keyword} {}", items.join(", ")) }
}

/// Formats `values` as a select list whose columns are named `_0`, `_1` and so on.
pub(super) fn numbered(values: &[Typed]) -> String {
    values.iter().enumerate().map(|(at, value)| format!("{} AS _{at}", value.sql)).collect::<Vec<_>>().join(", ")
}

/// A select list that gives the columns of a [`numbered`] subquery their real names again.
pub(super) fn under_their_names(columns: &Columns) -> String {
    let items = columns.known.iter().enumerate().map(|(at, (name, _))| format!("_{at} AS {}", quote_name(name)));
    items.collect::<Vec<_>>().join(", ")
}

/// The index of the result column that an `ORDER BY` term refers to, by name or by number.
pub(super) fn output_position(term: &Expr, columns: &Columns) -> Option<usize> {
    match term {
        Expr::Identifier(name) => columns.position(&folded(name)),
        // A number counts from 1. It can be resolved only if all result columns are known.
        Expr::Value(value) if !columns.is_open => {
            value.to_string().parse::<usize>().ok()?.checked_sub(1).filter(|at| *at < columns.known.len())
        }
        _ => None,
    }
}

/// Counts how often a condition compares a version column directly, as in `version = 3`. A use inside an expression, as
/// in `version + 1 = 4`, is not counted.
fn direct_versions(condition: &Expr) -> usize {
    use BinaryOperator::{And, Eq, Gt, GtEq, Is, IsNot, Lt, LtEq, NotEq, Or};
    match condition {
        Expr::BinaryOp { left, op: And | Or | Eq | NotEq | Lt | LtEq | Gt | GtEq | Is | IsNot, right }
        | Expr::IsNotDistinctFrom(left, right) => direct_versions(left) + direct_versions(right),
        Expr::Between { expr, negated: false, low, high } => {
            [expr, low, high].map(|part| direct_versions(part)).iter().sum()
        }
        Expr::Nested(expr)
        | Expr::IsNull(expr)
        | Expr::IsNotNull(expr)
        | Expr::In { expr, negated: false, .. }
        | Expr::AnyOp { left: expr, compare_op: Eq, .. } => direct_versions(expr),
        Expr::Tuple(items) => items.iter().map(direct_versions).sum(),
        _ => last_name(condition).is_some_and(is_version).into(),
    }
}

impl Translator<'_> {
    /// Translates a query. `own` is the name by which a recursive query may refer to itself.
    pub(super) fn query(&mut self, query: &Query, own: Option<&TableAlias>) -> Result<Relation> {
        if !query.locks.is_empty() || query.for_clause.is_some() {
            return refuse(&"FOR", "the query without it");
        }
        // The query's own `WITH` queries (`commons`) are in scope only until its end.
        let outer_commons = self.commons.len();
        let with = query.with.as_ref().map(|with| self.with(with)).transpose()?.unwrap_or_default();
        let order = match query.order_by.as_ref().map(|order| &order.kind) {
            None => &[][..],
            Some(OrderByKind::Expressions(terms)) => terms,
            Some(OrderByKind::All(_)) => return refuse(&"ORDER BY ALL", "the columns"),
        };
        let Relation { sql: mut body, columns } = self.body(&query.body, order, own)?;
        let limit = self.limit(query)?;
        // SQLite allows no `LIMIT` directly after `VALUES`.
        if !limit.is_empty() && matches!(*query.body, SetExpr::Values(_)) {
            body = format!("SELECT * FROM ({body})");
        }
        self.commons.truncate(outer_commons);
        Ok(Relation { sql: with + &body + &limit, columns })
    }

    /// Translates a `WITH` clause, and brings its queries into scope.
    fn with(&mut self, with: &With) -> Result<String> {
        let mut parts = Vec::new();
        for common in &with.cte_tables {
            let name = common.alias.name.value.to_ascii_lowercase();
            // A `WITH` query with the name of a real table is renamed, because SQLite would otherwise read `WITH files
            // AS (SELECT * FROM files)` as recursive.
            let hides = !with.recursive && self.context.tables.iter().any(|table| table.name == name);
            let sql_name = quote_name(&if hides { format!("{name} {}", self.commons.len()) } else { name.clone() });
            let own_name = if hides { None } else { Some(&common.alias) };
            let Relation { sql, columns } = self.query(&common.query, own_name)?;
            let (names, columns) = renamed(columns, &common.alias);
            let materialization = common.materialized.as_ref().map(ToString::to_string).unwrap_or_default();
            parts.push(format!("{sql_name}{names} AS {materialization}({sql})"));
            self.commons.push(Common { name, sql_name, columns });
        }
        Ok(format!("WITH {} ", parts.join(", ")))
    }

    /// Translates `LIMIT`, `OFFSET` and `FETCH FIRST` into SQLite's `LIMIT` clause; empty if the query has none of
    /// them.
    fn limit(&mut self, query: &Query) -> Result<String> {
        let (mut limit, offset) = match &query.limit_clause {
            None => (None, None),
            Some(LimitClause::OffsetCommaLimit { offset, limit }) => (Some(limit), Some(offset)),
            Some(LimitClause::LimitOffset { limit, offset, .. }) => {
                (limit.as_ref(), offset.as_ref().map(|offset| &offset.value))
            }
        };
        match &query.fetch {
            Some(fetch) if fetch.with_ties || fetch.percent => return refuse(fetch, "a condition on rank() OVER (…)"),
            Some(fetch) => {
                limit = fetch.quantity.as_ref();
                self.found.postgres_spelling = true;
            }
            None if limit.is_none() && offset.is_none() => return Ok(String::new()),
            None => {}
        }
        // `FETCH FIRST` without a count means one row. In SQLite, a limit of -1 means no limit.
        let limit_sql = self.row_count(limit, if query.fetch.is_some() { "1" } else { "-1" })?;
        Ok(if offset.is_some() {
            format!(" LIMIT {limit_sql} OFFSET {}", self.row_count(offset, "0")?)
        } else {
            format!(" LIMIT {limit_sql}")
        })
    }

    /// Translates the count of a `LIMIT` or `OFFSET` to an integer. Returns `default` if the count is absent or NULL.
    fn row_count(&mut self, count: Option<&Expr>, default: &str) -> Result<String> {
        match count.map(|expr| self.expression(expr)).transpose()? {
            Some(value) if value.origin != Origin::Null => Ok(self.convert(value, Type::Integer)?.sql),
            _ => Ok(default.to_owned()),
        }
    }

    /// Translates a `SELECT`, `VALUES`, set operation or nested query in a scope of its own, followed by `order`. `own`
    /// is the name by which a recursive query may refer to itself.
    fn body(&mut self, body: &SetExpr, order: &[OrderByExpr], own: Option<&TableAlias>) -> Result<Relation> {
        self.enter()?;
        self.outer.push(std::mem::take(&mut self.scope));
        let Relation { mut sql, columns } = match body {
            SetExpr::Select(select) => self.select(select, order)?,
            SetExpr::Query(query) => {
                self.found.postgres_spelling = true;
                self.query(query, None)?.wrapped()
            }
            SetExpr::Values(values) if order.is_empty() => self.values(values)?,
            SetExpr::Values(values) => self.values(values)?.wrapped(),
            SetExpr::SetOperation { left, op, set_quantifier, right } => {
                let operator = match (op.to_string(), set_quantifier) {
                    (operator, SetQuantifier::None | SetQuantifier::Distinct) => operator,
                    (operator, SetQuantifier::All) if operator == "UNION" => "UNION ALL".into(),
                    _ => return refuse(&format!("{op} {set_quantifier}"), &op.to_string()),
                };
                self.compound(left, &operator, right, own)?
            }
            _ => return refuse(body, "SELECT … FROM …"),
        };
        // `select` has already appended its `ORDER BY`. Every other kind of body gets it here.
        if !matches!(body, SetExpr::Select(_)) {
            self.scope.all.is_open = true;
            sql += &self.order(order, &columns)?;
        }
        self.scope = self.outer.pop().unwrap_or_default();
        self.leave(&sql)?;
        Ok(Relation { sql, columns })
    }

    /// Translates `UNION`, `INTERSECT` or `EXCEPT`, and merges the column types of both sides. In a recursive query,
    /// the right side can refer to the left side by `recursive_alias`.
    fn compound(
        &mut self,
        left: &SetExpr,
        operator: &str,
        right: &SetExpr,
        recursive_alias: Option<&TableAlias>,
    ) -> Result<Relation> {
        let Relation { sql: left_sql, mut columns } = self.body(left, &[], recursive_alias)?;
        if let Some(alias) = recursive_alias {
            let name = alias.name.value.to_ascii_lowercase();
            self.commons.push(Common { sql_name: quote_name(&name), name, columns: renamed(columns.clone(), alias).1 });
        }
        let Relation { sql: mut right_sql, columns: right_columns } = self.body(right, &[], None)?;
        // In SQLite, INTERSECT binds no tighter than UNION, so a subquery keeps PostgreSQL's grouping.
        if self.is_postgres() && matches!(right, SetExpr::SetOperation { .. }) {
            right_sql = format!("SELECT * FROM ({right_sql})");
        }

        // Merge the types column by column. A NULL takes the other side's type, and PostgreSQL's rules refuse a mix of
        // different time types.
        for ((_, left_column), (_, right_column)) in columns.known.iter_mut().zip(right_columns.known) {
            if self.is_postgres()
                && left_column.kind != right_column.kind
                && left_column.kind.is_time()
                && right_column.kind.is_time()
            {
                return Err(mismatch(operator, &[left_column.clone(), right_column]));
            }
            if left_column.origin == Origin::Null {
                *left_column = right_column;
            } else if right_column.origin != Origin::Null
                && (left_column.kind, &left_column.origin) != (right_column.kind, &right_column.origin)
            {
                *left_column = Typed::new("", left_column.kind.common(right_column.kind));
            }
        }
        Ok(Relation { sql: format!("{left_sql} {operator} {right_sql}"), columns })
    }

    /// Translates `VALUES`. Its columns are named `column1`, `column2` and so on, and each gets one common type.
    fn values(&mut self, values: &Values) -> Result<Relation> {
        let mut rows = values.rows.iter().map(|row| self.expressions(&row.content)).collect::<Result<Vec<_>>>()?;
        let mut columns = Columns::default();
        for index in 0..rows.iter().map(Vec::len).min().unwrap_or(0) {
            let mut column: Vec<Typed> = rows.iter().map(|row| row[index].clone()).collect();
            columns.known.push((format!("column{}", index + 1), Typed::new("", self.unify(&mut column)?)));
            rows.iter_mut().zip(column).for_each(|(row, value)| row[index] = value);
        }
        let sql = clause("VALUES", &rows.iter().map(|row| format!("({})", joined(row))).collect::<Vec<_>>());
        Ok(Relation { sql, columns })
    }

    /// Translates one `SELECT`, together with the `ORDER BY` that applies to it.
    fn select(&mut self, select: &Select, order: &[OrderByExpr]) -> Result<Relation> {
        if let Some(sql) = Self::known_answer(select) {
            self.found.system_table = true;
            return Ok(Relation { sql, columns: Columns { known: Vec::new(), is_open: true } });
        }
        // The parser also accepts clauses of other databases, which must not be silently dropped.
        let foreign_clause_lengths = [
            select.lateral_views.len(),
            select.connect_by.len(),
            select.cluster_by.len(),
            select.distribute_by.len(),
            select.sort_by.len(),
        ];
        if select.into.is_some() || select.qualify.is_some() || foreign_clause_lengths != [0; 5] {
            return refuse(&"a clause such as INTO or QUALIFY", "a plain SELECT, or a subquery with WHERE");
        }
        let GroupByExpr::Expressions(groups, _) = &select.group_by else {
            return refuse(&select.group_by, "the columns");
        };
        // `FROM` is translated first, because it brings the columns into scope that all other clauses refer to.
        let mut from_items = self.tables(&select.from)?;
        let Relation { sql: select_list, columns } = self.list(select, groups, &mut from_items)?;
        self.scope.aliases = columns.clone();

        // Collect the clauses between the select list and `ORDER BY`.
        let mut clauses_sql = clause("FROM", &from_items);
        if let Some(condition) = &select.selection {
            clauses_sql += &format!(" WHERE {}", self.condition(condition)?);
        }
        if let [term @ (Expr::Rollup(sets) | Expr::GroupingSets(sets))] = &groups[..] {
            let sql = self.grouping_sets(select, sets, matches!(term, Expr::Rollup(_)), order, &clauses_sql)?;
            return Ok(Relation { sql, columns });
        }
        let group_terms = groups
            .iter()
            .flat_map(|term| if let Expr::Tuple(terms) = term { terms } else { std::slice::from_ref(term) });
        let group_keys = group_terms.map(|term| Ok(self.expression(term)?.sql));
        clauses_sql += &clause("GROUP BY", &group_keys.collect::<Result<Vec<_>>>()?);
        clauses_sql += &self.having(select)?;
        let windows = select.named_window.iter().map(|NamedWindowDefinition(name, window)| match window {
            NamedWindowExpr::WindowSpec(window) => {
                Ok(format!("{} AS {}", quote_name(&name.value), self.window(window)?))
            }
            NamedWindowExpr::NamedWindow(other) => refuse(other, "the window in parentheses"),
        });
        clauses_sql += &clause("WINDOW", &windows.collect::<Result<Vec<_>>>()?);

        // Assemble the statement. SQLite lacks `DISTINCT ON`, so that form is rewritten.
        let sql = match &select.distinct {
            Some(Distinct::On(keys)) => self.distinct_on(keys, order, &columns, &clauses_sql)?,
            Some(Distinct::Distinct) => {
                format!("SELECT DISTINCT {select_list}{clauses_sql}{}", self.order(order, &columns)?)
            }
            _ => format!("SELECT {select_list}{clauses_sql}{}", self.order(order, &columns)?),
        };
        Ok(Relation { sql, columns })
    }

    /// Translates the `HAVING` clause, with its keyword, or returns an empty string if there is none.
    ///
    /// Also records whether the clause uses a version column, because SQLite cannot pass that test to the table scan.
    pub(super) fn having(&mut self, select: &Select) -> Result<String> {
        let Some(condition) = &select.having else { return Ok(String::new()) };
        self.scope.versions = 0;
        let sql = self.truth(condition)?;
        self.found.indirect_version |= self.scope.versions > 0;
        Ok(format!(" HAVING {sql}"))
    }

    /// Translates a condition of `WHERE` or `ON`. Also records whether it uses a version column inside an expression,
    /// because SQLite cannot pass such a test to the table scan.
    pub(super) fn condition(&mut self, condition: &Expr) -> Result<String> {
        self.scope.versions = 0;
        let sql = self.truth(condition)?;
        self.found.indirect_version |= self.scope.versions > direct_versions(condition);
        Ok(sql)
    }

    /// Translates the select list, and expands each `*` whose columns are known. A set-returning function in the list
    /// is appended to `from`.
    fn list(&mut self, select: &Select, groups: &[Expr], from: &mut Vec<String>) -> Result<Relation> {
        let mut items_sql = Vec::new();
        let mut columns = Columns::default();
        let item_texts = self.source.items(select);
        for (index, item) in select.projection.iter().enumerate() {
            // Find the columns that the item yields. `wildcard_sql` is empty unless the item is a wildcard.
            let (wildcard_sql, item_columns) = match item {
                SelectItem::Wildcard(_) => ("*".into(), self.scope.all.clone()),
                SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), _) => {
                    let name = unqualified(name);
                    let table = self.scope.tables.iter().find(|(table_name, _)| *table_name == name);
                    (format!("{}.*", quote_name(&name)), table.map(|(_, columns)| columns.clone()).unwrap_or_default())
                }
                SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => {
                    let name = match item {
                        SelectItem::ExprWithAlias { alias, .. } if self.is_postgres() => folded(alias),
                        SelectItem::ExprWithAlias { alias, .. } => alias.value.clone(),
                        _ => self.name_of(expr, item_texts.get(index).copied().unwrap_or_default()),
                    };
                    let value = match expr {
                        Expr::Function(call)
                            if is_set_function(call) && can_move_to_from(select, groups, index, &name) =>
                        {
                            self.joined_function(call, from)?
                        }
                        _ => self.expression(expr)?,
                    };
                    (String::new(), Columns { known: vec![(name, value)], is_open: false })
                }
                _ => return refuse(item, "each column"),
            };
            // Keep a wildcard as written if some of its columns are unknown. Otherwise list each column with its name.
            if item_columns.is_open || item_columns.known.is_empty() {
                items_sql.push(wildcard_sql);
            } else {
                items_sql.extend(
                    item_columns.known.iter().map(|(name, value)| format!("{} AS {}", value.sql, quote_name(name))),
                );
            }
            // Enforce the limits on the size of the translation and on the number of columns.
            self.count(item_columns.known.iter().map(|(name, value)| name.len() + value.sql.len()).sum())?;
            columns.append(item_columns);
            if columns.known.len() > MAX_COLUMNS {
                return Err(SqlError::limit(format!("too many columns: more than {MAX_COLUMNS}")));
            }
        }
        Ok(Relation { sql: items_sql.join(", "), columns })
    }

    /// The name of a result column that has no alias. Unless it is a column reference, PostgreSQL derives a name from
    /// `expr`, whereas SQLite uses its `written` text.
    fn name_of(&self, expr: &Expr, written: &str) -> String {
        match last_name(expr) {
            Some(name) => {
                let declared = self.scope.all.position(&folded(name)).map(|index| &self.scope.all.known[index]);
                declared.map_or_else(|| folded(name), |(declared_name, _)| declared_name.clone())
            }
            None if self.is_postgres() || written.contains("::") => column_name(expr),
            None => written.into(),
        }
    }

    /// Translates `DISTINCT ON`, which keeps the first row for each value of the keys, by numbering the rows with
    /// `row_number()`. `rest` is the translated text of the clauses from `FROM` on.
    fn distinct_on(&mut self, keys: &[Expr], order: &[OrderByExpr], columns: &Columns, rest: &str) -> Result<String> {
        self.found.postgres_spelling = true;
        if columns.is_open {
            return refuse(&"DISTINCT ON with this *", "each column");
        }
        let mut values: Vec<Typed> = columns.known.iter().map(|(_, value)| value.clone()).collect();
        let mut terms = Vec::new();
        for term in keys.iter().chain(order.iter().map(|term| &term.expr)) {
            // A term that is not a result column becomes a hidden column of the inner query.
            let index = output_position(term, columns).unwrap_or(values.len());
            if index == values.len() {
                values.push(self.expression(term)?);
            }
            terms.push(values[index].known_as(format!("_{index}")).collated());
        }
        let (key_terms, sort_terms) = terms.split_at(keys.len());
        let directed_terms: Vec<_> =
            sort_terms.iter().zip(order).map(|(sql, term)| self.directed(sql, term, false)).collect();
        let partition = key_terms.join(", ");
        let order_by = clause("ORDER BY", &directed_terms);
        let inner_list = numbered(&values);
        let outer_list = under_their_names(columns);
        Ok(format!(
            "SELECT {outer_list} FROM (SELECT *, row_number() OVER (PARTITION BY {partition}{order_by}) AS _rank \
             FROM (SELECT {inner_list}{rest})) WHERE _rank = 1{order_by}"
        ))
    }

    /// Translates `ORDER BY`, whose terms can refer to the result's `columns`.
    pub(super) fn order(&mut self, order: &[OrderByExpr], columns: &Columns) -> Result<String> {
        let mut terms = Vec::new();
        for term in order {
            // Refer to a result column by its number, or by its name if an unexpanded `*` makes the numbers unreliable.
            let (value, reference) = match output_position(&term.expr, columns).map(|at| (at, &columns.known[at])) {
                Some((_, (name, value))) if columns.is_open => (value.clone(), quote_name(name)),
                Some((at, (_, value))) => (value.clone(), (at + 1).to_string()),
                None => self.expression(&term.expr).map(|value| (value.clone(), value.sql))?,
            };
            if matches!(value.kind, Type::Array(_) | Type::Json) {
                return refuse(&format!("ORDER BY a value of type {}", value.kind), "one of its elements");
            }
            let is_key = self.scope.keys.contains(&value.sql);
            terms.push(self.directed(&value.known_as(reference).collated(), term, is_key));
        }
        Ok(clause("ORDER BY", &terms))
    }

    /// Appends the direction and the position of NULLs to an `ORDER BY` term. An indexed key gets no default position
    /// for NULLs, so that SQLite can use the index's order.
    pub(super) fn directed(&self, sql: &str, term: &OrderByExpr, is_key: bool) -> String {
        let descends = matches!(term.options.sort, Some(OrderBySort::Desc));
        // By default, PostgreSQL sorts NULLs as the greatest values, and SQLite as the smallest.
        let nulls_first = match term.options.nulls_first {
            None if self.is_postgres() && !is_key => Some(descends),
            written => written,
        };
        let nulls = match nulls_first {
            Some(true) => " NULLS FIRST",
            Some(false) => " NULLS LAST",
            None => "",
        };
        format!("{sql}{}{nulls}", if descends { " DESC" } else { "" })
    }
}

/// Whether the set-returning function at position `at` of the select list can move to `FROM` without changing the
/// result. `name` is the name of its result column.
fn can_move_to_from(select: &Select, groups: &[Expr], at: usize, name: &str) -> bool {
    let is_column = |item: &&SelectItem| match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => last_name(expr).is_some(),
        _ => false,
    };
    match groups {
        // Without grouping, all other items must be plain columns.
        [] => select.projection.iter().filter(is_column).count() + 1 == select.projection.len(),
        // With grouping, the function must be a grouping key, by its name or its number.
        _ => groups.iter().map(ToString::to_string).any(|term| term == name || term.parse() == Ok(at + 1)),
    }
}
