//! Between buckets every key is copied verbatim, and a key that cannot be copied is reported. `FLUVIAL_SEED=N` repeats
//! a failure of the random passes; `FLUVIAL_CASES=N` runs more.

use std::collections::BTreeMap;
use std::sync::Arc;

use fluvial_base::copies::account::Account;
use fluvial_base::copies::copy_options::CopyOptions;
use fluvial_base::copies::file_report::{self, FileReason, ReportedFile, Summary};
use fluvial_base::copies::transfer::{Limit, MirrorRules};
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::access::location::{Location, SourceMount};
use fluvial_stores::backend::readonly::ReadOnly;
use fluvial_stores::open::OpenMount;
use fluvial_transfer::copy::{CopyJob, CopyReport, Mode, copy, copy_between};
use fluvial_transfer::inspect::compare::{Baseline, compare_sources};
use fluvial_transfer::inspect::contents;
use fluvial_transfer::remove::{remove_mirror, remove_tree};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio_util::sync::CancellationToken;

use crate::mirror_model::seeds;
use crate::support::oss::Oss;
use crate::support::recorded::{Metadata, lock};
use crate::support::s3_servers::S3Server;
use crate::support::*;

/// Returns the sample bucket's keys that cannot be file paths, such as directory markers and keys with `//` or `..`.
fn raw_keys() -> Vec<String> {
    let keys =
        ["home/ann/", "home/empty/", "data/", "img//a.png", "/logs/x", "../up", "a/./b", "jobs/done", "x", "100%/=//+"];
    let long = [format!("{}/file", "n".repeat(300)), "d/".repeat(70) + "file", ".fluvial-keys/a=".to_owned()];
    keys.into_iter().map(str::to_owned).chain(long).collect()
}

/// The sample bucket's keys that are ordinary file paths. A store that normalized the keys of `raw_keys` would
/// overwrite some of these.
const FILES: [&str; 6] = ["home/ann/notes", "img/a.png", "logs/x", "a/b", "jobs/done/log", "x/y"];

/// What another program sees of an object: its contents, content type, metadata `uid` and tags.
type Seen = (blake3::Hash, String, Option<String>, BTreeMap<String, String>);

/// A store that keeps every key, with a source below `old/` and a target below `new/`.
struct Buckets {
    store: Oss,
    bench: Bench,
    old: Location,
    new: Location,
}

impl Buckets {
    fn new() -> Self {
        let store = Oss::start(Some("cn-hangzhou"));
        let old = store.location_at(store.port, "old");
        let new = store.location_at(store.port, "new");
        Self { store, bench: Bench::new(), old, new }
    }

    fn sample() -> Self {
        let buckets = Self::new();
        for key in raw_keys().iter().map(String::as_str).chain(FILES) {
            let is_empty = ["home/ann/", "home/empty/", "jobs/done"].contains(&key);
            buckets.put(&format!("old/{key}"), if is_empty { b"" } else { key.as_bytes() });
        }
        buckets
    }

    fn put(&self, key: &str, data: &[u8]) {
        self.put_typed(key, data, "text/plain");
    }

    fn put_typed(&self, key: &str, data: &[u8], content_type: &str) {
        let metadata = Metadata {
            user: [("uid".to_owned(), key.len().to_string())].into(),
            content: [("content-type", content_type.to_owned())].into(),
            tags: [("team".to_owned(), "a".to_owned())].into(),
            ..Metadata::default()
        };
        lock(&self.store.contents).put(key, data.to_vec(), metadata);
    }

    fn remove(&self, key: &str) {
        lock(&self.store.contents).objects.remove(key);
    }

    fn generation(&self, key: &str) -> u64 {
        lock(&self.store.contents).objects[key].generation
    }

    fn seen(&self, prefix: &str) -> BTreeMap<String, Seen> {
        let contents = lock(&self.store.contents);
        let below = contents.objects.iter().filter_map(|(key, object)| {
            let Metadata { user, content, tags, .. } = &object.metadata;
            let content_type = content.get("content-type").cloned().unwrap_or_default();
            let seen = (blake3::hash(&object.data), content_type, user.get("uid").cloned(), tags.clone());
            Some((key.strip_prefix(prefix)?.to_owned(), seen))
        });
        below.collect()
    }

    fn keys(&self, prefix: &str) -> Vec<String> {
        self.seen(prefix).into_keys().collect()
    }

    #[track_caller]
    fn assert_equal(&self) {
        let expected = self.seen("old/");
        let found = self.seen("new/");
        for key in expected.keys().chain(found.keys()) {
            assert_eq!(found.get(key), expected.get(key), "{key}");
        }
    }

    fn pass(&self, previous: Option<&CopyReport>) -> CopyJob {
        mirror(&self.old, &self.new, previous)
    }

    async fn run(&self, job: CopyJob) -> CopyReport {
        copy(job, self.bench.context()).await.unwrap()
    }

    /// The paths of a report's rows with this reason, sorted.
    fn reported(&self, summary: &Summary, reason: FileReason) -> Vec<String> {
        let Ok(root) = summary.rows_root.parse() else { return Vec::new() };
        let blocks = self.bench.blocks();
        let rows = file_report::read(root, blocks.getter()).map(|row| serde_json::from_str(&row.unwrap()).unwrap());
        sorted(rows.filter(|file: &ReportedFile| file.reason == reason).map(|file| file.path))
    }
}

fn sorted(keys: impl IntoIterator<Item = impl Into<String>>) -> Vec<String> {
    let mut keys: Vec<String> = keys.into_iter().map(Into::into).collect();
    keys.sort();
    keys
}

// Promise: sync/delete-foreign
#[tokio::test(flavor = "multi_thread")]
async fn an_exact_mirror_loses_foreign_keys_of_every_kind() {
    let mut buckets = Buckets::sample();
    buckets.old.selection.filter.exclude.push("*.log".to_owned());
    for key in ["theirs/", "theirs/file", "theirs//file", "/lead", "logs/", "a", "kept//a.log"] {
        buckets.put(&format!("new/{key}"), if key.ends_with('/') { b"" } else { b"theirs" });
    }
    let rules = MirrorRules { delete_foreign: true, ..MirrorRules::unlimited() };
    let report = buckets.run(with_rules(buckets.pass(None), rules)).await;
    assert_eq!(buckets.reported(&report.files, FileReason::Foreign).len(), 1);
    assert!(buckets.keys("new/").contains(&"kept//a.log".to_owned()));
    buckets.remove("new/kept//a.log");
    buckets.assert_equal();
}

// Promise: sync/delete-foreign
#[tokio::test(flavor = "multi_thread")]
async fn an_exact_mirror_of_a_folder_loses_the_keys_that_no_folder_has() {
    let buckets = Buckets::new();
    let root = buckets.bench.path("source");
    write(&root, "a/b", b"ours", 0o644, 1);
    let mut source = local(&root);
    source.selection.filter.exclude.push("*.log".to_owned());
    let long = "n".repeat(300);
    for key in ["a", "a/b", "a//b", "/lead", "x/../a/b", "data/", &long, "kept//a.log"] {
        buckets.put(&format!("new/{key}"), b"theirs");
    }
    let rules = MirrorRules { delete_foreign: true, ..MirrorRules::unlimited() };

    let report = buckets.run(with_rules(mirror(&source, &buckets.new, None), rules)).await;

    assert_eq!(buckets.keys("new/"), ["a/b", "kept//a.log"]);
    let account = report.account.unwrap();
    assert!(account.adds_up() && (account.removed, account.foreign) == (6, 1), "{account:?}");
}

// `verify A B` compares odd keys if both ends are buckets. `verify --old-source` compares them with the journal of the
// agent that made the cutover, and reports a key that it has no record of as left out.
#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_has_left_both_buckets_is_not_missed_in_the_old_one() {
    let buckets = Buckets::sample();
    let first = buckets.run(buckets.pass(None)).await;
    for key in ["old/home/ann/", "new/home/ann/", "old/img//a.png", "new/img//a.png"] {
        buckets.remove(key);
    }
    let last = buckets.run(buckets.pass(Some(&first))).await;

    let job = Some((buckets.bench.journal(), buckets.pass(None).id));
    let baseline = Baseline { root: last.root, copied_by: job.clone(), raw_keys: job, is_in_folder: false };
    let old = [at_root(buckets.old.clone())[0].open().unwrap()];
    let (changes, summary) = compare_sources(&old, Some(baseline), &buckets.bench.blocks()).await.unwrap();

    assert!(changes.is_empty(), "{:?}", buckets.reported(&summary, FileReason::Removed));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_typed_marker_that_was_not_copied_is_missed_unless_the_copy_is_a_folder() {
    let buckets = Buckets::new();
    buckets.put("old/logs/today", b"1");
    let copied = buckets.run(buckets.pass(None)).await;
    buckets.put_typed("old/logs", b"", "application/x-directory");

    for (is_in_folder, left_out) in [(true, 0), (false, 1)] {
        let job = Some((buckets.bench.journal(), buckets.pass(None).id));
        let baseline = Baseline { root: copied.root, copied_by: job.clone(), raw_keys: job, is_in_folder };
        let old = [at_root(buckets.old.clone())[0].open().unwrap()];
        let (_, summary) = compare_sources(&old, Some(baseline), &buckets.bench.blocks()).await.unwrap();
        assert_eq!(summary.left_out, left_out);
    }
}

fn with_rules(job: CopyJob, rules: MirrorRules) -> CopyJob {
    let Mode::Mirror { previous, .. } = job.mode else { panic!("the job is no mirror") };
    CopyJob { mode: Mode::Mirror { previous, rules }, ..job }
}

// Odd keys count among the added, changed and removed files, and a change to one delays a cutover. The copy gets no
// marker that the source lacks.
// Promise: sync/every-key
#[tokio::test(flavor = "multi_thread")]
async fn every_key_is_copied_with_its_attributes_and_none_enters_the_version() {
    let buckets = Buckets::sample();
    buckets.put("old/large//../parts", &bytes(1, (2 << 20) + 5));
    let raw = raw_keys().len() as u64 + 1;
    let all = raw + FILES.len() as u64;

    let plan = buckets.run(CopyJob { dry_run: true, ..buckets.pass(None) }).await;
    assert_eq!(buckets.reported(&plan.files, FileReason::Added), buckets.keys("old/"));
    assert_eq!(buckets.keys("").len() as u64, all, "a dry run writes nothing");

    let first = buckets.run(buckets.pass(None)).await;
    buckets.assert_equal();
    assert_eq!(buckets.keys("").len() as u64, 2 * all, "no probe stays, and nothing is written outside the target");
    assert_eq!((first.changes.added, first.totals.files, &first.files), (all, FILES.len() as u64, &Summary::default()));
    assert_eq!(first.account, Some(Account { source: all, target: all, copied: all, ..Account::default() }));
    for end in [&buckets.old, &buckets.new] {
        let scanned = scan(&at_root(end.clone()), &buckets.bench.blocks(), CancellationToken::new()).await.unwrap();
        assert_eq!(Some(scanned.root), first.listed_root);
    }
    let second = buckets.run(buckets.pass(Some(&first))).await;
    assert_eq!((second.changes.is_empty(), second.changes.unchanged, second.root), (true, all, first.root));

    let migrated = buckets.store.location_at(buckets.store.port, "mig");
    assert_eq!(buckets.run(job("migration", buckets.old.clone(), migrated.clone())).await.root, first.root);
    assert_eq!(buckets.seen("mig/"), buckets.seen("old/"));

    remove_tree(&permit(&migrated).await).await.unwrap();
    buckets.put("new/theirs//file", b"1");
    let id = buckets.pass(None).id;
    remove_mirror(&id, &permit(&buckets.new).await, Some(first.root), buckets.bench.context()).await.unwrap();
    assert_eq!((buckets.keys("mig/").len(), buckets.keys("new/")), (0, sorted(["theirs//file"])));
}

// Promise: sync/every-key
#[tokio::test(flavor = "multi_thread")]
async fn random_changes_of_keys_reach_the_copy_in_full_and_in_notified_passes() {
    const KEYS: [&str; 14] =
        ["a", "a/", "a/b", "a/b/", "a/b/c", "a//b", "/a", "../a", "a/../a", "b/", "b/c/", "b/c/d", ".f", "still/"];
    for seed in seeds(1, 2) {
        eprintln!("FLUVIAL_SEED={seed}");
        let buckets = Buckets::new();
        let mut random = StdRng::seed_from_u64(seed);
        // Every other seed uses more than a page of files. A pass then looks up the changed keys instead of listing the
        // target.
        let is_large = seed % 2 == 0;
        for number in 0..if is_large { 1100 } else { 3 } {
            buckets.put(&format!("old/still/{number}"), b"1");
        }
        let mut last = None;
        for round in 0..if is_large { 10 } else { 40 } {
            let options = CopyOptions { server_side: random.random_bool(0.2), ..CopyOptions::default() };
            let mut job = CopyJob { keeps_listings: true, options, ..buckets.pass(last.as_ref()) };
            for _ in 0..random.random_range(1..4) {
                let key = KEYS[random.random_range(0..KEYS.len())];
                let size = if key.ends_with('/') { random.random_range(0..4) / 3 } else { random.random_range(0..3) };
                if random.random_bool(0.45) {
                    buckets.remove(&format!("old/{key}"));
                } else {
                    buckets.put(&format!("old/{key}"), &bytes(round, size));
                }
                job.changed_prefixes.push(key.trim_end_matches('/').to_owned());
            }
            eprintln!("{:?}", job.changed_prefixes);
            if random.random_bool(0.2) {
                job.changed_prefixes.clear();
            }
            if random.random_bool(0.3) {
                buckets.run(CopyJob { dry_run: true, ..job.clone() }).await;
            }
            let report = buckets.run(job).await;
            assert_eq!(report.files, Summary::default(), "{:?}", buckets.reported(&report.files, FileReason::Foreign));
            buckets.assert_equal();
            let account = report.account.unwrap();
            assert_eq!((account.target, account.is_equal()), (buckets.keys("new/").len() as u64, true));
            let scanned = scan(&at_root(buckets.new.clone()), &buckets.bench.blocks(), CancellationToken::new()).await;
            assert_eq!(report.listed_root, Some(scanned.unwrap().root));
            last = Some(report);
        }
    }
}

// Promise: sync/every-key
#[tokio::test(flavor = "multi_thread")]
async fn a_copied_object_stays_untouched_when_a_directory_gets_its_name() {
    let buckets = Buckets::new();
    buckets.put("old/a", b"1");
    let first = buckets.run(buckets.pass(None)).await;
    let written = buckets.generation("new/a");
    buckets.put("old/a/b", b"2");
    let second = buckets.run(with_rules(buckets.pass(Some(&first)), MirrorRules::default())).await;
    assert_eq!((second.changes.added, second.changes.removed, second.changes.unchanged), (1, 0, 1));
    assert_eq!(buckets.generation("new/a"), written);
    buckets.assert_equal();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_stays_fluvials_while_the_directory_of_its_name_is_kept() {
    let buckets = Buckets::new();
    for key in ["old/a", "old/a/b", "old/c", "old/d", "old/e"] {
        buckets.put(key, b"1");
    }
    let first = buckets.run(buckets.pass(None)).await;
    buckets.remove("old/a/b");

    let no_delete = MirrorRules { no_delete: true, ..MirrorRules::default() };
    let kept = buckets.run(with_rules(buckets.pass(Some(&first)), no_delete)).await;

    assert_eq!(buckets.reported(&kept.files, FileReason::Refused), ["a"]);
    assert_eq!(buckets.reported(&kept.files, FileReason::Foreign), [""; 0]);
    let account = kept.account.unwrap();
    assert_eq!((account.outdated, account.foreign, account.adds_up()), (1, 0, true), "{account:?}");

    buckets.remove("old/a");
    buckets.run(buckets.pass(Some(&first))).await;
    buckets.assert_equal();
}

// Odd keys are removed like files, within `--max-delete`. Markers that stay do not raise the default limit. An agent
// without the journal takes such a key for the copy's own if it has Fluvial's metadata.
//
// Without a journal, a pass does not remove what an unfinished pass left behind. No pass notices a file that appears at
// the target after the target was listed. MinIO cannot hold keys such as `a//b`.
#[tokio::test(flavor = "multi_thread")]
async fn only_the_copys_own_keys_are_removed_even_without_a_journal() {
    for loses_journal in [false, true] {
        let buckets = Buckets::sample();
        let first = buckets.run(buckets.pass(None)).await;
        let theirs = ["img/", "theirs//file"];
        theirs.iter().for_each(|key| buckets.put(&format!("new/{key}"), b""));
        let gone = ["home/ann/", "home/empty/", "../up", "x"];
        gone.iter().for_each(|key| buckets.remove(&format!("old/{key}")));
        let written = buckets.generation("new//logs/x");
        let pass = |max_delete| {
            let rules = MirrorRules { max_delete: Some(max_delete), keep_foreign: true, ..MirrorRules::default() };
            let job = with_rules(buckets.pass(Some(&first)), rules);
            if loses_journal { CopyJob { id: "on another agent".to_owned(), ..job } } else { job }
        };
        assert_eq!(buckets.run(pass(3)).await.stopped_by, Some(Limit::Deletions));
        let second = buckets.run(pass(4)).await;
        assert_eq!((second.stopped_by, second.changes.removed, second.changes.added), (None, 4, 0));
        assert_eq!(buckets.reported(&second.files, FileReason::Foreign), theirs);
        assert!(second.foreign.iter().all(|path| !path.starts_with("img")), "a cutover would exclude the directory");
        assert_eq!(buckets.generation("new//logs/x"), written);
        theirs.iter().for_each(|key| buckets.remove(&format!("new/{key}")));
        buckets.assert_equal();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn markers_that_stay_do_not_hide_the_loss_of_the_files() {
    let buckets = Buckets::new();
    for number in 0..4 {
        buckets.put(&format!("old/{number}/"), b"");
        buckets.put(&format!("old/{number}/file"), b"1");
    }
    let first = buckets.run(buckets.pass(None)).await;
    (0..3).for_each(|number| buckets.remove(&format!("old/{number}/file")));
    let stopped = buckets.run(with_rules(buckets.pass(Some(&first)), MirrorRules::default())).await;
    assert_eq!(
        (stopped.stopped_by, stopped.changes.removed, stopped.changes.previous_files),
        (Some(Limit::Deletions), 3, 4)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_follow_the_path_and_the_filter_of_their_source() {
    let buckets = Buckets::sample();
    let mut location = buckets.old.clone();
    location.selection.filter.include = vec!["*.png".to_owned(), "empty/".to_owned(), "notes".to_owned()];
    let sources = vec![SourceMount { path: RelativePath::parse("top").unwrap(), location }];
    let report = buckets.run(CopyJob { sources, ..buckets.pass(None) }).await;
    assert_eq!(report.files, Summary::default());
    assert_eq!(buckets.keys("new/top/"), ["home/ann/notes", "home/empty/", "img//a.png", "img/a.png"]);
}

// In a folder, an empty marker becomes a directory and is not reported. A key that a store refuses by a rule of its
// own, unknown to Fluvial, counts as failed: exclude it.
// An odd key, such as `a//b`, that cannot be copied is reported as `Unsupported` with the cause, and the other files
// are copied. That happens if the target's store would refuse or change the key, if the target is a folder, through a
// relay, with `--keep-owners`, with an earlier version that is read from the source, and if another source of the
// dataset is not a bucket.
#[tokio::test(flavor = "multi_thread")]
async fn a_folder_and_a_version_report_the_keys_that_they_cannot_hold() {
    let buckets = Buckets::sample();
    buckets.put_typed("old/logs", b"", "application/x-directory");
    let folder = buckets.run(mirror(&buckets.old, &local(&buckets.bench.path("folder")), None)).await;
    let mut expected = sorted(raw_keys().into_iter().filter(|key| !key.starts_with("home/")));
    let named = |report: &CopyReport| buckets.reported(&report.files, FileReason::Unsupported);
    assert_eq!((folder.is_complete(), named(&folder)), (true, expected.clone()));

    let version = buckets.run(CopyJob { source_root: Some(folder.root), ..buckets.pass(None) }).await;
    expected.extend(["home/ann/", "logs"].map(str::to_owned));
    assert_eq!((version.is_complete(), named(&version)), (true, sorted(expected)));

    // The copy now has plain directory markers, as earlier releases wrote them. The next pass must not rewrite its
    // files.
    let written = buckets.generation("new/a/b");
    let rules = MirrorRules { keep_foreign: true, ..MirrorRules::default() };
    let current = buckets.run(with_rules(buckets.pass(Some(&version)), rules)).await;
    assert_eq!(
        (current.root, &current.files, buckets.generation("new/a/b")),
        (folder.root, &Summary::default(), written)
    );
    buckets.assert_equal();

    let again = buckets.run(CopyJob { source_root: Some(folder.root), ..buckets.pass(Some(&current)) }).await;
    assert_eq!(again.files.count(FileReason::Foreign), 0);
    buckets.assert_equal();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_copy_has_the_keys_that_fluvial_wrote_there() {
    let buckets = Buckets::sample();
    let at = |prefix: &str| buckets.store.location_at(buckets.store.port, prefix);
    let first = buckets.run(buckets.pass(None)).await;
    buckets.put("new/theirs//file", b"1");
    let from_copy = async |target: &str, root, previous, reads_earlier_version| {
        let job =
            CopyJob { source_root: Some(root), reads_earlier_version, ..mirror(&buckets.new, &at(target), previous) };
        let kept = kept::open(root, &buckets.new, &buckets.bench.blocks());
        let sources = vec![OpenMount { path: RelativePath::root(), backend: Arc::new(ReadOnly(kept)) }];
        let target = job.open_target().unwrap();
        copy_between(job, buckets.bench.context(), sources, target).await.unwrap()
    };
    let second = from_copy("two", first.root, None, false).await;
    assert_eq!((second.root, buckets.seen("two/")), (first.root, buckets.seen("old/")));
    assert_eq!(buckets.reported(&second.files, FileReason::Unsupported), ["theirs//file"]);
    buckets.run(CopyJob { source_root: Some(first.root), ..job("migration", buckets.new.clone(), at("mig")) }).await;
    assert_eq!(buckets.seen("mig/"), buckets.seen("old/"));

    let earlier = from_copy("ear", first.root, None, true).await;
    let mut accounted = buckets.keys("ear/");
    accounted.extend(buckets.reported(&earlier.files, FileReason::Unsupported));
    accounted.sort();
    accounted.dedup();
    assert_eq!(accounted, buckets.keys("new/"));

    ["old/img//a.png", "old/home/ann/"].into_iter().for_each(|key| buckets.remove(key));
    buckets.put("old/../up", b"other");
    let later = buckets.run(buckets.pass(Some(&first))).await;
    let third = from_copy("two", later.root, Some(&second), false).await;
    assert_eq!((third.changes.added, third.changes.changed, third.changes.removed), (0, 1, 2));
    assert_eq!(buckets.seen("two/"), buckets.seen("old/"));
}

// An odd key, such as `a//b`, that cannot be copied is reported as `Unsupported` with the cause, and the other files
// are copied.
#[tokio::test(flavor = "multi_thread")]
async fn minio_gets_the_markers_and_no_key_that_would_harm_another() {
    let buckets = Buckets::sample();
    let minio = Minio::start();
    let target = minio.location("");
    let first = buckets.run(mirror(&buckets.old, &target, None)).await;
    let left_out = buckets.reported(&first.files, FileReason::Unsupported);
    assert!(first.is_complete(), "{}", first.files.line());
    for key in ["img//a.png", "/logs/x", "../up", "a/./b", "jobs/done", "x"] {
        assert!(left_out.iter().any(|reported| reported == key), "{key} is not among {left_out:?}");
    }
    assert!(!left_out.iter().any(|key| key.starts_with("home/")), "{left_out:?}");
    let second = buckets.run(mirror(&buckets.old, &target, Some(&first))).await;
    assert_eq!((second.changes.is_empty(), &second.files), (true, &first.files));

    // A server-side copy includes the directory markers too.
    let other = Minio::start();
    let inside = other.location("first");
    buckets.run(mirror(&target, &inside, None)).await;
    let last = other.location("second");
    let options = CopyOptions { server_side: true, ..CopyOptions::default() };
    let copied = buckets.run(CopyJob { options, ..mirror(&inside, &last, None) }).await;
    assert_eq!(copied.files, Summary::default());
    buckets.run(mirror(&last, &buckets.new, None)).await;
    left_out.iter().for_each(|key| buckets.remove(&format!("old/{key}")));
    buckets.assert_equal();
}

// Promise: sync/every-key
#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_checks_aws_signatures_takes_every_key() {
    let buckets = Buckets::sample();
    let garage = S3Server::garage();
    // Garage drops a slash at the beginning of a whole key, so the copy gets a prefix.
    let between = garage.location("copy");
    let there = buckets.run(mirror(&buckets.old, &between, None)).await;
    assert_eq!((there.files.failed, there.files.left_out), (0, 0), "{}", there.files.line());
    buckets.run(mirror(&between, &buckets.new, None)).await;
    // Garage does not support object tags, so compare everything but the tags.
    let contents =
        |prefix| Vec::from_iter(buckets.seen(prefix).into_iter().map(|(key, seen)| (key, seen.0, seen.1, seen.2)));
    assert_eq!(contents("new/"), contents("old/"));
}

#[tokio::test(flavor = "multi_thread")]
async fn comparisons_find_a_change_of_any_key() {
    let buckets = Buckets::sample();
    let first = buckets.run(buckets.pass(None)).await;
    let blocks = buckets.bench.blocks();
    let open = |location: &Location| at_root(location.clone())[0].open().unwrap();
    let between = async || contents::compare(&open(&buckets.old), &open(&buckets.new), false, &blocks).await.unwrap();
    let since = async |trusts_journal: bool| {
        let raw_keys = Some((buckets.bench.journal(), buckets.pass(None).id));
        let baseline = Baseline {
            root: first.root,
            copied_by: raw_keys.clone().filter(|_| trusts_journal),
            raw_keys,
            is_in_folder: false,
        };
        compare_sources(&[open(&buckets.old)], Some(baseline), &blocks).await.unwrap()
    };
    let all = buckets.keys("old/").len() as u64;
    assert_eq!(between().await, (all, Summary::default()));
    let (trusted, summary) = since(true).await;
    assert_eq!((trusted.is_empty(), trusted.unchanged, summary), (true, all, Summary::default()));
    assert_eq!(since(false).await.0.compared, all);

    buckets.put("old/../up", b"other");
    buckets.put("old/logs/", b"");
    buckets.put("old/uploads//invoice", b"1");
    buckets.remove("old/img//a.png");
    let (_, summary) = between().await;
    assert_eq!(buckets.reported(&summary, FileReason::Different), ["../up"]);
    assert_eq!(buckets.reported(&summary, FileReason::Missing), ["logs/", "uploads//invoice"]);
    assert_eq!(buckets.reported(&summary, FileReason::Foreign), ["img//a.png"]);
    let (_, summary) = since(true).await;
    assert_eq!(buckets.reported(&summary, FileReason::Changed), ["../up"]);
    assert_eq!(buckets.reported(&summary, FileReason::Added), ["logs/"]);
    assert_eq!(buckets.reported(&summary, FileReason::Unsupported), ["uploads//invoice"]);
    assert_eq!(buckets.reported(&summary, FileReason::Removed), ["img//a.png"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_marker_that_no_include_selects_is_not_left_out() {
    let buckets = Buckets::new();
    for key in ["a.jpg", "odd//", "data/"] {
        buckets.put(&format!("old/{key}"), b"1");
    }
    let mut source = buckets.old.clone();
    source.selection.filter.include.push("*.jpg".to_owned());

    let report = buckets.run(mirror(&source, &local(&buckets.bench.path("copy")), None)).await;

    let account = report.account.unwrap();
    assert_eq!((account.copied, account.left_out), (1, 0), "{}", report.files.line());
}

// Every entry that differs has a row in the report, or lies in a directory that has one.
#[tokio::test(flavor = "multi_thread")]
async fn an_object_beside_a_directory_is_refused_with_the_directory_above_it() {
    let buckets = Buckets::new();
    for key in ["old/top/twin", "old/top/twin/file", "old/free", "new/top"] {
        buckets.put(key, b"1");
    }

    let report = buckets.run(buckets.pass(None)).await;

    assert_eq!(buckets.reported(&report.files, FileReason::Missing), [""; 0]);
    assert_eq!(buckets.reported(&report.files, FileReason::Refused), ["top", "top/twin", "top/twin", "top/twin/file"]);
    assert_eq!(buckets.keys("new/"), ["free", "top"]);
}
