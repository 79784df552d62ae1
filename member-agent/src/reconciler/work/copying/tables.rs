//! Rewrites the paths in table metadata for a cutover (the switch of a dataset to its copy): as a trial after each
//! pass, and for real after the switch.
//!
//! If a cutover relocates no tables, its Delta logs are still read, and its other metadata is searched for the old
//! location.

use std::cell::RefCell;
use std::sync::Arc;

use bytes::Bytes;
use fluvial_base::copies::file_report::{self, FileReason, ReportedFile, Summary};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::manifest::{Entry, File};
use fluvial_base::reporting::causes::chain;
use fluvial_base::reporting::reason::Reason;
use fluvial_base::storage::place::is_within;
use fluvial_iceberg::{Error, Files, Identity, Relocated, check_delta, identify, relocate};
use fluvial_kinds::kinds::operations::datamigrate::RelocatedTable;
use fluvial_model::protocol::desired::{Endpoint, MigrateWork, Pass, TableCheck};
use fluvial_model::protocol::report::{MigratePhase, MigrateReport, PassResult, Report};
use fluvial_stores::backend::{Attributes, Reader, StorageBackend};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use fluvial_transfer::records::listing::tables::{Metadata, TableLog};
use fluvial_transfer::records::listing::{Listed, Listing};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::old_place;
use crate::reconciler::report::{self, WorkError, blocking};
use crate::reconciler::work::tasks::CopyTasks;
use crate::state::blocks;
use crate::state::ledger::Secrets;

const CONCURRENT_TABLES: usize = 8;
/// How many tables a status lists, and the maximum length of each table's problem.
const NAMED_TABLES: usize = 100;
const MAX_PROBLEM_BYTES: usize = 600;
/// The largest metadata file that is read. Files are parsed in memory.
const MAX_FILE_BYTES: u64 = 512 << 20;

/// The URI that query engines use for a location.
fn engine_uri(Endpoint { uri, options, .. }: &Endpoint) -> Result<String, Error> {
    match (uri.scheme(), options.get("account_name")) {
        ("azblob", Some(account)) => {
            // Azure's national clouds have other domains, so take the domain from the endpoint if there is one.
            let domain =
                options.get("endpoint").and_then(|endpoint| endpoint.split_once(".blob.")?.1.split(['/', ':']).next());
            Ok(format!(
                "abfss://{}@{account}.dfs.{}{}",
                uri.authority(),
                domain.unwrap_or("core.windows.net"),
                uri.path()
            ))
        }
        ("azblob", None) => {
            Err(Error(format!("its paths need the account of {uri}: give the Storage the option account_name")))
        }
        _ if uri.is_object_store() || uri.is_folder() => Ok(uri.to_string()),
        _ => Err(Error(format!("query engines cannot read {uri}; choose a bucket or a folder"))),
    }
}

/// Blocking access to a dataset's files, for the thread that processes one of its tables.
struct Tree {
    listing: Listing,
    mounts: Vec<OpenMount>,
    /// Where rewritten metadata is written. `None` in a trial.
    target: Option<Arc<dyn StorageBackend>>,
    runtime: Handle,
    cancel: CancellationToken,
    /// A transient failure or a cancellation. It is not the table's fault, so the pass is tried again.
    interruption: RefCell<Option<TransferError>>,
}

/// The result of processing one table directory.
struct Processed {
    directory: RelativePath,
    tables: Vec<RelocatedTable>,
    uses_file_times: bool,
}

/// The results for all tables of a cutover, and the warnings for the user.
struct Findings {
    tables: Vec<RelocatedTable>,
    warnings: Vec<String>,
    /// A sentence for each directory with other metadata that names the old location.
    names_old_place: Vec<String>,
}

/// Builds a warning about Delta tables that date their commits by file times, since a copy to a bucket changes those
/// times. `None` if there are no such tables.
fn times_warning(processed: &[Processed]) -> Option<String> {
    let mut tables =
        processed.iter().filter(|processed| processed.uses_file_times).map(|processed| &processed.directory).peekable();
    tables.peek().is_some().then(|| {
        format!(
            "a bucket dates each file by its upload, so the commits of the Delta tables in {} have new times: reading them as of a \
             version works, but as of a time it gives other versions than before",
            old_place::listed(tables)
        )
    })
}

impl Tree {
    /// Blocks on a storage call. A transient failure or a cancellation is also recorded in `interruption`, so that it
    /// is not reported as a problem of the table.
    fn wait<T>(&self, call: impl Future<Output = Result<T, TransferError>>) -> Result<T, Error> {
        let result = self.runtime.block_on(self.cancel.run_until_cancelled(call));
        result.unwrap_or(Err(TransferError::Cancelled { op: "relocate tables" })).map_err(|error| {
            let why = Error(chain(&error));
            if error.is_transient() || self.cancel.is_cancelled() {
                self.interruption.replace(Some(error));
            }
            why
        })
    }

    /// Looks up a path in the dataset's listing. An invalid path counts as absent.
    fn row(&self, path: &str) -> Result<Option<Listed>, Error> {
        RelativePath::parse(path).map_or(Ok(None), |path| self.listing.get(&path).map_err(|error| Error(chain(&error))))
    }

    /// Looks up a regular file in the dataset's listing, and fails if there is none at `path`.
    fn file(&self, path: &str) -> Result<(Listed, File), Error> {
        match self.row(path)? {
            Some(row @ Listed { entry: Entry::File(file), .. }) => Ok((row, file)),
            _ => Err(Error(format!("{path} is not a file of the dataset"))),
        }
    }

    /// Reads the identity of an Iceberg table. Returns `None` if its metadata is unusable, which [`Self::process`]
    /// reports later. Fails only after a transient error or a cancellation.
    fn identify(self, table: &TableLog) -> Result<Option<Identity>, TransferError> {
        let identity = identify(&self, &table.commits).unwrap_or_default();
        self.interruption.take().map_or(Ok(identity), Err)
    }

    /// Relocates an Iceberg table to `place`, or checks that a Delta table can be moved there.
    fn process(self, table: TableLog, place: &Endpoint) -> Result<Processed, TransferError> {
        let mut uses_file_times = false;
        let outcome = if table.is_iceberg {
            engine_uri(place).and_then(|root| relocate(&self, &table.commits, &root))
        } else {
            let root = engine_uri(place).unwrap_or_else(|_| place.uri.to_string());
            check_delta(&self, &table.commits, &root).map(|log| {
                uses_file_times = log.uses_file_times;
                Vec::new()
            })
        };
        let tables = self.results(&table, outcome)?;
        Ok(Processed { directory: table.directory, tables, uses_file_times })
    }

    /// Converts the outcome for a table to entries of the status, where a failure becomes an entry with a problem.
    /// Fails only if the work was interrupted.
    fn results(
        &self,
        table: &TableLog,
        outcome: Result<Vec<Relocated>, Error>,
    ) -> Result<Vec<RelocatedTable>, TransferError> {
        let base_entry =
            RelocatedTable { path: old_place::shown(&table.directory).to_owned(), ..RelocatedTable::default() };
        match (self.interruption.take(), outcome) {
            (Some(error), _) => Err(error),
            (None, Err(Error(mut why))) => {
                why.truncate(why.floor_char_boundary(MAX_PROBLEM_BYTES));
                Ok(vec![RelocatedTable { problem: Some(why), ..base_entry }])
            }
            (None, Ok(relocated_tables)) => Ok(relocated_tables
                .into_iter()
                .map(|table| RelocatedTable {
                    metadata: self.target.is_some().then_some(table.metadata),
                    from: Some(table.from),
                    ..base_entry.clone()
                })
                .collect()),
        }
    }
}

impl Files for Tree {
    fn exists(&self, path: &str) -> Result<bool, Error> {
        Ok(self.row(path)?.is_some())
    }

    fn read(&self, path: &str) -> Result<Bytes, Error> {
        let (row, file) = self.file(path)?;
        if file.size > MAX_FILE_BYTES {
            return Err(Error(format!("{path} has {} bytes, and at most {MAX_FILE_BYTES} are read", file.size)));
        }
        let mount = &self.mounts[row.mount];
        self.wait(mount.backend.read(&mount.below(&row.path), None, 0, file.size))
    }

    /// Writes a metadata file with the mode of the file `like`, and verifies it, unless it already has these contents.
    /// A trial writes nothing.
    fn write(&self, path: &str, like: &str, data: Bytes) -> Result<(), Error> {
        let name = RelativePath::parse(path).map_err(|error| Error(format!("{path} cannot be written: {error}")))?;
        let Some(target) = &self.target else { return Ok(()) };
        if self.exists(path)? && self.read(path)? == data {
            return self.wait(target.sync(&[name]));
        }
        let mtime_ns = i64::try_from(jiff::Timestamp::now().as_nanosecond()).unwrap_or_default();
        let file = File { size: data.len() as u64, mtime_ns, mode: self.file(like)?.1.mode, digest: None };
        let written = self.wait(target.put(&name, &file, &Attributes::default(), data.clone()))?;
        if !written.checked && self.wait(target.read(&name, None, 0, file.size))? != data {
            return Err(Error(format!("{path} has other contents than were written")));
        }
        self.wait(target.sync(&[name]))
    }

    /// Removes a file from the target, if the dataset has it. A trial removes nothing.
    fn remove(&self, path: &str) -> Result<(), Error> {
        self.target.as_ref().zip(self.row(path)?).map_or(Ok(()), |(target, row)| self.wait(target.remove(&row.path)))
    }
}

/// Leaves out the old directories of Iceberg tables that have moved to another directory, since their metadata is out
/// of date. `new_tree` creates the file access for each table's thread.
async fn without_superseded(
    logs: Vec<TableLog>,
    new_tree: &(impl Fn() -> Tree + Sync),
) -> Result<Vec<TableLog>, WorkError> {
    let has_several_iceberg_tables = logs.iter().filter(|log| log.is_iceberg).count() > 1;
    let identify = |log: TableLog| {
        let tree = new_tree();
        let thread = fluvial_runtime::spawn_blocking(move || {
            let identity = if has_several_iceberg_tables && log.is_iceberg { tree.identify(&log)? } else { None };
            Ok::<_, TransferError>((log, identity))
        });
        async move { Ok::<_, WorkError>(thread.await.map_err(|error| WorkError::new(Reason::Internal, &error, false))??) }
    };
    let identified_logs: Vec<_> = stream::iter(logs).map(identify).buffered(CONCURRENT_TABLES).try_collect().await?;
    let identities: Vec<Identity> = identified_logs.iter().filter_map(|(_, identity)| identity.clone()).collect();
    let is_superseded = |identity: &Identity| identities.iter().any(|other| identity.is_superseded_by(other));
    Ok(identified_logs
        .into_iter()
        .filter(|(_, identity)| !identity.as_ref().is_some_and(is_superseded))
        .map(|(log, _)| log)
        .collect())
}

/// The row of the file report for a table: which metadata file to register, or why the table was not relocated.
fn report_row(RelocatedTable { path, metadata, from, problem }: &RelocatedTable) -> ReportedFile {
    match metadata.as_ref().zip(from.as_ref()) {
        Some((metadata, from)) => {
            ReportedFile::new(path, FileReason::Changed, format!("register {metadata} in place of {from}"))
        }
        None => ReportedFile::new(
            path,
            FileReason::Unsupported,
            format!("the table was not relocated: {}", problem.as_deref().unwrap_or_default()),
        ),
    }
}

/// The tables that a status lists: at most `NAMED_TABLES`, and those with a problem first.
fn for_status(mut tables: Vec<RelocatedTable>) -> Vec<RelocatedTable> {
    tables.sort_by_key(|table| table.problem.is_none());
    tables.truncate(NAMED_TABLES);
    tables
}

fn table_check(work: &MigrateWork) -> Option<&TableCheck> {
    work.mirror()?.table_check.as_ref()
}

impl CopyTasks {
    /// Writes the tables' relocated metadata, and adds a row for each table to the file report with the root `report`.
    pub(crate) async fn relocate_tables(
        &self,
        work: &MigrateWork,
        report: Option<&str>,
        secrets: &Secrets,
        cancel: &CancellationToken,
    ) -> Result<Report, WorkError> {
        let foreign_paths: &[String] = &[];
        let Findings { tables, .. } = self.process_tables(work, foreign_paths, secrets, cancel).await?;
        let files = self.extend_report(report, &tables).await?;
        let result = PassResult { files, tables: Some(for_status(tables)), ..PassResult::default() };
        Ok(report::of_pass(work, MigratePhase::Done, result))
    }

    /// Runs `pass` and then checks its tables, if the work asks for that.
    pub(crate) async fn with_tables(
        &self,
        pass: impl Future<Output = Result<Report, WorkError>>,
        work: &MigrateWork,
        secrets: &Secrets,
        cancel: &CancellationToken,
    ) -> Result<Report, WorkError> {
        let last_checked_root = match table_check(work) {
            None => return pass.await,
            Some(TableCheck::Warn) => None,
            Some(TableCheck::Relocatable { checked }) => checked.as_ref(),
        };
        let mut report = pass.await?;
        // Check after a dry run, and after a finished pass whose version has not been checked yet.
        if let Report::Migrate(MigrateReport { phase, version, result: Some(result), .. }) = &mut report
            && (work.is_dry_run()
                || (*phase == MigratePhase::Done && version.as_ref().map(|version| &version.root) != last_checked_root))
            && (result.has_metadata || table_check(work) != Some(&TableCheck::Warn))
        {
            let Findings { tables, warnings, names_old_place } =
                self.process_tables(work, &result.foreign, secrets, cancel).await?;
            result.tables = Some(for_status(tables));
            result.warnings = Some(warnings);
            result.names_old_place = names_old_place;
        }
        Ok(report)
    }

    /// Checks or relocates the dataset's tables. Tables below the `foreign` paths were not written by Fluvial, and are
    /// skipped.
    async fn process_tables(
        &self,
        work: &MigrateWork,
        foreign: &[String],
        secrets: &Secrets,
        cancel: &CancellationToken,
    ) -> Result<Findings, WorkError> {
        let target = self.core.location(&work.target, secrets)?.open_in_place()?;
        let is_relocation = matches!(work.pass, Pass::Relocate { .. });
        // Read the mirror only if the work updates it. A dry run has no mirror yet, and after the switch the mirror is
        // the work's source.
        let mounts = if work.updates_mirror() {
            let backend: Arc<dyn Reader> = target.clone();
            vec![OpenMount { path: RelativePath::root(), backend }]
        } else {
            self.sources(work, secrets)?.1
        };
        // List the dataset, and find the logs of its tables and its other metadata files.
        let scratch = self.core.blocks.scratch()?;
        let listing_file = scratch.path().join("tables");
        let listing = cancel
            .run_until_cancelled(Listing::of_sources(&listing_file, &mounts))
            .await
            .ok_or(WorkError::Cancelled)??;
        let crash_error = |error| WorkError::new(Reason::Internal, &error, false);
        let thread_listing = listing.clone();
        let foreign = foreign.to_vec();
        let find_metadata = move || {
            thread_listing.metadata(old_place::MAX_FILES, |path| foreign.iter().any(|other| is_within(path, other)))
        };
        let Metadata { mut logs, others, unlisted } =
            fluvial_runtime::spawn_blocking(find_metadata).await.map_err(crash_error)??;
        logs.retain(|table| !(table.is_iceberg && table_check(work) == Some(&TableCheck::Warn)));
        // Dropping a future does not stop its thread. So the guard cancels the remaining threads when this function
        // returns, as it does at the first failure.
        let cancel = cancel.child_token();
        let _cancel_on_return = cancel.clone().drop_guard();
        // Each table is processed on a thread of its own, which needs its own `Tree`.
        let tree = || Tree {
            listing: listing.clone(),
            mounts: mounts.clone(),
            target: is_relocation.then(|| target.clone()),
            runtime: Handle::current(),
            cancel: cancel.clone(),
            interruption: RefCell::default(),
        };
        let logs = without_superseded(logs, &tree).await?;
        let process = |table: TableLog| {
            let tree = tree();
            let target_endpoint = work.target.clone();
            let thread = fluvial_runtime::spawn_blocking(move || tree.process(table, &target_endpoint));
            async move { Ok::<_, WorkError>(thread.await.map_err(crash_error)??) }
        };
        let processed: Vec<_> = stream::iter(logs).map(process).buffered(CONCURRENT_TABLES).try_collect().await?;
        let mut warnings = Vec::new();
        let mut names_old_place = Vec::new();
        // Other metadata is not rewritten, so find the files that still name the dataset's old location.
        if !is_relocation && let Some(old_spellings) = old_place::spellings(work) {
            let search =
                cancel.run_until_cancelled(Box::pin(old_place::search(&old_spellings, &mounts, others, unlisted)));
            let searched = search.await.ok_or(WorkError::Cancelled)??;
            names_old_place = searched.found;
            warnings.extend(searched.unsearched);
        }
        if work.target.uri.is_object_store() {
            warnings.extend(times_warning(&processed));
        }
        Ok(Findings {
            tables: processed.into_iter().flat_map(|processed| processed.tables).collect(),
            warnings,
            names_old_place,
        })
    }

    /// Adds a row for each table to the file report at `earlier_root`, and uploads the result to the hub.
    async fn extend_report(&self, earlier_root: Option<&str>, tables: &[RelocatedTable]) -> Result<Summary, WorkError> {
        let earlier_root = self.core.pulled(earlier_root).await?;
        let store = self.core.blocks.clone();
        let table_rows: Vec<_> = tables.iter().map(report_row).collect();
        let write_result = blocking(move || {
            let lines = earlier_root.into_iter().flat_map(|root| file_report::read(root, store.getter()));
            let rows = lines.map(|line| {
                let line = line.map_err(|source| TransferError::Manifest { op: "read a report", source })?;
                serde_json::from_str(&line).map_err(|error| TransferError::Build { why: error.to_string() })
            });
            file_report::write(rows.chain(table_rows.into_iter().map(Ok)), |_, bytes| store.put(&bytes).map(drop))
        })
        .await?;
        let summary =
            write_result.map_err(|error| WorkError::new(Reason::Internal, &error, false))?.unwrap_or_default();
        blocks::push_report(&self.core.link, &self.core.blocks, &summary).await?;
        Ok(summary)
    }
}
