//! Describes a Delta Lake table by its last complete checkpoint and the commits after it.
//!
//! This file chooses the log's files and reads them from the newest to the oldest. [`actions`] decodes them, and
//! [`replay`] adds them up.
//!
//! Invariant: nothing is read beyond a commit that is missing or damaged, because it may have changed anything.
//!
//! Rows are counted only if half of the remaining budget suffices.

mod actions;
mod replay;

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use fluvial_base::contents::Table;
use fluvial_base::helpers::text::number;
use fluvial_base::manifest::File;
use fluvial_base::manifest::path::RelativePath;

use self::actions::{FILE_COLUMNS, HEAD_COLUMNS, ParquetActions, for_each_in_json};
use self::replay::{Replay, TOO_LARGE};
use crate::error::Unread;
use crate::source::{SourceFile, Sources};

/// The most commits that are read. Most writers make a checkpoint after every ten or hundred.
const MAX_COMMITS: usize = 10_000;
/// The most sidecar files of a log that are remembered. They include those of earlier checkpoints.
const MAX_SIDECARS: usize = 100_000;
/// How many commits are requested together, and how many bytes of each. Most commits are shorter.
const COMMITS_AT_ONCE: usize = 64;
const HEAD_BYTES: u64 = 256 << 10;
const UUID_LENGTH: usize = 36;

type LogFile = (RelativePath, File);

#[derive(Debug, Default)]
pub(crate) struct Log {
    /// The last complete checkpoint: its version, and its one file or all its parts.
    checkpoint: Option<(u64, Vec<LogFile>)>,
    /// The parts found so far of checkpoints that have several, by version and number of parts.
    parts: BTreeMap<(u64, u64), Vec<LogFile>>,
    /// The newest commits after the checkpoint, with their versions, which are consecutive.
    commits: VecDeque<(u64, LogFile)>,
    sidecars: Vec<LogFile>,
}

/// Parses a number that is padded with zeros to `digits` digits.
fn padded(text: &str, digits: usize) -> Option<u64> {
    text.parse().ok().filter(|_| text.len() == digits)
}

impl Log {
    /// Records a file in `_delta_log`. Call this in the order of the names, which sorts the files by version and puts a
    /// checkpoint before the commit of the same version.
    pub fn add(&mut self, path: &RelativePath, file: File) {
        let Some((version, kind)) = path.name().and_then(|name| name.split_once('.')) else { return };
        let Some(version) = padded(version, 20) else { return };
        let log_file = (path.clone(), file);
        match kind.split('.').collect::<Vec<_>>()[..] {
            ["json"] => self.add_commit(version, log_file),
            // A writer that fails can leave an empty checkpoint behind.
            _ if file.size == 0 => {}
            ["checkpoint", "parquet"] => self.set_checkpoint(version, vec![log_file]),
            ["checkpoint", id, "json" | "parquet"] if id.len() == UUID_LENGTH => {
                self.set_checkpoint(version, vec![log_file]);
            }
            ["checkpoint", part, total, "parquet"] => {
                if let (Some(part), Some(total)) = (padded(part, 10), padded(total, 10))
                    && (1..=total).contains(&part)
                {
                    self.add_part(version, total, log_file);
                }
            }
            // Checksums and compacted commits only repeat what the commits say.
            _ => {}
        }
    }

    /// Records a file in `_delta_log/_sidecars`.
    pub fn add_sidecar(&mut self, path: &RelativePath, file: File) {
        if self.sidecars.len() < MAX_SIDECARS {
            self.sidecars.push((path.clone(), file));
        }
    }

    fn add_commit(&mut self, version: u64, commit: LogFile) {
        if self.checkpoint.as_ref().is_some_and(|(covered, _)| *covered >= version) {
            return;
        }
        if self.commits.back().is_some_and(|(previous, _)| previous.checked_add(1) != Some(version)) {
            self.commits.clear();
        } else if self.commits.len() == MAX_COMMITS {
            self.commits.pop_front();
        }
        self.commits.push_back((version, commit));
    }

    /// Records one of the `total` parts of a checkpoint, which counts only once all are there.
    fn add_part(&mut self, version: u64, total: u64, part: LogFile) {
        self.parts.retain(|(other, _), _| *other == version);
        let parts = self.parts.entry((version, total)).or_default();
        parts.push(part);
        if parts.len() as u64 == total {
            let parts = std::mem::take(parts);
            self.set_checkpoint(version, parts);
        }
    }

    fn set_checkpoint(&mut self, version: u64, files: Vec<LogFile>) {
        self.checkpoint = Some((version, files));
        self.commits.clear();
    }

    /// Why the commits do not reach back to the checkpoint or to the table's creation. `None` if they do.
    fn gap(&self) -> Option<String> {
        let previous = self.commits.front()?.0.checked_sub(1)?;
        if self.checkpoint.as_ref().is_some_and(|(covered, _)| *covered == previous) {
            None
        } else if self.commits.len() == MAX_COMMITS {
            Some(format!("its Delta log has no checkpoint in its last {} commits", number(MAX_COMMITS as u64)))
        } else {
            Some(format!("its Delta log lacks commit {previous}"))
        }
    }

    /// Describes the table by replaying its log, from the newest commit back to the checkpoint.
    pub fn read(&self, sources: &Sources) -> Result<Table, Unread> {
        let mut replay = Replay::new(sources.left());
        let gap = self.gap();
        if let Some(gap) = &gap {
            replay.stop_counting(gap);
        }
        let mut outcome = self.replay_commits(sources, &mut replay);
        if outcome.is_ok() && gap.is_none() {
            outcome = self.replay_checkpoint(sources, &mut replay);
        }
        match (outcome, gap) {
            // Once the schema is known, the older files are needed only for the counts and the protocol.
            (Err(Unread::Invalid(reason)), _) if replay.has_schema() => replay.stop_counting(&reason),
            (Err(Unread::OverBudget), _) if replay.has_schema() => replay.stop_counting(TOO_LARGE),
            (Ok(()), Some(gap)) if !replay.has_schema() => {
                return Err(Unread::invalid(format!("{gap}, and the commits that were read have no schema")));
            }
            (outcome, _) => outcome?,
        }
        replay.table()
    }

    /// Downloads the commits in parallel, and applies them in order.
    fn replay_commits(&self, sources: &Sources, replay: &mut Replay) -> Result<(), Unread> {
        let newest_first: Vec<&(u64, LogFile)> = self.commits.iter().rev().collect();
        replay.plan_reading(self.commits.iter().map(|(_, (_, file))| file.size).sum(), sources.left());
        for batch in newest_first.chunks(COMMITS_AT_ONCE) {
            let mut heads = sources.for_each(batch, |(version, commit)| (*version, read_head(sources, commit)));
            // A failure of the store comes first: it empties the budget, and so causes the other errors.
            heads.sort_by_key(|(version, head)| (!matches!(head, Err(Unread::Failed(_))), Reverse(*version)));
            for (_, head) in heads {
                let (file, head) = head?;
                for_each_in_json(&file, head, |action| replay.apply_commit(action))?;
                if replay.is_done() {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Applies the checkpoint, and then the sidecar files that it names.
    fn replay_checkpoint(&self, sources: &Sources, replay: &mut Replay) -> Result<(), Unread> {
        let Some((_, files)) = &self.checkpoint else { return Ok(()) };
        files.iter().try_for_each(|file| replay_checkpoint_file(sources, file, replay))?;
        let is_named = |(path, _): &&LogFile| path.name().is_some_and(|name| replay.names_sidecar(name));
        let sidecars: Vec<&LogFile> = self.sidecars.iter().filter(is_named).collect();
        if sidecars.len() < replay.sidecar_count() {
            return Err(Unread::invalid("its Delta log lacks a sidecar file of its checkpoint"));
        }
        sidecars.into_iter().try_for_each(|file| replay_checkpoint_file(sources, file, replay))
    }
}

/// Opens a JSON file of the log, and downloads its beginning.
fn read_head<'a>(sources: &'a Sources, (path, file): &LogFile) -> Result<(SourceFile<'a>, Bytes), Unread> {
    let file = sources.file(path, *file)?;
    let head = file.read(0, HEAD_BYTES)?;
    Ok((file, head))
}

/// Applies one file of a checkpoint. Of a Parquet file, only the columns that are still needed are read.
fn replay_checkpoint_file(sources: &Sources, log_file: &LogFile, replay: &mut Replay) -> Result<(), Unread> {
    let (path, file) = log_file;
    let is_json = path.as_str().ends_with(".json");
    if is_json {
        replay.plan_reading(file.size, sources.left());
    }
    if replay.is_done() {
        return Ok(());
    }
    if is_json {
        let (file, head) = read_head(sources, log_file)?;
        return for_each_in_json(&file, head, |action| replay.apply_checkpoint(action));
    }
    let actions = ParquetActions::open(&sources.file(path, *file)?)?;
    if !replay.has_head() {
        actions.visit_while(sources, HEAD_COLUMNS, |action| {
            replay.apply_checkpoint(action);
            !replay.has_head()
        })?;
    }
    replay.plan_reading(actions.bytes_of(FILE_COLUMNS), sources.left());
    if replay.is_counting() {
        actions.visit_while(sources, FILE_COLUMNS, |action| {
            replay.apply_checkpoint(action);
            replay.is_counting()
        })?;
    }
    Ok(())
}
