//! ② Adds hints to SQLite's error messages, such as the names of the existing tables.

use fluvial_base::table::Table;
use fluvial_kinds::catalog::TABLES;

/// The commands that list or describe tables in other databases and their shells.
const LISTING_COMMANDS: &[&str] = &["show", "desc", ".", "\\"];

/// Returns advice to append to SQLite's error `message`: the existing tables, the columns of the tables that `sql`
/// names, or where to find functions. Returns `None` for other errors.
pub(super) fn hint(sql: &str, message: &str) -> Option<String> {
    let sql = sql.trim_start().to_ascii_lowercase();
    if message.starts_with("no such table") || LISTING_COMMANDS.iter().any(|command| sql.starts_with(command)) {
        let names: Vec<&str> = TABLES.iter().map(|table| table.name).collect();
        return Some(format!("the tables are {}; `fluvial query --schema` describes them", names.join(", ")));
    }
    if message.starts_with("no such function") {
        return Some(
            "write it with the functions in the manual's SQL reference, or use `fluvial catalog export`".into(),
        );
    }
    let words = || sql.split(|c: char| !c.is_alphanumeric() && c != '_');
    let list_columns = |table: &Table| {
        let names: Vec<&str> = table.columns.iter().map(|column| column.name).collect();
        format!("{} has {}", table.name, names.join(", "))
    };
    let column_lists: Vec<String> =
        TABLES.iter().filter(|table| words().any(|word| word == table.name)).map(list_columns).collect();
    (message.starts_with("no such column") && !column_lists.is_empty()).then(|| column_lists.join("; "))
}
