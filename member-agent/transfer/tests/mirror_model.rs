//! Any sequence of changes, kills and passes ends with source and mirror equal, and never loses the last copy of a file
//! or anything of a kept version.
//!
//! `FLUVIAL_SEED=N` repeats the sequence of a failure, though not the exact moments of its kills; `FLUVIAL_CASES=N`
//! runs more.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;
use std::time::{Duration, Instant};

use fluvial_base::manifest::Entry;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_runtime::PendingCalls;
use fluvial_stores::access::location::Location;
use fluvial_stores::backend::Detail;
use fluvial_stores::error::TransferError;
use fluvial_transfer::copy::forget;
use fluvial_transfer::copy::{CopyJob, CopyReport, copy};
use fluvial_transfer::kept::Keep;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::support::*;

/// Returns a random path from a small set of names, so that paths often collide and files replace directories.
fn random_path(random: &mut StdRng) -> String {
    (0..random.random_range(1..=3))
        .map(|_| ["a", "b", "c", "a b"][random.random_range(0..4)])
        .collect::<Vec<_>>()
        .join("/")
}

/// Removes whatever keeps `path` from being created, and makes its parents.
fn make_room(root: &Path, path: &str) {
    let full = root.join(path);
    for above in full.ancestors().take_while(|above| *above != root) {
        let _ = fs::remove_file(above);
    }
    let _ = fs::remove_dir_all(&full);
    fs::create_dir_all(full.parent().unwrap()).unwrap();
}

/// Makes one random change to the tree at `root`, and returns the paths that a file system watch would report.
pub fn change(root: &Path, random: &mut StdRng) -> Vec<String> {
    let path = random_path(random);
    let other = random_path(random);
    let above = path.match_indices('/').map(|(at, _)| &path[..at]).filter(|above| !root.join(above).is_dir());
    let mut changed: Vec<_> = above.map(str::to_owned).chain([path.clone()]).collect();
    let kind = random.random_range(0..12);
    changed.extend((4..=6).contains(&kind).then(|| other.clone()));
    if kind != 0 {
        make_room(root, &path);
    }
    // Ignore errors: a random change that does not apply to the current tree simply does nothing.
    let _ = match kind {
        0 => fs::set_permissions(root.join(path), fs::Permissions::from_mode(0o750)),
        1 => Ok(()),
        2 => fs::create_dir(root.join(path)),
        3 => symlink("nowhere", root.join(path)),
        4..=6 => fs::rename(root.join(other), root.join(path)),
        _ => {
            let size = [0, 7, 7, 7, 200_000][random.random_range(0..5)];
            write(root, &path, &bytes(random.random_range(0..50), size), 0o644, 1);
            Ok(())
        }
    };
    changed
}

/// Reads every file at `location`, and returns the digests of their contents by path.
async fn files(location: &Location) -> BTreeMap<RelativePath, Digest> {
    let backend = location.open_in_place().unwrap();
    let (sender, mut listed) = tokio::sync::mpsc::channel(10_000);
    backend.target_state().await.unwrap();
    backend.list(Detail::Full, sender).await.unwrap();
    let mut files = BTreeMap::new();
    while let Some(found) = listed.recv().await {
        if let Entry::File(file) = found.entry {
            files.insert(found.path.clone(), Digest::of(&backend.read(&found.path, None, 0, file.size).await.unwrap()));
        }
    }
    files
}

/// Runs the random sequence of changes, passes and kills for `seed`, and returns how many passes were killed.
async fn run(seed: u64, target: impl Fn(&Bench) -> Location) -> usize {
    eprintln!("FLUVIAL_SEED={seed}");
    let bench = Bench::new();
    let mut random = StdRng::seed_from_u64(seed);
    let root = bench.path("source");
    let source = local(&bench.path("source"));
    let target = target(&bench);
    write(&bench.path("other"), "theirs", b"theirs", 0o644, 1);
    copy(job("other", local(&bench.path("other")), target.clone()), bench.context()).await.unwrap();
    write(&root, "first", b"1", 0o644, 1);
    let context = bench.context();
    let theirs = files(&target).await;
    let mut states: BTreeSet<_> = theirs.iter().map(|(path, digest)| (path.clone(), digest.to_string())).collect();
    let mut last = None::<CopyReport>;
    let mut took = Duration::from_millis(30);
    let mut kills = 0;
    let mut versions = Vec::new();
    let mut changed = Vec::new();
    for round in (0..15).rev() {
        (0..random.random_range(0..10)).for_each(|_| changed.extend(change(&root, &mut random)));
        let wanted = files(&source).await;
        let before = files(&target).await;
        states.extend(wanted.iter().map(|(path, digest)| (path.clone(), digest.to_string())));
        let roots = versions.iter().map(|(root, _)| *root).collect();
        let keep = (!versions.is_empty()).then(|| Keep { area: kept::area_of(&target), roots });
        let changed_prefixes = if random.random_bool(0.5) { changed.clone() } else { Vec::new() };
        let job = CopyJob {
            part_size: 64 << 10,
            keep,
            keeps_listings: true,
            changed_prefixes,
            ..mirror(&source, &target, last.as_ref())
        };
        let fate = if round == 0 { 9 } else { random.random_range(0..10) };
        let moment = random.random_range(0.1..1.0);
        let started = Instant::now();
        if fate == 0 {
            fs::rename(&root, bench.path("away")).unwrap();
            let failed = copy(job, context.clone()).await;
            assert!(matches!(failed, Err(TransferError::SourceUnlisted(_))), "{failed:?}");
            assert_eq!(files(&target).await, before, "the mirror is the last copy");
            fs::rename(bench.path("away"), &root).unwrap();
        } else if fate < 6 {
            // Simulate a kill by a timeout. The pass's report is discarded even if it finishes in time.
            let calls = PendingCalls::default();
            let ended = calls.track(tokio::time::timeout(took.mul_f64(moment), copy(job, context.clone()))).await;
            assert!(calls.wait(Duration::from_secs(60)).await);
            kills += usize::from(ended.map(Result::unwrap).is_err());
        } else {
            let report = copy(job.clone(), context.clone()).await.unwrap();
            took = started.elapsed();
            assert!(report.is_complete(), "{:?}", report.files);
            assert!(report.account.unwrap().adds_up(), "{:?}", report.account);
            assert_eq!(
                files(&target).await,
                wanted.iter().chain(&theirs).map(|(path, digest)| (path.clone(), *digest)).collect()
            );
            assert!(
                report.inventory.iter().flat_map(|inventory| &inventory.versions).all(|(_, missing)| missing.is_none())
            );
            if versions.len() < 3 && random.random_bool(0.6) {
                versions.push((report.root, kept::open(report.root, &target, &context.blocks)));
            }
            last = Some(report);
            changed.clear();
            if fate == 6 {
                forget(&job.id, &context.journal).await.unwrap();
            }
        }
        let after = files(&target).await;
        for (root, version) in &versions {
            kept::assert_readable(version, *root, &context.blocks).await;
        }
        for (path, digest) in &after {
            assert!(states.contains(&(path.clone(), digest.to_string())), "{path} is in a state that it never had");
        }
        for (path, digest) in &before {
            let is_replaced = describe(&root).contains_key(Path::new(path.as_str()))
                || path.parent().is_some_and(|above| !root.join(above.as_str()).is_dir());
            if wanted.contains_key(path) || theirs.contains_key(path) {
                assert!(after.contains_key(path), "{path} was lost");
            } else if wanted.values().any(|other| other == digest) && !is_replaced {
                assert!(after.values().any(|other| other == digest), "{path} was lost while it was renamed");
            }
        }
    }
    copy(job("back", target, local(&bench.path("back"))), context).await.unwrap();
    fs::remove_file(bench.path("back/theirs")).unwrap();
    assert_same(&root, &bench.path("back"));
    kills
}

/// Returns `all` consecutive seeds, or `few` if `FLUVIAL_FEW_CASES` is set. They start at `FLUVIAL_SEED` or else at
/// random, so setting that variable to a failed seed runs the failing case first.
pub fn seeds(few: u64, all: u64) -> impl Iterator<Item = u64> {
    let cases = if std::env::var_os("FLUVIAL_FEW_CASES").is_some() { few } else { all };
    let number = |name| std::env::var(name).ok().map(|text| text.parse().unwrap());
    let first: u64 = number("FLUVIAL_SEED").unwrap_or_else(rand::random);
    (0..number("FLUVIAL_CASES").unwrap_or(cases)).map(move |case| first.wrapping_add(case))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_follows_any_changes_through_kills() {
    let mut kills = 0;
    for seed in seeds(2, 6) {
        kills += run(seed, |bench| local(&bench.path("mirror"))).await;
    }
    assert!(kills > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_follows_any_changes_through_kills() {
    let minio = Minio::start();
    let mut kills = 0;
    for seed in seeds(2, 3) {
        kills += run(seed, |_| minio.location(&seed.to_string())).await;
    }
    assert!(kills > 0);
}
