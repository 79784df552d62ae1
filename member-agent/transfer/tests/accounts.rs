//! Tests how a sync pass accounts for entries: each entry of the source or target is counted in exactly one category,
//! and what could not be copied is still reported by later passes.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use fluvial_base::copies::account::Account;
use fluvial_base::copies::transfer::{Changes, MirrorRules};
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::storage::source_filter::SourceFilter;
use fluvial_stores::access::location::Location;
use fluvial_stores::backend::Attributes;
use fluvial_transfer::copy::{CopyJob, CopyReport, Mode, Verify, copy};
use nix::sys::stat::Mode as FileMode;

use crate::contract::{file, path};
use crate::mirrors::rows;
use crate::support::proxy::{Act, Proxy};
use crate::support::*;

fn account(report: &CopyReport) -> Account {
    let account = report.account.unwrap();
    assert!(account.adds_up(), "{account:?}");
    account
}

fn tagged(tags: &[(&str, &str)]) -> Attributes {
    let tags = tags.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    Attributes { tags, ..Attributes::default() }
}

async fn put(location: &Location, name: &str, attributes: &Attributes) {
    location.open_in_place().unwrap().put(&path(name), &file(1), attributes, "1".into()).await.unwrap();
}

/// A proxy for MinIO that refuses to write tags for as long as the returned flag is set.
fn without_tags(minio: &Minio) -> (Proxy, Arc<AtomicBool>) {
    let refuses = Arc::new(AtomicBool::new(true));
    let is_refusing = refuses.clone();
    let proxy = Proxy::start(minio.port, move |asked| {
        let writes_tags = asked.method == "PUT" && (asked.has("x-amz-tagging") || asked.target.contains("tagging"));
        if writes_tags && is_refusing.load(Ordering::SeqCst) {
            Act::Reply(403, "<Error><Code>AccessDenied</Code></Error>".to_owned())
        } else {
            Act::Pass
        }
    });
    (proxy, refuses)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pass_names_its_changes_only_on_request_and_only_once() {
    let bench = Bench::new();
    let source = bench.path("source");
    let target = bench.path("target");
    let pass = async |previous: Option<&CopyReport>, names_changes| {
        let job = CopyJob { names_changes, ..mirror(&local(&source), &local(&target), previous) };
        copy(job, bench.context()).await.unwrap()
    };
    ["edited", "gone", "old", "same"].into_iter().for_each(|name| write(&source, name, name.as_bytes(), 0o644, 1));
    let first = pass(None, false).await;
    assert!(first.files.reasons.is_empty(), "{:?}", first.files);

    write(&source, "edited", b"other contents", 0o644, 2);
    write(&source, "deep/added", b"more contents than any", 0o644, 3);
    fs::remove_file(source.join("gone")).unwrap();
    fs::rename(source.join("old"), source.join("new")).unwrap();
    let second = pass(Some(&first), true).await;
    let once = ["Added", "Changed", "Removed", "Renamed"].map(|reason| (reason.to_owned(), 1));
    assert_eq!(second.files.reasons, once.into());
    assert!(account(&second).is_equal());
    let third = pass(Some(&second), true).await;
    assert!(third.files.reasons.is_empty());

    write(&source, "same", b"same", 0o600, 1);
    assert_eq!(pass(Some(&third), true).await.files.reasons, [("Changed".to_owned(), 1)].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pass_that_only_removes_first_counts_the_target_afterwards() {
    let minio = Minio::start();
    let bench = Bench::new();
    let source = bench.path("source");
    let target = minio.location("copy");
    ["a", "b", "gone"].into_iter().for_each(|name| write(&source, name, b"1", 0o644, 1));
    let first = copy(mirror(&local(&source), &target, None), bench.context()).await.unwrap();
    fs::remove_file(source.join("gone")).unwrap();
    let rules = MirrorRules { delete_before: true, ..MirrorRules::default() };
    let mode = Mode::Mirror { previous: Some(first.root), rules };
    let second = copy(CopyJob { mode, ..mirror(&local(&source), &target, None) }, bench.context()).await.unwrap();
    assert_eq!(account(&second), Account { source: 2, target: 2, equal: 2, removed: 1, ..Account::default() });
}

// Every entry that differs has a row in the report, or lies in a directory that has one.
//
// Every entry at either end is in exactly one class, and the classes add up to `source` and `target`, the totals of the
// two listings.
#[tokio::test(flavor = "multi_thread")]
async fn every_entry_at_either_end_is_in_one_class_and_every_difference_has_a_row() {
    // With many files, later passes look only at the paths that have changed.
    for others in [0, 1100] {
        let bench = Bench::new();
        let source = bench.path("source");
        let target = bench.path("target");
        for name in ["same", "edited", "gone/a", "gone/b", "later.log"] {
            write(&source, name, name.as_bytes(), 0o644, 1);
        }
        (0..others).for_each(|number| write(&source, &format!("many/{number}"), b"", 0o644, 1));
        let first = copy(mirror(&local(&source), &local(&target), None), bench.context()).await.unwrap();
        let all = 5 + others;
        assert_eq!(account(&first), Account { source: all, target: all, copied: all, ..Account::default() });
        assert_eq!(account(&first).qualify("equal"), "equal");

        write(&source, "edited", b"other contents", 0o644, 2);
        write(&source, "blocked", b"the target has a directory here", 0o644, 1);
        fs::remove_dir_all(source.join("gone")).unwrap();
        for name in ["theirs/1", "theirs/2", "gone/theirs", "blocked/theirs"] {
            write(&target, name, b"theirs", 0o644, 1);
        }
        fs::create_dir(target.join("empty")).unwrap();
        for pipe in [source.join("pipe"), source.join("both"), target.join("both"), target.join("their-pipe")] {
            nix::unistd::mkfifo(&pipe, FileMode::S_IRWXU).unwrap();
        }
        let filter = SourceFilter { exclude: vec!["*.log".into()], ..SourceFilter::default() };
        let mut filtered = local(&source);
        filtered.selection.filter = filter.clone();
        filtered.options.insert("skip_unsupported".into(), "true".into());
        let pass = |last: &CopyReport| CopyJob {
            mode: Mode::Mirror {
                previous: Some(last.root),
                rules: MirrorRules { no_delete: true, ..Default::default() },
            },
            filters: vec![(RelativePath::root(), filter.clone())],
            ..mirror(&filtered, &local(&target), None)
        };
        let second = copy(pass(&first), bench.context()).await.unwrap();
        let third = copy(pass(&second), bench.context()).await.unwrap();

        for (report, copied) in [(second, 1), (third, 0)] {
            let expected = Account {
                source: 5 + others,
                target: 11 + others,
                equal: 2 + others - copied,
                copied,
                left_out: 2,
                failed: 1,
                excluded: 1,
                foreign: 5,
                retained: 2,
                outdated: 1,
                extra_directories: 1,
                ..Account::default()
            };
            assert_eq!(account(&report), expected);
            let named = [
                "Refused blocked",
                "Unsupported both",
                "Foreign empty",
                "Retained gone",
                "Foreign gone/theirs",
                "Excluded later.log",
                "Unsupported pipe",
                "Foreign their-pipe",
                "Foreign theirs",
            ];
            assert_eq!(rows(&bench, &report), named);
        }
    }
}

// A lost attribute is reported by every later pass, also after a pause or a kill, until its file is written again or
// removed. Once the cause is mended, `sync --verify read-back` or `cutover --read-source` writes the attributes again.
#[tokio::test(flavor = "multi_thread")]
async fn a_loss_is_reported_by_every_pass_until_its_object_is_mended_or_gone() {
    let minio = Minio::start();
    let bench = Bench::new();
    let source = minio.location("source");
    for name in ["kept", "removed", "untagged"] {
        put(&source, name, &tagged(&[("retain", "7y")])).await;
    }
    put(&source, "plain", &Attributes::default()).await;
    let (proxy, refuses) = without_tags(&minio);
    let target = minio.location_at(proxy.port, "copy");
    let first = copy(mirror(&source, &target, None), bench.context()).await.unwrap();
    let idle = copy(mirror(&source, &target, Some(&first)), bench.context()).await.unwrap();
    let plan = copy(CopyJob { dry_run: true, ..mirror(&source, &target, Some(&idle)) }, bench.context()).await.unwrap();
    for report in [&first, &idle, &plan] {
        assert_eq!(
            rows(&bench, report),
            ["MetadataDropped kept", "MetadataDropped removed", "MetadataDropped untagged"]
        );
    }
    assert_eq!(account(&idle).qualify("equal"), "equal, except for 3 entries");

    source.open_in_place().unwrap().remove(&path("removed")).await.unwrap();
    minio.put("source/untagged", b"written again").await;
    let next = copy(mirror(&source, &target, Some(&idle)), bench.context()).await.unwrap();
    assert_eq!(rows(&bench, &next), ["MetadataDropped kept"]);

    let reread = |last| CopyJob { verify: Verify::ReadBack, ..mirror(&source, &target, Some(last)) };
    let still_refused = copy(reread(&next), bench.context()).await.unwrap();
    assert_eq!(rows(&bench, &still_refused), ["MetadataDropped kept"]);
    refuses.store(false, Ordering::SeqCst);
    let mended = copy(reread(&still_refused), bench.context()).await.unwrap();
    assert_eq!(account(&mended).qualify("equal"), "equal");
    assert_eq!(target.open().unwrap().attributes(&path("kept")).await.unwrap(), tagged(&[("retain", "7y")]));
}

// The result of an operation that was paused or killed counts the files and bytes of all its runs.
#[tokio::test(flavor = "multi_thread")]
async fn the_result_of_an_interrupted_pass_includes_the_work_and_the_losses_of_all_its_runs() {
    const FILES: u64 = 40;
    let minio = Minio::start();
    let source = minio.location("source");
    for number in 0..FILES {
        put(&source, &format!("record-{number:02}"), &tagged(&[("retain", "7y")])).await;
    }
    let (refusing, _) = without_tags(&minio);
    let bench = Bench::new();
    let context = bench.context();
    let cancel = context.cancel.clone();
    let progress = context.progress.subscribe();
    let reads = AtomicUsize::new(0);
    let pausing = Proxy::start(minio.port, move |asked| {
        if asked.is_download() && reads.fetch_add(1, Ordering::SeqCst) >= 20 {
            // Pause only once the first 20 files are recorded. If the pause cut off the answer to an upload, the next
            // run would count that file as equal instead of as added.
            futures::executor::block_on(progress.clone().wait_for(|progress| progress.files_done >= 20)).ok();
            cancel.cancel();
        }
        Act::Pass
    });
    let target = minio.location_at(refusing.port, "copy");
    let job = CopyJob {
        operation: "move".into(),
        streams: 1,
        ..mirror(&minio.location_at(pausing.port, "source"), &target, None)
    };
    copy(job.clone(), context).await.unwrap_err();
    let report = copy(job.clone(), bench.context()).await.unwrap();
    assert!((1..FILES).contains(&report.bytes_copied), "the first run has copied some files: {report:?}");
    assert_eq!(report.changes, Changes { added: FILES, bytes: FILES, ..Changes::default() });
    let expected =
        Account { source: FILES, target: FILES, copied: FILES, lost_attributes: FILES, ..Account::default() };
    assert_eq!(account(&report), expected);

    let mode = Mode::Mirror { previous: Some(report.root), rules: MirrorRules::default() };
    let next = copy(CopyJob { mode, ..job }, bench.context()).await.unwrap();
    assert_eq!(account(&next), Account { equal: FILES, copied: 0, ..expected });
}

#[tokio::test(flavor = "multi_thread")]
async fn reading_the_source_finds_that_an_object_has_lost_its_only_tag() {
    let minio = Minio::start();
    let bench = Bench::new();
    let source = minio.location("source");
    let target = minio.location("copy");
    put(&source, "record", &tagged(&[("expire", "true")])).await;
    let first = copy(mirror(&source, &target, None), bench.context()).await.unwrap();
    put(&source, "record", &Attributes::default()).await;
    let job = CopyJob { rereads_source: true, ..mirror(&source, &target, Some(&first)) };
    assert_eq!(copy(job, bench.context()).await.unwrap().changes.changed, 1);
    assert_eq!(target.open().unwrap().attributes(&path("record")).await.unwrap(), Attributes::default());
}

#[tokio::test(flavor = "multi_thread")]
async fn modes_that_a_copy_lacks_count_as_lost() {
    let minio = Minio::start();
    let bench = Bench::new();
    for (name, mode) in [("ordinary", 0o644), ("private", 0o600), ("setuid", 0o4755)] {
        write(&bench.path("source"), name, b"1", mode, 1);
    }
    let source = local(&bench.path("source"));
    let in_folder = copy(mirror(&source, &local(&bench.path("copy")), None), bench.context()).await.unwrap();
    assert_eq!(rows(&bench, &in_folder), ["MetadataDropped setuid"]);

    for key in ["copy/ordinary", "copy/private"] {
        minio.put(key, b"1").await;
    }
    let bucket = minio.location("copy");
    let taken_over = copy(mirror(&source, &bucket, None), bench.context()).await.unwrap();
    let idle = copy(mirror(&source, &bucket, Some(&taken_over)), bench.context()).await.unwrap();
    assert_eq!(rows(&bench, &idle), ["MetadataDropped private"]);
    let reread = CopyJob { verify: Verify::ReadBack, ..mirror(&source, &bucket, Some(&idle)) };
    assert_eq!(account(&copy(reread, bench.context()).await.unwrap()).lost_attributes, 0);
    let stored = bucket.open().unwrap().written_as(&path("private")).await.unwrap();
    assert_eq!(stored.map(|file| file.mode), Some(0o600));
}
