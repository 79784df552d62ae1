//! Records which columns each file of a version has, so that a diff can compare each file with itself.

use std::collections::{BTreeSet, HashMap};

use fluvial_base::contents::Table;
use fluvial_base::contents::files::{Builder, FileColumns, Holds};
use fluvial_base::manifest::path::RelativePath;

use crate::cache::{Cache, State};
use crate::error::Error;
use crate::formats::Format;
use crate::grouping::Group;
use crate::layout::{Place, ancestors, is_ignored};
use crate::logs::Logs;
use crate::request::Request;

/// Returns the columns of each file. `tables` are those of the description, each with its files unless it has a log.
pub(crate) fn collect(
    request: &Request<'_>,
    cache: &Cache,
    logs: &Logs,
    tables: &[(Table, Option<&Group>)],
) -> Result<FileColumns, Error> {
    let mut unknown_logs = BTreeSet::from_iter(logs.readable.keys().map(String::as_str));
    unknown_logs.retain(|directory| !is_ignored(directory));
    for (table, _) in tables.iter().filter(|(table, group)| group.is_none() && !table.columns_uncertain) {
        unknown_logs.remove(table.path.as_str());
    }
    let files = collect_of(request, cache, &unknown_logs, tables, |_| true)?;
    if files.is_whole() || tables.iter().all(|(table, _)| table.unread_files == 0) {
        return Ok(files);
    }
    // A sample is scattered among the unread files, and so takes much room. Leave that room to the other tables.
    collect_of(request, cache, &unknown_logs, tables, |table| table.unread_files == 0)
}

/// Returns the columns of the files of the tables that are `wanted`. Those of other tables count as unknown, and so do
/// the files in the directories `unknown_logs`.
fn collect_of(
    request: &Request<'_>,
    cache: &Cache,
    unknown_logs: &BTreeSet<&str>,
    tables: &[(Table, Option<&Group>)],
    wanted: impl Fn(&Table) -> bool,
) -> Result<FileColumns, Error> {
    let mut builder = Builder::default();
    let mut known = HashMap::new();
    for (position, (table, group)) in tables.iter().enumerate() {
        let Some(group) = group.filter(|_| !table.columns_uncertain && wanted(table)) else { continue };
        let mut added = HashMap::new();
        for (directory, ids) in &group.schemas_by_directory {
            for id in ids {
                let holds = match added.get(id) {
                    Some(holds) => *holds,
                    None => builder.add_schema(position, table, cache.schema(*id)?.columns),
                };
                added.insert(*id, holds);
                known.insert((group.format, directory.as_str(), *id), holds);
            }
        }
    }

    // The cache lists some of the version's files, in the same order.
    let of_unlisted = |path: &RelativePath| {
        let is_unknown = ancestors(path.as_str()).any(|directory| unknown_logs.contains(directory));
        if is_unknown { Holds::Unknown } else { Holds::NoTable }
    };
    let mut files = request.files();
    cache.visit(|listed, _, state| {
        for entry in files.by_ref() {
            let (path, _) = entry?;
            if path == *listed {
                break;
            }
            builder.add_file(&path, of_unlisted(&path));
        }
        let holds = match (state, listed.name().and_then(Format::of)) {
            (State::Read { schema, .. }, Some(format)) => {
                let directory = Place::of(listed.as_str()).directory;
                known.get(&(format, directory, schema)).copied().unwrap_or(Holds::Unknown)
            }
            (State::Other, _) => Holds::NoTable,
            _ => Holds::Unknown,
        };
        builder.add_file(listed, holds);
        Ok(())
    })?;
    for entry in files {
        let (path, _) = entry?;
        builder.add_file(&path, of_unlisted(&path));
    }
    Ok(builder.finish())
}
