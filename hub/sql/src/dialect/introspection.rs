//! Recognises the queries with which tools inspect a database, and has the SQLite equivalents of their functions.

use fluvial_base::table::Table;

use super::syntax::{Node, Term, clause, contains, identifier, listed, select_list, walk};

/// The system tables of things that the catalog has none of.
const EMPTY_TABLES: &str = "pg_auth_members pg_collation pg_constraint pg_depend pg_enum pg_extension pg_foreign_table \
                            pg_index pg_indexes pg_inherits pg_matviews pg_policy pg_proc pg_publication pg_range \
                            pg_rewrite pg_sequence pg_statistic_ext pg_trigger pg_views pg_opclass \
                            key_column_usage referential_constraints routines table_constraints views";

/// Functions and what replaces them. `#0` and `#1` stand for the arguments.
const FUNCTIONS: &[(&str, &str)] = &[
    ("pg_table_is_visible pg_type_is_visible has_database_privilege has_schema_privilege has_type_privilege", "1"),
    ("pg_is_in_recovery pg_has_role pg_my_temp_schema pg_is_other_temp_schema", "0"),
    // Defaults, sizes, options and access lists, none of which exist.
    ("pg_get_expr pg_get_constraintdef pg_get_partkeydef shobj_description array_to_string", "NULL"),
    ("pg_database_size pg_relation_size pg_table_size pg_total_relation_size", "NULL"),
    ("pg_size_pretty", "((#0) || ' bytes')"),
    ("array", "'{}'"),
    ("has_table_privilege has_any_column_privilege", "(json_array(#0, #1, #2) LIKE '%select%')"),
    ("pg_get_userbyid", "'fluvial'"),
    ("pg_encoding_to_char", "'UTF8'"),
    ("pg_get_keywords", "(SELECT 'limit' AS word UNION SELECT 'glob')"),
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
    ("array_length array_upper", "json_array_length(#0)"),
];

pub(super) fn function(name: &str) -> Option<&'static str> {
    FUNCTIONS.iter().find(|(names, _)| listed(name, names)).map(|(_, template)| *template)
}

/// Whether a statement is about the system tables, and reads none of the catalog's.
pub(super) fn is_introspection(statement: &[Term], tables: &[Table]) -> bool {
    let mut reads_catalog = false;
    walk(statement, &mut |terms| {
        let mut names = clause(terms, "from").iter().filter_map(Term::name);
        reads_catalog |= names.any(|name| tables.iter().any(|table| table.name == name));
    });
    let is_system = |part: &String| identifier(part).starts_with("pg_") || identifier(part) == "information_schema";
    !reads_catalog
        && contains(statement, |term| match &term.node {
            Node::Name(parts) => parts.iter().any(is_system),
            Node::Call(..) => term.name().is_some_and(|name| function(&name).is_some()),
            _ => false,
        })
}

/// Replaces a `SELECT` whose answer is known, however much of PostgreSQL's syntax it uses.
pub(super) fn known_answer(select: &[Term]) -> Option<String> {
    if !select.first()?.is("select") {
        return None;
    }
    if is_empty(select) {
        let column = |(expression, alias): (&[Term], Option<String>)| {
            let value = if matches!(expression, [only] if only.calls("count")) { "count(*)" } else { "NULL" };
            let name = alias.or_else(|| expression.first()?.name()).unwrap_or_else(|| "?column?".into());
            format!("{value} AS \"{}\"", name.replace('"', "\"\""))
        };
        let columns: Vec<String> = select_list(select).into_iter().map(column).collect();
        let grouping = if clause(select, "group").is_empty() { "" } else { " GROUP BY NULL" };
        return Some(format!("SELECT {} WHERE 0{grouping}", columns.join(", ")));
    }
    // Grafana and JDBC each loop over the search path.
    let series = clause(select, "from").first().filter(|first| first.calls("generate_series"))?;
    let series = std::slice::from_ref(series);
    if contains(series, |term| matches!(&term.node, Node::Text(text) if text == "search_path")) {
        return Some("SELECT 'public'".into());
    }
    contains(series, |term| term.calls("current_schemas")).then(|| "SELECT 1 AS r, 'public' AS nspname".into())
}

/// Whether each branch of a `SELECT` has an inner join with an empty table.
fn is_empty(select: &[Term]) -> bool {
    select.split(|term| term.is("union")).all(|branch| {
        let from = clause(branch, "from");
        from.iter().enumerate().any(|(at, term)| {
            let is_inner = match &from[..at] {
                [] => true,
                [.., kind, join] if join.is("join") => !kind.is("left outer full"),
                [.., last] => last.is(","),
            };
            is_inner
                && match &term.node {
                    Node::Group(inner) => is_empty(inner),
                    _ => term.name().is_some_and(|name| listed(&name, EMPTY_TABLES)),
                }
        })
    })
}
