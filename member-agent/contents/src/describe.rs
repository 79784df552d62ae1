//! The steps that describe one version.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::contents::{Contents, Edition, Readme, Table};
use fluvial_base::manifest::File;
use fluvial_base::manifest::block::Item;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::read::{lookup, walk};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::cache::{Cache, Finding, State};
use crate::error::{Error, Unread};
use crate::file_columns;
use crate::formats::{Format, decode_text, is_shortened};
use crate::grouping::{Group, Grouping};
use crate::layout::{NULL_PARTITION, ancestors, is_ignored, name};
use crate::logs::Logs;
use crate::request::Request;
use crate::source::Sources;

/// How many listed files are added to the cache in one transaction.
const LISTED_AT_ONCE: usize = 4096;
/// How many files are read before their findings are stored in one transaction.
const READ_AT_ONCE: usize = 64;
const MAX_README_BYTES: u64 = 64 << 10;
/// The names of a README in lower case, the preferred one first.
const READMES: [&str; 5] = ["readme.md", "readme.markdown", "readme.rst", "readme.txt", "readme"];
/// The maximum number of tables in a description.
const MAX_TABLES: usize = 1000;
/// The maximum size of all tables in a description, in bytes of JSON.
const MAX_TABLE_BYTES: usize = 2 << 20;

/// Describes the contents of a version: its tables, its README and the files that were skipped.
///
/// `attempt` identifies this run. When it differs from the previous run's, files that were unavailable are read again.
pub fn describe(request: &Request<'_>, attempt: &str, sources: &Sources) -> Result<Contents, Error> {
    // What the code of another edition has read is not reused.
    let basis = format!("{} {}", request.basis, Edition::CURRENT.0);
    let request = &Request { basis: &basis, ..*request };
    request.with_cache(|cache| {
        if cache.result::<()>("attempt", attempt)?.is_none() {
            cache.retry_unavailable()?;
            cache.put_result("attempt", attempt, &())?;
        }
        let mut description = Description { request, sources, cache, grouping: Grouping::default() };
        // Read the README and the table logs first, because they give the most information per request.
        let (logs, readme) = description.survey()?;
        let readme = description.read_readme(readme)?;
        let logged_tables = description.read_logs(&logs)?;
        description.list_files(&logs)?;
        description.read_headers()?;
        let groups = description.groups()?;
        let table_count = logged_tables.len() + groups.len();
        let tables = description.tables(logged_tables, &groups, &logs)?;
        let files = file_columns::collect(request, cache, &logs, &tables)?;
        let omitted_tables = (table_count - tables.len()) as u64;
        let tables = tables.into_iter().map(|(table, _)| table).collect();
        let Grouping { skipped, skipped_files, .. } = description.grouping;
        Ok(Contents { edition: Edition::CURRENT, tables, omitted_tables, readme, skipped, skipped_files, files })
    })
}

struct Description<'a> {
    request: &'a Request<'a>,
    sources: &'a Sources,
    cache: &'a Cache,
    grouping: Grouping,
}

impl Description<'_> {
    /// Walks the manifest to find the Delta and Iceberg logs and the best README. This needs a walk of its own, because
    /// a table's data files may sort before its log.
    fn survey(&self) -> Result<(Logs, Option<(RelativePath, File)>), Error> {
        let mut logs = Logs::default();
        let mut readmes = Vec::new();
        for entry in self.request.files() {
            self.sources.check_running()?;
            let (path, file) = entry?;
            logs.add(&path, file);
            if let Some(rank) = READMES.iter().position(|name| name.eq_ignore_ascii_case(path.as_str())) {
                // A README with contents ranks before an empty one, whatever their names.
                readmes.push(((file.size == 0, rank), (path, file)));
            }
        }
        Ok((logs, readmes.into_iter().min_by_key(|(rank, _)| *rank).map(|(_, readme)| readme)))
    }

    /// Returns the cached result for `path` if it has the same `stamp`, and otherwise calls `read`. If the path cannot
    /// be read, lists it as skipped and returns `None`.
    ///
    /// Values and permanent failures are cached. Temporary failures are not, so they are tried again.
    fn cached<T: Serialize + DeserializeOwned>(
        &mut self,
        path: &str,
        stamp: &str,
        read: impl FnOnce(&Sources) -> Result<T, Unread>,
    ) -> Result<Option<T>, Error> {
        let name = format!("/{path}");
        let result = match self.cache.result::<Result<T, String>>(&name, stamp)? {
            Some(stored) => stored,
            None => match read(self.sources) {
                Ok(value) => self.remember(&name, stamp, Ok(value))?,
                Err(Unread::Invalid(reason)) => self.remember(&name, stamp, Err(reason))?,
                Err(Unread::Unavailable(reason)) => Err(reason),
                Err(Unread::OverBudget) => Err("the budget did not reach it".to_owned()),
                Err(Unread::Failed(error)) => return Err(error),
            },
        };
        Ok(result.map_err(|reason| self.grouping.skip(path, 1, &reason)).ok())
    }

    /// Stores `result` in the cache, and returns it.
    fn remember<T: Serialize>(&self, name: &str, stamp: &str, result: T) -> Result<T, Error> {
        self.cache.put_result(name, stamp, &result)?;
        Ok(result)
    }

    /// Reads the beginning of the README, if the version has one and it can be read.
    fn read_readme(&mut self, found: Option<(RelativePath, File)>) -> Result<Option<Readme>, Error> {
        let Some((path, file)) = found else { return Ok(None) };
        self.cached(path.as_str(), &format!("{} {}", file.size, file.mtime_ns), |sources| {
            let bytes = sources.file(&path, file)?.read(0, MAX_README_BYTES)?;
            let text = decode_text(&bytes).0.into_owned();
            Ok(Readme { path: path.as_str().to_owned(), text, truncated: file.size > MAX_README_BYTES })
        })
    }

    /// Describes each Delta or Iceberg table from its log. A cached result is reused while the log's files are
    /// unchanged.
    fn read_logs(&mut self, logs: &Logs) -> Result<Vec<Table>, Error> {
        let mut tables = Vec::new();
        for (directory, log) in logs.readable.iter().filter(|(directory, _)| !is_ignored(directory)) {
            let stamp = Digest::of(format!("{log:?}").as_bytes()).to_string();
            tables.extend(self.cached(directory, &stamp, |sources| log.read(directory, sources))?);
        }
        self.check_data_files(logs, &mut tables)?;
        Ok(tables)
    }

    /// Marks the counts of each Delta table of which the version has fewer data files or bytes than its log calls live.
    /// Files that are no longer live can hide such a lack.
    fn check_data_files(&self, logs: &Logs, tables: &mut [Table]) -> Result<(), Error> {
        let is_counted = |table: &Table| table.format == "delta" && table.files.is_some();
        if !tables.iter().any(is_counted) {
            return Ok(());
        }
        let mut present: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
        for entry in self.request.files() {
            self.sources.check_running()?;
            let (path, file) = entry?;
            let is_data = path.name().and_then(Format::of) == Some(Format::Parquet)
                && !path.components().any(|part| matches!(part, "_delta_log" | "_change_data"));
            let log = ancestors(path.as_str()).find_map(|directory| logs.readable.get_key_value(directory));
            if is_data && let Some((directory, _)) = log {
                let (files, bytes) = present.entry(directory.as_str()).or_default();
                *files += 1;
                *bytes = bytes.saturating_add(file.size);
            }
        }
        for table in tables.iter_mut().filter(|table| is_counted(table)) {
            let (files, bytes) = present.get(table.path.as_str()).copied().unwrap_or_default();
            if table.files > Some(files) || table.bytes > Some(bytes) {
                table.rows_estimated = table.rows.is_some();
                table.add_note("its log counts data files that the version lacks");
            }
        }
        Ok(())
    }

    /// Updates the cache's list of files to the version's files in a table format. Leaves out hidden files, and data
    /// files that a Delta or Iceberg log describes.
    fn list_files(&self, logs: &Logs) -> Result<(), Error> {
        let mut previous_batch_end = RelativePath::root();
        let mut batch = Vec::new();
        for entry in self.request.files() {
            self.sources.check_running()?;
            let (path, file) = entry?;
            let Some(format) = path.name().and_then(Format::of) else { continue };
            if is_ignored(path.as_str()) || (may_belong_to_log(path.as_str(), format) && logs.covers(path.as_str())) {
                continue;
            }
            batch.push((path.clone(), file, format));
            if batch.len() == LISTED_AT_ONCE {
                let is_last = false;
                self.cache.replace(&previous_batch_end, &std::mem::take(&mut batch), is_last)?;
                previous_batch_end = path;
            }
        }
        let is_last = true;
        Ok(self.cache.replace(&previous_batch_end, &batch, is_last)?)
    }

    /// Reads the headers of new and changed files in parallel batches, and caches the findings, until the budget is
    /// used up.
    fn read_headers(&self) -> Result<(), Error> {
        let sources = self.sources;
        for batch in self.cache.waiting(sources.left().requests)?.chunks(READ_AT_ONCE) {
            let results = sources.for_each(batch, |(path, file)| {
                let format = path.name().and_then(Format::of)?;
                Some((path.clone(), format, sources.file(path, *file).and_then(|file| format.read(&file))))
            });
            let mut findings = Vec::new();
            let mut failure = None;
            let mut is_over_budget = false;
            for (path, format, result) in results.into_iter().flatten() {
                match result {
                    Ok(header) => {
                        findings.push((path, format, header.map_or(Finding::Plain(State::Other), Finding::Header)))
                    }
                    Err(Unread::Invalid(reason)) => {
                        findings.push((path, format, Finding::Plain(State::Skipped { reason, may_pass: false })));
                    }
                    Err(Unread::Unavailable(reason)) => {
                        findings.push((path, format, Finding::Plain(State::Skipped { reason, may_pass: true })));
                    }
                    Err(Unread::OverBudget) => is_over_budget = true,
                    Err(Unread::Failed(error)) => failure = Some(error),
                }
            }
            // Keep what was read, even if another file of the batch has failed.
            self.cache.record(findings)?;
            if let Some(error) = failure {
                return Err(error);
            } else if is_over_budget {
                break;
            }
        }
        Ok(self.cache.end_sample()?)
    }

    /// Groups the cached files into tables.
    fn groups(&mut self) -> Result<Vec<Group>, Error> {
        let cache = self.cache;
        cache.visit(|path, size, state| {
            if let Some(format) = path.name().and_then(Format::of) {
                self.grouping.add(path.as_str(), size, format, state);
            }
            Ok(())
        })?;
        Ok(self.grouping.groups(&|id| cache.schema(id))?)
    }

    /// Returns those of `log_tables` and of the tables of `groups` that fit into a description, ordered by path. Lists
    /// the others as left out.
    fn tables<'g>(
        &mut self,
        log_tables: Vec<Table>,
        groups: &'g [Group],
        logs: &Logs,
    ) -> Result<Vec<(Table, Option<&'g Group>)>, Error> {
        let cache = self.cache;
        let load_schema = |id| cache.schema(id);
        let mut kept_tables = LimitedTables { bytes: MAX_TABLE_BYTES, ..LimitedTables::default() };
        log_tables.into_iter().for_each(|table| kept_tables.add(table, None));
        let (tried_groups, further_groups) = groups.split_at(groups.len().min(MAX_TABLES - kept_tables.tables.len()));
        for group in tried_groups {
            let mut table = group.table(&load_schema)?;
            if logs.is_under_unread_log(&table.load_path) {
                // The remarks on the counts go with them, but the reasons for doubting the columns stay.
                let doubts = if table.columns_uncertain { format!("; {}", table.note) } else { String::new() };
                let note = format!("its log is not read, so it is unknown which files are live{doubts}");
                table = Table { files: None, bytes: None, rows: None, rows_estimated: false, note, ..table };
                table.columns_uncertain = true;
            } else if let Some(directory) = self.loadable_directory(group, &table)? {
                table.load_path = directory;
            }
            kept_tables.add(table, Some(group));
        }
        for path in kept_tables.omitted_paths.into_iter().chain(further_groups.iter().map(Group::path)) {
            self.grouping.list_left_out(&path, "the description has no room for this table");
        }
        kept_tables.tables.sort_by(|(one, _), (other, _)| one.path.cmp(&other.path));
        Ok(kept_tables.tables)
    }

    /// Returns a Parquet table's directory if the table can be loaded by that path: its files share one schema, and a
    /// Parquet reader would find no other files there.
    fn loadable_directory(&self, group: &Group, table: &Table) -> Result<Option<String>, Error> {
        // Require a single schema: when pandas loads a directory, it keeps only the columns of the first file.
        let is_uniform = table.format == Format::Parquet.name() && group.has_one_schema();
        if !is_uniform {
            return Ok(None);
        }
        let Some(directory) = group.own_directory() else { return Ok(None) };

        // Count the files that a reader would see in the directory.
        let get_block = self.request.blocks.getter();
        let path = RelativePath::parse(directory).unwrap_or_else(|_| RelativePath::root());
        let Some(Item::Directory { block, .. }) = lookup(self.request.root, &path, &get_block)? else {
            return Ok(None);
        };
        let mut visible_files = 0;
        for entry in walk(block.hash.into(), &get_block) {
            let (path, entry) = entry?;
            // pandas fails on a directory in which a partition's value is null.
            if path.as_str().contains(NULL_PARTITION) {
                return Ok(None);
            }
            // Readers of Parquet directories ignore names that begin with a dot or an underscore.
            let is_hidden = |name: &str| name.starts_with(['.', '_']);
            visible_files += u64::from(!entry.is_directory() && !path.components().any(is_hidden));
        }
        Ok((Some(visible_files) == table.files).then(|| directory.to_owned()))
    }
}

/// Whether a file is of a kind that Delta and Iceberg write. Others are described even inside such a table's directory.
fn may_belong_to_log(path: &str, format: Format) -> bool {
    match format {
        Format::Parquet => true,
        Format::Json => ancestors(path).any(|directory| matches!(name(directory), "_delta_log" | "metadata")),
        _ => path.ends_with(".avro") || path.ends_with(".orc"),
    }
}

/// Collects the tables of a description, up to its limits.
#[derive(Default)]
struct LimitedTables<'g> {
    tables: Vec<(Table, Option<&'g Group>)>,
    omitted_paths: Vec<String>,
    paths: BTreeSet<String>,
    /// How many more bytes of JSON fit.
    bytes: usize,
}

impl<'g> LimitedTables<'g> {
    /// Adds a table if its JSON fits into the remaining bytes. If its path is taken, it gets the pattern of its files
    /// as its path, or that pattern with a number.
    fn add(&mut self, mut table: Table, group: Option<&'g Group>) {
        if table.columns.iter().any(is_shortened) {
            table.doubt_columns("long names or types are shortened");
        }
        let size = serde_json::to_string(&table).map_or(usize::MAX, |json| json.len());
        let Some(left) = self.bytes.checked_sub(size).filter(|_| self.tables.len() < MAX_TABLES) else {
            return self.omitted_paths.push(table.path);
        };
        self.bytes = left;
        let pattern = group.map_or_else(|| table.path.clone(), Group::pattern);
        let mut paths = [table.path.clone(), pattern.clone()]
            .into_iter()
            .chain((2..).map(|number| format!("{pattern} ({number})")));
        table.path = paths.find(|path| self.paths.insert(path.clone())).unwrap_or_default();
        self.tables.push((table, group));
    }
}
