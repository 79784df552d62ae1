//! Recognises the queries with which tools inspect a database, and has the SQLite equivalents of their functions.

use sqlparser::ast::{
    Expr, FunctionArguments, GroupByExpr, JoinOperator, Select, SelectItem, SetExpr, TableFactor, TableWithJoins,
};

use super::calls::expand;
use super::expression::column_name;
use super::from::plain_arguments;
use super::syntax::{folded, listed, split_name, unqualified};
use super::translator::{Translator, Typed, quote_name};
use crate::error::Result;
use crate::types::Type;

/// The system tables that are always empty, because the catalog has no objects of those kinds.
const EMPTY_TABLES: &str = "pg_auth_members pg_collation pg_constraint pg_depend pg_enum pg_extension pg_foreign_table \
                            pg_index pg_indexes pg_inherits pg_matviews pg_policy pg_proc pg_publication pg_range \
                            pg_rewrite pg_sequence pg_statistic_ext pg_trigger pg_views pg_opclass \
                            key_column_usage referential_constraints routines table_constraints views";

/// PostgreSQL's system functions and their SQLite replacements. `#0` and `#1` stand for the arguments.
const FUNCTIONS: &[(&str, &str)] = &[
    ("pg_table_is_visible pg_type_is_visible has_database_privilege has_schema_privilege has_type_privilege", "1"),
    ("pg_is_in_recovery pg_has_role pg_my_temp_schema pg_is_other_temp_schema", "0"),
    // These functions describe defaults, sizes, options and access lists, none of which the catalog has.
    ("pg_get_expr pg_get_constraintdef pg_get_partkeydef shobj_description array_to_string", "NULL"),
    ("pg_database_size pg_relation_size pg_table_size pg_total_relation_size", "NULL"),
    // There are no locks, but asyncpg's pool releases them whenever it takes a connection back.
    ("pg_advisory_unlock_all", "''"),
    ("array", "'{}'"),
    ("has_table_privilege has_any_column_privilege", "(json_array(#0, #1, #2) LIKE '%select%')"),
    ("pg_get_userbyid", "'fluvial'"),
    ("pg_encoding_to_char", "'UTF8'"),
    ("current_schemas", "json_array('pg_catalog', 'public')"),
    ("current_setting", "(SELECT setting FROM pg_settings WHERE name = #0)"),
    ("format_type", "(SELECT _sql_name FROM _types WHERE _oid = #0)"),
    ("to_regtype", "(SELECT _oid FROM _types WHERE #0 IN (_name, _sql_name))"),
    (
        "to_regclass",
        "(SELECT _oid FROM _tables WHERE replace(#0, '\"', '') IN (_name, 'public.' || _name, _oid || ''))",
    ),
    ("obj_description", "(SELECT _description FROM _tables WHERE _oid = #0)"),
    ("col_description", "(SELECT _description FROM _columns WHERE _table = #0 AND _number = #1)"),
    ("quote_ident", "(#0)"),
    ("parse_ident", "('[\"' || replace(replace(#0, '\"', ''), '.', '\",\"') || '\"]')"),
];

/// The SQLite replacement of the system function `name`, if there is one.
fn template(name: &str) -> Option<&'static str> {
    FUNCTIONS.iter().find(|(names, _)| listed(name, names)).map(|(_, template)| *template)
}

impl Translator<'_> {
    /// Translates a call of one of PostgreSQL's system functions, such as `pg_get_userbyid`. Returns `None` if no
    /// replacement applies. Only the arguments that the replacement uses are translated.
    pub(super) fn system_function(&mut self, name: &str, arguments: &FunctionArguments) -> Result<Option<Typed>> {
        // The array functions have real translations too, so they are replaced only in queries of the system tables.
        let applies = if name.starts_with("array") { self.is_introspection() } else { !self.found.catalog_table };
        if !applies {
            return Ok(None);
        }
        let Some(template) = template(name) else { return Ok(None) };
        self.found.system_table = true;
        let arguments =
            if let FunctionArguments::List(list) = arguments { plain_arguments(&list.args)? } else { Vec::new() };
        // Each mark `#N` becomes the translation of argument N, or NULL if the call has no such argument.
        let sql = expand(template, &mut |mark| match mark.parse().ok().and_then(|at: usize| arguments.get(at)) {
            Some(argument) => Ok(self.expression(argument)?.sql),
            None => Ok("NULL".into()),
        })?;
        let returns_boolean = name.contains("has_") || name.contains("_is_");
        Ok(Some(Typed::new(sql, if returns_boolean { Type::Boolean } else { Type::Unknown })))
    }

    /// Translates a cast to a type such as `regclass`. A name is converted to its OID, and an OID is left unchanged.
    pub(super) fn object_id(&mut self, value: Typed, target: &str) -> Typed {
        self.found.system_table = true;
        let is_name = value.is_untyped() || value.kind == Type::Text;
        let lookup = if is_name { template(&format!("to_{target}")) } else { None };
        Typed::new(lookup.unwrap_or("#0").replace("#0", &value.sql), Type::Unknown)
    }

    /// Returns replacement SQL for a `SELECT` whose answer is known in advance, or `None` for any other `SELECT`. Such
    /// a query then works even if it uses unsupported PostgreSQL features.
    pub(super) fn known_answer(select: &Select) -> Option<String> {
        // A query of an always empty system table reads no rows, so only its column names and its counts matter.
        if select.from.iter().any(Self::is_empty) {
            let empty_column = |item: &SelectItem| {
                let (expr, name) = match item {
                    SelectItem::UnnamedExpr(expr) => (expr, column_name(expr)),
                    SelectItem::ExprWithAlias { expr, alias } => (expr, folded(alias)),
                    _ => return "NULL".into(),
                };
                let is_count = matches!(expr, Expr::Function(call) if unqualified(&call.name) == "count");
                format!("{} AS {}", if is_count { "count(*)" } else { "NULL" }, quote_name(&name))
            };
            let columns: Vec<String> = select.projection.iter().map(empty_column).collect();
            // Without `GROUP BY`, a count returns one row even for no input. With it, the result must have no rows.
            let is_one_group = matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.is_empty());
            return Some(format!(
                "SELECT {} WHERE 0{}",
                columns.join(", "),
                if is_one_group { "" } else { " GROUP BY NULL" }
            ));
        }
        // Grafana and JDBC each send a query that loops over the search path, which has only the schema `public`.
        let series @ TableFactor::Table { name, .. } = &select.from.first()?.relation else { return None };
        if unqualified(name) != "generate_series" {
            return None;
        }
        let series_sql = series.to_string();
        if series_sql.contains("'search_path'") {
            return Some("SELECT 'public'".into());
        }
        series_sql.contains("current_schemas").then(|| "SELECT 1 AS r, 'public' AS nspname".into())
    }

    /// Whether the tables include an inner join with an always empty system table, so that the result has no rows.
    fn is_empty(tables: &TableWithJoins) -> bool {
        let inner = tables.joins.iter().filter(|join| {
            matches!(join.join_operator, JoinOperator::Join(_) | JoinOperator::Inner(_) | JoinOperator::CrossJoin(_))
        });
        inner.map(|join| &join.relation).chain([&tables.relation]).any(|table| match table {
            TableFactor::Table { name, .. } => {
                let (schema, name) = split_name(name);
                (name.starts_with("pg_") || schema == "information_schema") && listed(&name, EMPTY_TABLES)
            }
            TableFactor::NestedJoin { table_with_joins, .. } => Self::is_empty(table_with_joins),
            TableFactor::Derived { subquery, .. } => {
                matches!(&*subquery.body, SetExpr::Select(select) if select.from.iter().any(Self::is_empty))
            }
            _ => false,
        })
    }
}
