//! Orders the writing and the removal of table commits into *waves*: groups of files, of which each must be done before
//! the next begins. Pure.
//!
//! Tables at the same depth share their waves. A nested table is written before the table that encloses it, and removed
//! after it.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use fluvial_base::manifest::path::RelativePath;

use super::{Commit, DELTA, Role};

/// This many snapshots of a table are written one at a time, for readers that search upwards from a hint. Older
/// snapshots share one wave.
const ORDERED_SNAPSHOTS: usize = 32;

pub(crate) type Planned = (RelativePath, Commit);
pub(crate) type Waves = Vec<Vec<RelativePath>>;

/// Calls `of_table` with each table's commits, sorted by role, to split them into waves (groups that are handled in
/// turn).
///
/// Tables at the same depth share their first wave, their second, and so on. Deeper tables come first.
fn by_table(mut commits: Vec<Planned>, mut of_table: impl FnMut(&[Planned]) -> Waves) -> Waves {
    commits.sort_by(|(_, one), (_, other)| (&one.table, one.role).cmp(&(&other.table, other.role)));
    let mut waves = BTreeMap::<_, Vec<_>>::new();
    for table in commits.chunk_by(|(_, one), (_, other)| one.table == other.table) {
        let (_, first) = &table[0];
        for (number, wave) in of_table(table).into_iter().filter(|wave| !wave.is_empty()).enumerate() {
            waves.entry((Reverse(first.table.depth()), number)).or_default().extend(wave);
        }
    }
    waves.into_values().collect()
}

fn paths<'a>(commits: impl IntoIterator<Item = &'a Planned>) -> Vec<RelativePath> {
    commits.into_iter().map(|(path, _)| path.clone()).collect()
}

/// Puts sorted commits into consecutive waves, one for each role and version. Snapshots beyond `ORDERED_SNAPSHOTS`
/// share the last wave.
fn in_turn<'a>(commits: impl IntoIterator<Item = &'a Planned>) -> Waves {
    let mut waves = Waves::new();
    let mut previous = None;
    for (path, commit) in commits {
        let is_old_snapshot = matches!((previous, commit.role), (Some(Role::Snapshot(_)), Role::Snapshot(_)))
            && waves.len() > ORDERED_SNAPSHOTS;
        match waves.last_mut() {
            Some(wave) if is_old_snapshot || previous == Some(commit.role) => wave.push(path.clone()),
            _ => waves.push(vec![path.clone()]),
        }
        previous = Some(commit.role);
    }
    waves
}

/// Splits commits into waves: groups that must be written one after the other. `exists` says whether the target has a
/// path.
pub(crate) fn to_write(commits: Vec<Planned>, exists: impl Fn(&RelativePath) -> bool) -> Waves {
    by_table(commits, |table| {
        if table.iter().all(|(_, commit)| commit.format.name == DELTA) { delta(table, &exists) } else { in_turn(table) }
    })
}

/// Orders the commits and checkpoints of a Delta table, so that the target is readable after every wave.
///
/// - If the target's log can be continued, the commits are written one at a time, because streaming readers fail on a
///   gap. The checkpoints follow.
/// - If the target has no log, the newest checkpoint's commit is written first, and then that checkpoint.
/// - If the target's log has fallen too far behind, that checkpoint goes before its commit, since no reader can cross
///   the gap without it.
fn delta(table: &[Planned], exists: &impl Fn(&RelativePath) -> bool) -> Waves {
    let with_role = |role: fn(Role) -> bool| table.iter().filter(move |(_, commit)| role(commit.role));
    let logs = with_role(|role| matches!(role, Role::Log(_)));
    let checkpoints = with_role(|role| matches!(role, Role::Snapshot(_)));
    let version = |(_, commit): &Planned| commit.role.version();
    let first_new_commit = logs.clone().find(|(path, _)| !exists(path));
    let checkpoint_version = checkpoints.clone().next().and_then(version);
    let continues_log = first_new_commit
        .is_none_or(|(path, _)| predecessor(path).is_some_and(|previous_commit| exists(&previous_commit)));
    let mut waves = if continues_log {
        // Write the commits that the target has, then the new ones one at a time, and then the checkpoints.
        let (existing_commits, new_commits): (Vec<_>, Vec<_>) = logs.partition(|(path, _)| exists(path));
        [vec![paths(existing_commits)], in_turn(new_commits), vec![paths(checkpoints)]].concat()
    } else {
        // Write the newest checkpoint and its commit, then all older files, and then the later commits one at a time.
        let is_newest = |planned: &&Planned| version(planned) == checkpoint_version;
        let is_older = |planned: &&Planned| version(planned) < checkpoint_version;
        let newest_commit = paths(logs.clone().filter(is_newest));
        let newest_checkpoint = paths(checkpoints.clone().filter(is_newest));
        let target_has_log = first_new_commit.and_then(|(path, _)| path.parent()).is_some_and(|log| exists(&log));
        let checkpoint_waves =
            if target_has_log { [newest_checkpoint, newest_commit] } else { [newest_commit, newest_checkpoint] };
        let older_waves = [logs.clone().filter(is_older), checkpoints.filter(is_older)].map(paths);
        [
            checkpoint_waves.into(),
            older_waves.into(),
            in_turn(logs.filter(|planned| version(planned) > checkpoint_version)),
        ]
        .concat()
    };
    // Files without a version, such as `_last_checkpoint`, come last.
    waves.extend(in_turn(with_role(|role| role.version().is_none())));
    waves
}

/// Returns the path of the previous commit in a Delta log, with the same zero padding. `None` for version 0 and for
/// other files.
fn predecessor(path: &RelativePath) -> Option<RelativePath> {
    let digits = path.as_str().rsplit('/').next()?.strip_suffix(".json")?;
    let version = digits.parse::<u64>().ok()?.checked_sub(1)?;
    let width = if digits.starts_with('0') { digits.len() } else { 0 };
    path.parent()?.join(&format!("{version:0width$}.json")).ok()
}

/// The waves in which commits are removed. `newest` is the newest version that a table keeps.
///
/// Newer commits are removed newest first, so that the table goes back in time. The older part of a log is removed
/// oldest first, as the formats' own cleaners do it, because Hudi's readers skip the files of a hole in the timeline.
pub(crate) fn to_remove(commits: Vec<Planned>, newest: impl Fn(&Commit) -> Option<u128>) -> Waves {
    let mut waves = by_table(commits, |table| {
        let is_expired =
            |(_, commit): &&Planned| matches!(commit.role, Role::Log(version) if Some(version) < newest(commit));
        let (expired, others): (Vec<_>, Vec<_>) = table.iter().partition(is_expired);
        let (_, first) = &table[0];
        // A checkpoint replaces a Delta log's earlier commits, so they can be removed in one wave.
        let expired = if first.format.name == DELTA { vec![paths(expired)] } else { in_turn(expired) };
        // Build the waves in reverse here, because the whole list is reversed below.
        expired.into_iter().rev().chain(in_turn(others)).collect()
    });
    waves.reverse();
    waves
}
