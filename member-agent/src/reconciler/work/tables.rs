//! The tables of a cutover: a trial of their relocation after each pass, and the real one after the switch. A cutover that
//! relocates nothing still has its Delta logs read.

use std::cell::RefCell;
use std::sync::Arc;

use bytes::Bytes;
use fluvial_iceberg::{Error, Files, check_delta, relocate};
use fluvial_model::causes::chain;
use fluvial_model::desired::{Endpoint, MigrateWork, Relocation};
use fluvial_model::file_report::{self, Reason, ReportedFile, Summary};
use fluvial_model::kinds::Progress;
use fluvial_model::kinds::datamigrate::RelocatedTable;
use fluvial_model::manifest::{Entry, File, RelativePath};
use fluvial_model::place::is_within;
use fluvial_model::report::{MigratePhase, MigrateReport, PassResult, Report};
use fluvial_transfer::TransferError;
use fluvial_transfer::backend::{Attributes, Reader, StorageBackend};
use fluvial_transfer::listing::tables::TableLog;
use fluvial_transfer::listing::{Listed, Listing, OpenMount};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::super::report::WorkError;
use super::context::WorkContext;
use crate::ledger::Secrets;
use crate::{blocks, locate};

const CONCURRENT_TABLES: usize = 8;
/// The tables that a status names, and the length of a problem there.
const NAMED_TABLES: usize = 100;
const MAX_PROBLEM_BYTES: usize = 600;
/// Files are parsed in memory.
const MAX_FILE_BYTES: u64 = 512 << 20;

/// The URI by which query engines know a place.
fn engine_uri(Endpoint { uri, options, .. }: &Endpoint) -> Result<String, Error> {
    match (uri.scheme(), options.get("account_name")) {
        ("azblob", Some(account)) => {
            Ok(format!("abfss://{}@{account}.dfs.core.windows.net{}", uri.authority(), uri.path()))
        }
        ("azblob", None) => {
            Err(Error(format!("its paths need the account of {uri}: give the Storage the option account_name")))
        }
        _ if uri.is_object_store() || uri.is_folder() => Ok(uri.to_string()),
        _ => Err(Error(format!("query engines cannot read {uri}; choose a bucket or a folder"))),
    }
}

/// A listed dataset, for the thread that works on one of its tables.
struct Tree {
    listing: Listing,
    mounts: Vec<OpenMount>,
    /// Absent in a trial.
    target: Option<Arc<dyn StorageBackend>>,
    runtime: Handle,
    cancel: CancellationToken,
    /// A failure that is not the table's, after which the pass is tried again.
    interruption: RefCell<Option<TransferError>>,
}

impl Tree {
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

    fn row(&self, path: &str) -> Result<Option<Listed>, Error> {
        RelativePath::parse(path).map_or(Ok(None), |path| self.listing.get(&path).map_err(|error| Error(chain(&error))))
    }

    fn file(&self, path: &str) -> Result<(Listed, File), Error> {
        match self.row(path)? {
            Some(row @ Listed { entry: Entry::File(file), .. }) => Ok((row, file)),
            _ => Err(Error(format!("{path} is not a file of the dataset"))),
        }
    }

    fn process(self, table: &TableLog, place: &Endpoint) -> Result<Vec<RelocatedTable>, TransferError> {
        let outcome = if table.is_iceberg {
            engine_uri(place).and_then(|root| relocate(&self, &table.commits, &root))
        } else {
            let root = engine_uri(place).unwrap_or_else(|_| place.uri.to_string());
            check_delta(&self, &table.commits, &root).map(|()| Vec::new())
        };
        let path = if table.directory.is_root() { ".".to_owned() } else { table.directory.to_string() };
        let named = RelocatedTable { path, ..RelocatedTable::default() };
        match (self.interruption.take(), outcome) {
            (Some(error), _) => Err(error),
            (None, Err(Error(mut why))) => {
                why.truncate(why.floor_char_boundary(MAX_PROBLEM_BYTES));
                Ok(vec![RelocatedTable { problem: Some(why), ..named }])
            }
            (None, Ok(all)) => Ok(all
                .into_iter()
                .map(|it| RelocatedTable {
                    metadata: self.target.is_some().then_some(it.metadata),
                    from: Some(it.from),
                    ..named.clone()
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

    fn remove(&self, path: &str) -> Result<(), Error> {
        self.target.as_ref().zip(self.row(path)?).map_or(Ok(()), |(target, row)| self.wait(target.remove(&row.path)))
    }
}

fn report_row(RelocatedTable { path, metadata, from, problem }: &RelocatedTable) -> ReportedFile {
    match metadata.as_ref().zip(from.as_ref()) {
        Some((metadata, from)) => {
            ReportedFile::new(path, Reason::Changed, format!("register {metadata} in place of {from}"))
        }
        None => ReportedFile::new(
            path,
            Reason::Unsupported,
            format!("the table was not relocated: {}", problem.as_deref().unwrap_or_default()),
        ),
    }
}

fn first(mut tables: Vec<RelocatedTable>) -> Vec<RelocatedTable> {
    tables.sort_by_key(|table| table.problem.is_none());
    tables.truncate(NAMED_TABLES);
    tables
}

impl WorkContext {
    /// Does what the work says about tables: after its `pass`, or in place of it.
    pub(super) async fn with_tables(
        &self,
        pass: impl Future<Output = Result<Report, WorkError>>,
        work: &MigrateWork,
        secrets: &Secrets,
        cancel: &CancellationToken,
    ) -> Result<Report, WorkError> {
        let checked = match work.relocation() {
            None => return pass.await,
            Some(Relocation::Warn) => None,
            Some(Relocation::Check { checked }) => checked.as_ref(),
            Some(Relocation::Write { report }) => {
                let tables = self.process_tables(work, &[], secrets, cancel).await?;
                let files = self.extend_report(report.as_deref(), &tables).await?;
                return Ok(Report::Migrate(MigrateReport {
                    pass: work.pass_number(),
                    result: Some(Box::new(PassResult { files, tables: Some(first(tables)), ..PassResult::default() })),
                    ..MigrateReport::unfinished(MigratePhase::Done, Progress::default(), None)
                }));
            }
        };
        let mut report = pass.await?;
        if let Report::Migrate(MigrateReport { phase, version, result: Some(result), .. }) = &mut report
            && (work.is_dry_run() || (*phase == MigratePhase::Done && version.as_ref().map(|it| &it.root) != checked))
            && (result.has_delta_tables || !work.only_warns_of_tables())
        {
            result.tables = Some(first(self.process_tables(work, &result.foreign, secrets, cancel).await?));
        }
        Ok(report)
    }

    /// Tables below the `foreign` paths are other people's.
    async fn process_tables(
        &self,
        work: &MigrateWork,
        foreign: &[String],
        secrets: &Secrets,
        cancel: &CancellationToken,
    ) -> Result<Vec<RelocatedTable>, WorkError> {
        let target = locate::location(&work.target, secrets)?.open_in_place()?;
        // A plan has no mirror to read yet, and after the switch the mirror is the source.
        let mounts = if work.updates_mirror() {
            let backend: Arc<dyn Reader> = target.clone();
            vec![OpenMount { path: RelativePath::root(), backend }]
        } else {
            self.sources(work, secrets)?.1
        };
        let scratch = self.blocks.scratch()?;
        let file = scratch.path().join("tables");
        let listing =
            cancel.run_until_cancelled(Listing::of_sources(&file, &mounts)).await.ok_or(WorkError::Cancelled)??;
        let crashed = |error| WorkError::new("Internal", &error, false);
        let listed = listing.clone();
        let mut tables = fluvial_runtime::spawn_blocking(move || listed.table_logs()).await.map_err(crashed)??;
        tables.retain(|table| !table.commits.iter().all(|path| foreign.iter().any(|other| is_within(path, other))));
        tables.retain(|table| !(table.is_iceberg && work.only_warns_of_tables()));
        // The first failure stops the other threads.
        let cancel = cancel.child_token();
        let _stop = cancel.clone().drop_guard();
        let process = |table: TableLog| {
            let tree = Tree {
                listing: listing.clone(),
                mounts: mounts.clone(),
                target: work.writes_tables().then(|| target.clone()),
                runtime: Handle::current(),
                cancel: cancel.clone(),
                interruption: RefCell::default(),
            };
            let place = work.target.clone();
            let thread = fluvial_runtime::spawn_blocking(move || tree.process(&table, &place));
            async move { Ok::<_, WorkError>(thread.await.map_err(crashed)??) }
        };
        stream::iter(tables).map(process).buffered(CONCURRENT_TABLES).try_concat().await
    }

    /// The report whose rows are at `earlier`, with a row for each table.
    async fn extend_report(&self, earlier: Option<&str>, tables: &[RelocatedTable]) -> Result<Summary, WorkError> {
        let (earlier, store) = (self.pulled(earlier).await?, self.blocks.clone());
        let added: Vec<_> = tables.iter().map(report_row).collect();
        let written = fluvial_runtime::spawn_blocking(move || {
            let lines = earlier.into_iter().flat_map(|root| file_report::read(root, store.getter()));
            let rows = lines.map(|line| {
                let line = line.map_err(|source| TransferError::Manifest { op: "read a report", source })?;
                serde_json::from_str(&line).map_err(|error| TransferError::Build { why: error.to_string() })
            });
            file_report::write(rows.chain(added.into_iter().map(Ok)), |_, bytes| store.put(&bytes).map(drop))
        });
        let written = written.await.map_err(|_| WorkError::Cancelled)?;
        let summary = written.map_err(|error| WorkError::new("Internal", &error, false))?.unwrap_or_default();
        blocks::push_report(&self.link, &self.blocks, &summary).await?;
        Ok(summary)
    }
}
