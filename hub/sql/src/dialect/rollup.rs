//! Translates `ROLLUP` and `GROUPING SETS` as a union with one `SELECT` for each set.

use sqlparser::ast::{Expr, FunctionArguments, OrderByExpr, Select, SelectItem};

use super::from::plain_arguments;
use super::select::{clause, numbered, output_position, under_their_names};
use super::syntax::{listed, unqualified};
use super::translator::{Columns, GroupingKey, Translator, Typed, refuse};
use crate::error::Result;
use crate::types::Type;

const AGGREGATES: &str = "count sum avg min max total string_agg group_concat array_agg bool_and bool_or every mode \
    percentile_cont percentile_disc stddev stddev_samp stddev_pop variance var_samp var_pop json_agg jsonb_agg \
    json_object_agg jsonb_object_agg json_group_array json_group_object";
const MAX_SETS: usize = 16;

impl Translator<'_> {
    /// Translates a `SELECT` with `ROLLUP` or `GROUPING SETS` into a `UNION ALL` of one `SELECT` for each set. `rows`
    /// is the translated text of its `FROM` and `WHERE` clauses.
    pub(super) fn grouping_sets(
        &mut self,
        select: &Select,
        sets: &[Vec<Expr>],
        is_rollup: bool,
        order: &[OrderByExpr],
        rows: &str,
    ) -> Result<String> {
        self.found.postgres_spelling = true;
        let columns = self.scope.aliases.clone();

        // Collect the expressions of the select list. A `*` has none, so it is refused.
        let items = select.projection.iter().map(|item| match item {
            SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
            _ => None,
        });
        let mut items = match items.collect::<Option<Vec<_>>>() {
            Some(items) if select.distinct.is_none() && sets.len() <= MAX_SETS => items,
            _ => return refuse(&"ROLLUP with *, DISTINCT or this many sets", "UNION ALL of each grouping"),
        };

        // Translate the grouping keys of each set.
        let mut key_sets = sets
            .iter()
            .map(|set| set.iter().map(|key| self.key(key, &columns)).collect())
            .collect::<Result<Vec<Vec<_>>>>()?;
        let all_keys = key_sets.concat();
        if is_rollup {
            // `ROLLUP (a, b)` stands for the sets `(a, b)`, `(a)` and `()`.
            key_sets = (0..=key_sets.len()).rev().map(|count| key_sets[..count].concat()).collect();
        }
        // The outer query can sort only by the columns of the union, so any other sort key becomes a hidden column.
        let mut sort_positions = Vec::new();
        for term in order {
            sort_positions.push(output_position(&term.expr, &columns).unwrap_or_else(|| {
                items.push(&term.expr);
                items.len() - 1
            }));
        }
        // SQLite has no grouping sets, so each set gets its own `SELECT`, and their rows are concatenated.
        let mut selects = Vec::new();
        let mut values = Vec::new();
        for set in key_sets {
            self.scope.grouped =
                all_keys.iter().map(|key| GroupingKey { sql: key.clone(), is_in_set: set.contains(key) }).collect();
            values = items.iter().map(|item| self.expression(item)).collect::<Result<_>>()?;
            // The extra `count(*)` makes the empty grouping set return one row, even if the query has no other
            // aggregate.
            selects.push(format!(
                "SELECT {}, count(*){rows}{}{}",
                numbered(&values),
                clause("GROUP BY", &set),
                self.having(select)?
            ));
        }

        // Sort the union, and restore the names of its visible columns.
        let sort_terms = sort_positions.into_iter().zip(order).map(|(position, term)| {
            self.directed(&values[position].known_as(format!("_{position}")).collated(), term, false)
        });
        Ok(format!(
            "SELECT {} FROM ({}){}",
            under_their_names(&columns),
            selects.join(" UNION ALL "),
            clause("ORDER BY", &sort_terms.collect::<Vec<_>>())
        ))
    }

    /// Translates a grouping key, which may name a result column by alias or number. An input column of the same name
    /// takes precedence.
    fn key(&mut self, key: &Expr, columns: &Columns) -> Result<String> {
        let is_input = matches!(key, Expr::Identifier(name) if self.scope.all.get(&name.value).is_some());
        match output_position(key, columns) {
            Some(at) if !is_input => Ok(columns.known[at].1.sql.clone()),
            _ => Ok(self.expression(key)?.sql),
        }
    }

    /// Translates a grouping key, an aggregate or `grouping()` for the current grouping set. A key outside that set
    /// becomes NULL.
    ///
    /// Returns `None` for any other expression, which the caller then translates part by part.
    pub(super) fn in_set(&mut self, expr: &Expr) -> Result<Option<Typed>> {
        // Take the keys out of the scope for now, so that `expression` translates as usual and does not come back here.
        let keys = std::mem::take(&mut self.scope.grouped);
        // Returns whether a grouping key is in the current set, or `None` if `sql` is not a grouping key.
        let is_key_in_set = |sql: &str| keys.iter().find(|key| key.sql == sql).map(|key| key.is_in_set);
        let ordinary_value = self.expression(expr)?;
        let value = match (is_key_in_set(&ordinary_value.sql), expr) {
            (Some(true), _) => Some(ordinary_value),
            (Some(false), _) => Some(Typed::new("NULL", ordinary_value.kind)),
            (_, Expr::Function(call)) if call.over.is_none() && listed(&unqualified(&call.name), AGGREGATES) => {
                Some(ordinary_value)
            }
            _ if ordinary_value.sql.contains("SELECT ") || ordinary_value.sql.contains(" OVER ") => {
                return refuse(&"a subquery or a window beside ROLLUP", "it in an outer SELECT");
            }
            (_, Expr::Function(call)) if unqualified(&call.name) == "grouping" => {
                let FunctionArguments::List(list) = &call.args else {
                    return refuse(call, "grouping(key)");
                };
                let mut bits = 0_u32;
                for argument in plain_arguments(&list.args)? {
                    let Some(is_in_set) = is_key_in_set(&self.expression(argument)?.sql) else {
                        return refuse(call, "grouping(key)");
                    };
                    // Each argument adds a bit, which is 1 if the current set lacks that key.
                    bits = bits << 1 | u32::from(!is_in_set);
                }
                Some(Typed::new(bits.to_string(), Type::Small))
            }
            _ => None,
        };
        self.scope.grouped = keys;
        Ok(value)
    }
}
