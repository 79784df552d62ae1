//! Passes over mirrors: what they write, rename, remove, take over and report, and what they cost.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use fluvial_base::copies::file_report::{self, ReportedFile};
use fluvial_base::copies::transfer::{Changes, Limit, MirrorRules};
use fluvial_base::manifest::File;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::access::location::Location;
use fluvial_stores::backend::Attributes;
use fluvial_transfer::copy::{CopyJob, CopyReport, Mode, Verify, copy};
use fluvial_transfer::remove::remove_mirror;
use fluvial_transfer::scan::ScanHistory;
use tokio_util::sync::CancellationToken;

use crate::incremental::rescan;
use crate::support::azurite::Azurite;
use crate::support::gcs::Gcs;
use crate::support::oss::Oss;
use crate::support::proxy::{Act, Proxy};
use crate::support::*;

async fn sync(bench: &Bench, source: &Location, target: &Location) -> CopyReport {
    copy(mirror(source, target, None), bench.context()).await.unwrap()
}

fn path(text: &str) -> RelativePath {
    RelativePath::parse(text).unwrap()
}

async fn put(location: &Location, name: &str, data: &[u8], attributes: &Attributes) {
    let file = File { size: data.len() as u64, mtime_ns: 5, mode: 0o644, digest: None };
    location.open_in_place().unwrap().put(&path(name), &file, attributes, Bytes::copy_from_slice(data)).await.unwrap();
}

async fn get(location: &Location, name: &str) -> Option<Bytes> {
    location.open().unwrap().read(&path(name), None, 0, 1 << 30).await.ok()
}

/// The report's rows as `REASON PATH`.
pub fn rows(bench: &Bench, report: &CopyReport) -> Vec<String> {
    let root = report.files.rows_root.parse().ok();
    let rows = root.into_iter().flat_map(|root| file_report::read(root, bench.blocks().getter()));
    rows.map(|row| serde_json::from_str::<ReportedFile>(&row.unwrap()).unwrap())
        .map(|file| format!("{:?} {}", file.reason, file.path))
        .collect()
}

/// The numbers of added, changed, renamed, removed and compared files.
fn counts(report: &CopyReport) -> [u64; 5] {
    let Changes { added, changed, renamed, removed, compared, .. } = report.changes;
    [added, changed, renamed, removed, compared]
}

// A file that was renamed at the source is moved or copied inside the target, and is not transferred again.
//
// A dry run has the limit that would stop the real run in `status.refusal`.
// Promise: migrations/dry-run
// Promise: sync/foreign-files
#[tokio::test(flavor = "multi_thread")]
async fn a_pass_writes_the_changes_as_planned_and_keeps_other_peoples_files() {
    let minio = Minio::start();
    let azurite = Azurite::start();
    let disk = Bench::new();
    let gcs = Gcs::start();
    let oss = Oss::start(None);
    let buckets = [
        minio.location("mirror"),
        azurite.location("mirror"),
        gcs.location_at(gcs.port, "mirror"),
        oss.location_at(oss.port, "mirror"),
    ];
    for target in buckets.into_iter().chain([local(&disk.path("mirror"))]) {
        let bench = Bench::new();
        let none = Attributes::default();
        let root = bench.path("source");
        let source = local(&bench.path("source"));
        for name in ["edited", "gone", "taken", "old/small", "single"] {
            write(&root, name, name.as_bytes(), 0o644, 1);
        }
        write(&root, "old/large", &bytes(1, 9 << 20), 0o644, 1);
        write(&root, "same", b"same", 0o644, 5);
        put(&target, "same", b"same", &none).await;
        put(&target, "edited", b"stale!", &none).await;
        put(&target, "old/theirs", b"theirs", &none).await;
        assert_eq!(counts(&sync(&bench, &source, &target).await), [5, 1, 0, 0, 1], "{target:?}");

        write(&root, "edited", b"EDITED", 0o644, 1);
        write(&root, "added", b"+", 0o644, 2);
        fs::rename(root.join("old"), root.join("new")).unwrap();
        fs::rename(root.join("single"), root.join("moved")).unwrap();
        fs::remove_file(root.join("gone")).unwrap();
        let plan = copy(CopyJob { dry_run: true, ..mirror(&source, &target, None) }, bench.context()).await.unwrap();
        let planned = [
            "Added added",
            "Changed edited",
            "Removed gone",
            "Renamed moved",
            "Renamed new/large",
            "Renamed new/small",
            "Foreign old/theirs",
        ];
        assert_eq!((rows(&bench, &plan), plan.changes.bytes), (planned.map(String::from).to_vec(), 7), "{target:?}");
        assert_eq!(get(&target, "added").await, None);

        fs::remove_file(root.join("taken")).unwrap();
        put(&target, "taken", b"THEIR", &none).await;
        let done = sync(&bench, &source, &target).await;
        assert_eq!((counts(&done), done.bytes_copied), (counts(&plan), 7), "{target:?}");
        assert_eq!(rows(&bench, &done), ["Foreign old/theirs", "Foreign taken"]);
        assert_eq!(get(&target, "edited").await.unwrap(), "EDITED");
        assert!(get(&target, "new/large").await.unwrap() == bytes(1, 9 << 20));
        assert_eq!((get(&target, "old/small").await, get(&target, "gone").await), (None, None));
        assert_eq!(counts(&sync(&bench, &source, &target).await), [0; 5]);

        // Remove the mirror under another name, so that only the manifest identifies Fluvial's files.
        remove_mirror("another agent", &permit(&target).await, Some(done.root), bench.context()).await.unwrap();
        assert_eq!((get(&target, "same").await, get(&target, "new/large").await), (None, None));
        assert!(get(&target, "old/theirs").await.is_some() && get(&target, "taken").await.is_some());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_that_a_killed_pass_left_get_the_mode_and_time_of_the_source() {
    let minio = Minio::start();
    let azurite = Azurite::start();
    let gcs = Gcs::start();
    let oss = Oss::start(None);
    let mock_stores = [gcs.location_at(gcs.port, "mirror"), oss.location_at(oss.port, "mirror")];
    for target in [minio.location("mirror"), azurite.location("mirror")].into_iter().chain(mock_stores) {
        let bench = Bench::new();
        let root = bench.path("source");
        let source = local(&bench.path("source"));
        write(&root, "recorded", b"recorded", 0o750, 1);
        sync(&bench, &source, &target).await;

        // Simulate files that a pass wrote without recording them, before the source changed again.
        for name in ["recorded", "new"] {
            put(&target, name, name.as_bytes(), &Attributes::default()).await;
            fs::remove_file(root.join(name)).ok();
            write(&root, name, name.as_bytes(), 0o750, 1);
        }
        sync(&bench, &source, &target).await;
        copy(job("back", target, local(&bench.path("back"))), bench.context()).await.unwrap();
        assert_same(&root, &bench.path("back"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_equal_object_of_another_tool_is_not_written_again() {
    let minio = Minio::start();
    let bench = Bench::new();
    write(&bench.path("source"), "same", b"same", 0o750, 1);
    minio.put("mirror/same", b"same").await;
    let proxy = Proxy::start(minio.port, |_| Act::Pass);
    let report = sync(&bench, &local(&bench.path("source")), &minio.location_at(proxy.port, "mirror")).await;
    assert_eq!(counts(&report), [0, 0, 0, 0, 1]);
    assert!(!proxy.asked.lock().unwrap().contains(&"PUT /bucket/mirror/same".to_owned()));
}

// Promise: sync/cost
#[tokio::test(flavor = "multi_thread")]
async fn one_change_among_thousands_costs_one_write_and_a_few_requests() {
    let minio = Minio::start();
    let bench = Bench::new();
    (0..3000).for_each(|n| write(&bench.path("tree"), &format!("{}/{n}", n % 30), &bytes(n, 20), 0o644, 5));
    copy(job("fill", local(&bench.path("tree")), minio.location("source")), bench.context()).await.unwrap();
    let [scanned, read, written] = [(); 3].map(|()| Proxy::start(minio.port, |_| Act::Pass));
    let first = sync(&bench, &minio.location("source"), &minio.location_at(written.port, "mirror")).await;
    written.asked.lock().unwrap().clear();
    let scan = async |location: Location, current| {
        let history = ScanHistory {
            listing: Some(bench.blocks().scan_listing("source").unwrap()),
            current,
            ..ScanHistory::default()
        };
        fluvial_transfer::scan::scan(
            &[at_root(location)[0].open().unwrap()],
            &bench.blocks(),
            history,
            CancellationToken::new(),
        )
        .await
        .unwrap()
    };
    assert_eq!(scan(minio.location("source"), Some(first.root)).await.root, first.root);

    // The object keeps its size and modification time, but is listed with a new ETag and upload time.
    put(&minio.location("source"), "7/7", &bytes(9999, 20), &Attributes::default()).await;
    assert_ne!(scan(minio.location_at(scanned.port, "source"), Some(first.root)).await.root, first.root);
    let job = mirror(&minio.location_at(read.port, "source"), &minio.location_at(written.port, "mirror"), Some(&first));
    let second = copy(job, bench.context()).await.unwrap();
    assert_eq!(counts(&second), [0, 1, 0, 0, 0]);
    let asked = |proxy: &Proxy| proxy.asked.lock().unwrap().clone();
    assert!(asked(&scanned).len() <= 6 && asked(&read).len() <= 5, "{:?} {:?}", asked(&scanned), asked(&read));
    assert_eq!(asked(&written), ["PUT /bucket/mirror/7/7", "HEAD /bucket/mirror/7/7"]);
    assert_eq!(scan(minio.location("source"), Some(second.root)).await.root, second.root);
}

// A pass finds an object that was rewritten with the same size and time by its ETag.
// Promise: sync/cost
#[tokio::test(flavor = "multi_thread")]
async fn a_rewritten_object_is_found_by_its_etag_alone() {
    let oss = Oss::start(None);
    let bench = Bench::new();
    let source = oss.location_at(oss.port, "source");
    let target = local(&bench.path("mirror"));
    put(&source, "edited", b"old", &Attributes::default()).await;
    put(&source, "same", b"same", &Attributes::default()).await;
    let first = sync(&bench, &source, &target).await;
    let first_scan = rescan(&bench.blocks(), &source, None).await;

    // This store derives the upload time from the generation, so only the ETag shows the change.
    let generation = oss.contents.lock().unwrap().objects["source/edited"].generation;
    put(&source, "edited", b"new", &Attributes::default()).await;
    oss.contents.lock().unwrap().objects.get_mut("source/edited").unwrap().generation = generation;

    assert_ne!(rescan(&bench.blocks(), &source, None).await.root, first_scan.root);
    let second = copy(mirror(&source, &target, Some(&first)), bench.context()).await.unwrap();
    assert_eq!(fs::read_to_string(bench.path("mirror/edited")).unwrap(), "new");
    assert_eq!((second.changes.changed, second.changes.unchanged), (1, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn attributes_follow_an_object_through_copies_renames_and_edits() {
    let minio = Minio::start();
    let azurite = Azurite::start();
    let bench = Bench::new();
    let pairs = |key: &str| [(key.to_owned(), "value".to_owned())].into();
    let mut attributes = Attributes {
        content_type: Some("application/json".into()),
        content_encoding: Some("gzip".into()),
        cache_control: Some("max-age=60".into()),
        metadata: pairs("origin"),
        tags: pairs("team"),
        ..Attributes::default()
    };
    let chain = [minio.location("source"), azurite.location("mirror"), minio.location("mirror")];
    for (names, content_type) in
        [(["a", "b"], "application/json"), (["a", "b"], "text/plain"), (["c", "d"], "text/plain")]
    {
        attributes.content_type = Some(content_type.into());
        fluvial_transfer::remove::remove_tree(&permit(&chain[0]).await).await.unwrap();
        put(&chain[0], names[0], b"{}", &attributes).await;
        put(&chain[0], names[1], &bytes(1, 9 << 20), &attributes).await;
        for pair in chain.windows(2) {
            let report = sync(&bench, &pair[0], &pair[1]).await;
            assert_eq!((rows(&bench, &report), report.changes.renamed), (vec![], if names[0] == "c" { 2 } else { 0 }));
            for name in names {
                assert_eq!(pair[1].open().unwrap().attributes(&path(name)).await.unwrap(), attributes, "{name}");
            }
        }
    }
}

// Promise: sync/max-delete
#[tokio::test(flavor = "multi_thread")]
async fn limits_stop_a_pass_before_it_changes_anything() {
    let bench = Bench::new();
    let root = bench.path("source");
    let source = local(&bench.path("source"));
    let target = local(&bench.path("mirror"));
    (0..10).for_each(|n| write(&root, &format!("old/{n}"), &bytes(n, 9), 0o644, 1));
    sync(&bench, &source, &target).await;
    let limited = async |max_delete, max_bytes| {
        let mode = Mode::Mirror { previous: None, rules: MirrorRules { max_delete, ..MirrorRules::default() } };
        copy(CopyJob { mode, max_bytes, ..mirror(&source, &target, None) }, bench.context()).await.unwrap().stopped_by
    };
    let inode = fs::metadata(bench.path("mirror/old/0")).unwrap().ino();
    fs::rename(root.join("old"), root.join("new")).unwrap();
    assert_eq!(limited(Some(0), Some(0)).await, None, "a rename removes and transfers nothing");
    assert_eq!(fs::metadata(bench.path("mirror/new/0")).unwrap().ino(), inode);

    let before = describe(&bench.path("mirror"));
    (0..6).for_each(|n| fs::remove_file(root.join(format!("new/{n}"))).unwrap());
    write(&root, "added", b"12345", 0o644, 1);
    assert_eq!(limited(None, None).await, Some(Limit::Deletions));
    assert_eq!(limited(Some(5), None).await, Some(Limit::Deletions));
    assert_eq!(limited(Some(6), Some(4)).await, Some(Limit::Bytes));
    assert_eq!(describe(&bench.path("mirror")), before);
    assert_eq!(limited(Some(6), Some(5)).await, None);
    assert_same(&root, &bench.path("mirror"));

    // New files with the size and mtime of removed ones look like renames until they are read. So the deletion limit
    // stops the pass only after copying.
    fs::remove_dir_all(root.join("new")).unwrap();
    (0..4).for_each(|n| write(&root, &format!("locked/{n}"), &bytes(100 + n, 9), 0o644, 1));
    assert_eq!(limited(None, None).await, Some(Limit::DeletionsAfterCopying));
    assert_eq!(fs::read(bench.path("mirror/new/9")).unwrap(), bytes(9, 9));
}

// A bad file does not stop the other files. `fluvial op report` lists the files that a copy lacks, and
// `fluvial dataset report` lists the files that a scan left out.
#[tokio::test(flavor = "multi_thread")]
async fn bad_files_are_reported_and_the_next_run_copies_only_them() {
    let minio = Minio::start();
    let azurite = Azurite::start();
    let bench = Bench::new();
    let is_broken = Arc::new(AtomicBool::new(true));
    let broken = is_broken.clone();
    let proxy = Proxy::start(minio.port, move |asked| {
        let codes = [("/cold", "InvalidObjectState"), ("/secret", "AccessDenied")];
        let code = codes.into_iter().find(|(name, _)| asked.target.contains(name) && broken.load(Ordering::Relaxed));
        code.map_or(Act::Pass, |(_, code)| Act::Reply(403, format!("<Error><Code>{code}</Code></Error>")))
    });
    for name in ["Acme Inc./a", "cold", "fine", "secret"] {
        put(&minio.location("source"), name, b"123", &Attributes::default()).await;
    }
    let source = minio.location_at(proxy.port, "source");
    let new_copy = |id| CopyJob { reports_failures: true, ..job(id, source.clone(), azurite.location("home")) };
    let plan = copy(CopyJob { dry_run: true, ..new_copy("plan") }, bench.context()).await.unwrap();
    assert_eq!(rows(&bench, &plan)[0], "Refused Acme Inc./a");
    for job in [new_copy("first"), mirror(&source, &azurite.location("mirror"), None)] {
        let report = copy(job, bench.context()).await.unwrap();
        assert_eq!(rows(&bench, &report), ["Refused Acme Inc./a", "Archived cold", "Unreadable secret"]);
        assert_eq!((report.is_complete(), report.totals.files), (false, 1));
    }
    assert!(bench.journal().keep("first").unwrap());
    is_broken.store(false, Ordering::Relaxed);
    source.open().unwrap().remove(&path("Acme Inc./a")).await.unwrap();
    for job in [new_copy("second"), mirror(&source, &azurite.location("mirror"), None)] {
        let report = copy(job, bench.context()).await.unwrap();
        assert_eq!((report.is_complete(), report.totals.files, report.bytes_copied), (true, 3, 6));
    }
}

// A file that somebody else's entry is in the way of is reported as `Refused`.
// Promise: sync/foreign-files
#[tokio::test(flavor = "multi_thread")]
async fn other_peoples_entries_in_the_way_are_neither_removed_nor_followed() {
    let bench = Bench::new();
    for name in
        ["source/a", "source/b/file", "source/c/file", "source/fine", "mirror/a/theirs", "mirror/b", "outside/x"]
    {
        write(&bench.path(""), name, b"1", 0o644, 1);
    }
    std::os::unix::fs::symlink(bench.path("outside"), bench.path("mirror/c")).unwrap();
    let report = sync(&bench, &local(&bench.path("source")), &local(&bench.path("mirror"))).await;
    assert_eq!(rows(&bench, &report), ["a", "b", "b/file", "c", "c/file"].map(|name| format!("Refused {name}")));
    assert!(["mirror/a/theirs", "mirror/b", "mirror/fine"].iter().all(|name| bench.path(name).is_file()));
    assert!(!bench.path("outside/file").exists());
}

// `--repair` takes each faulty file from another copy or from the source, and writes it only if it has the right
// digest.
// Promise: sync/verify
#[tokio::test(flavor = "multi_thread")]
async fn a_check_names_damage_and_repairs_only_with_the_right_contents() {
    let minio = Minio::start();
    let bench = Bench::new();
    let none = Attributes::default();
    make_tree(&bench.path("source"));
    let source = local(&bench.path("source"));
    for home in [local(&bench.path("home")), minio.location("home")] {
        let root = copy(job(&home.uri, source.clone(), home.clone()), bench.context()).await.unwrap().root;
        put(&home, "plain.txt", b"HELLO", &none).await;
        for name in ["large/odd", "bin/link"] {
            home.open().unwrap().remove(&path(name)).await.unwrap();
        }
        let check = async |from: Option<&Location>| {
            let job = CopyJob::new("check", from.cloned().map(at_root).unwrap_or_default(), home.clone());
            let job = CopyJob {
                mode: Mode::Check,
                source_root: Some(root),
                verify: Verify::ReadBack,
                reports_failures: true,
                ..job
            };
            rows(&bench, &copy(job, bench.context()).await.unwrap())
        };
        assert_eq!(check(None).await, ["Missing bin/link", "Missing large/odd", "Different plain.txt"]);
        write(&bench.path("wrong"), "plain.txt", b"wrong", 0o644, 1);
        write(&bench.path("wrong"), "large/odd", &bytes(77, (13 << 20) + 17), 0o644, 1);
        let wrong = local(&bench.path("wrong"));
        assert_eq!(check(Some(&wrong)).await, ["Repaired bin/link", "Missing large/odd", "Different plain.txt"]);
        assert_eq!(get(&home, "large/odd").await, None);
        assert_eq!(check(Some(&source)).await, ["Repaired large/odd", "Repaired plain.txt"]);
    }
    assert_same(&bench.path("source"), &bench.path("home"));
}

// Promise: security/identity-files
#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_around_protected_paths_leaves_them_alone_and_reports_them() {
    let bench = Bench::new();
    let source = bench.path("source");
    let home = bench.path("home");
    for name in ["notes", "keys/key", "keys/new", "absent/config", "token", "config/other"] {
        write(&source, name, b"theirs", 0o644, 1);
    }
    std::os::unix::fs::symlink("config", source.join("way")).unwrap();
    for name in ["keys/key", "token"] {
        write(&home, name, b"secret", 0o644, 1);
    }
    for name in ["keys", "absent", "token", "config/keys", "way/keys"] {
        fluvial_stores::access::protected::add(&home.join(name));
    }
    let report = sync(&bench, &local(&source), &local(&home)).await;
    let rows = rows(&bench, &report);
    for name in ["keys", "absent", "token", "way"] {
        assert!(rows.iter().any(|row| row.starts_with(&format!("Refused {name}"))), "{name}: {rows:?}");
    }
    let read = |name: &str| fs::read_to_string(home.join(name)).unwrap();
    assert_eq!(["notes", "config/other", "keys/key", "token"].map(read), ["theirs", "theirs", "secret", "secret"]);
    assert!(["keys/new", "absent", "way"].iter().all(|name| home.join(name).symlink_metadata().is_err()));
    assert_eq!((get(&local(&home), "token").await, get(&local(&home.join("keys")), "key").await), (None, None));
    fluvial_transfer::remove::remove_tree(&permit(&local(&home)).await).await.unwrap_err();
    assert!(home.join("notes").exists());
}

fn with_rules(rules: MirrorRules, job: CopyJob) -> CopyJob {
    let Mode::Mirror { previous, .. } = job.mode else { panic!("not a mirror") };
    CopyJob { mode: Mode::Mirror { previous, rules }, ..job }
}

// If a file fails to copy, the pass holds its removals back, and counts them in `changes.heldBack`. A pass removes
// nothing below a source directory that it cannot list.
#[tokio::test(flavor = "multi_thread")]
async fn a_pass_with_a_failed_file_removes_nothing_but_the_old_names_of_renamed_files() {
    let minio = Minio::start();
    let none = Attributes::default();
    let is_broken = Arc::new(AtomicBool::new(false));
    let broken = is_broken.clone();
    let proxy = Proxy::start(minio.port, move |asked| {
        let is_denied = asked.object() && asked.target.contains("merged") && broken.load(Ordering::Relaxed);
        if is_denied { Act::Reply(403, "<Error><Code>AccessDenied</Code></Error>".into()) } else { Act::Pass }
    });
    // Each case is a new file and the two old files that it replaces. The new file lies beside them, takes the name of
    // their directory, or lies in a directory named like one of them.
    let cases = [("merged", ["a", "b"]), ("merged", ["merged/a", "merged/b"]), ("a/merged", ["a", "b"])];
    for (number, (new, old)) in cases.into_iter().enumerate() {
        let bench = Bench::new();
        let name = format!("source-{number}");
        let direct = minio.location(&name);
        let source = minio.location_at(proxy.port, &name);
        let targets = [local(&bench.path("mirror")), minio.location(&format!("mirror-{number}"))];
        for name in old.into_iter().chain(["before"]) {
            put(&direct, name, name.as_bytes(), &none).await;
        }
        for target in &targets {
            sync(&bench, &source, target).await;
        }
        fluvial_transfer::remove::remove_tree(&permit(&direct).await).await.unwrap();
        put(&direct, new, b"all of them", &none).await;
        put(&direct, "after", b"before", &none).await;
        for target in &targets {
            is_broken.store(true, Ordering::Relaxed);
            let failed = sync(&bench, &source, target).await;
            let Changes { removed, held_back, renamed, .. } = failed.changes;
            assert_eq!((failed.is_complete(), removed, held_back, renamed), (false, 0, 2, 1), "{new} {target:?}");
            assert!(rows(&bench, &failed).contains(&format!("Unreadable {new}")));
            for name in old {
                assert_eq!(get(target, name).await.unwrap(), name);
            }
            assert_eq!(get(target, "before").await, None);

            is_broken.store(false, Ordering::Relaxed);
            let done = sync(&bench, &source, target).await;
            assert_eq!((done.is_complete(), counts(&done), done.totals.files), (true, [1, 0, 0, 2, 0], 2));
        }
    }
}

// The report calls a file that was taken over `Compared`, and one that was replaced `Changed`. With `--keep-foreign`,
// either kind fails the pass with `ForeignFiles`.
// Promise: sync/takeover
#[tokio::test(flavor = "multi_thread")]
async fn other_peoples_files_are_named_when_they_are_replaced_or_taken_over_and_a_rule_keeps_them() {
    let minio = Minio::start();
    let disk = Bench::new();
    let none = Attributes::default();
    let keeping = MirrorRules { keep_foreign: true, ..MirrorRules::default() };
    for target in [minio.location("mirror"), local(&disk.path("mirror"))] {
        let bench = Bench::new();
        let root = bench.path("source");
        let source = local(&bench.path("source"));
        let run = async |job| copy(job, bench.context()).await.unwrap();
        for name in ["equal", "longer", "new", "same-size"] {
            write(&root, name, b"ours", 0o644, 5);
        }
        for (name, data) in [("equal", "ours"), ("longer", "theirs"), ("same-size", "them")] {
            put(&target, name, data.as_bytes(), &none).await;
        }
        let job = mirror(&source, &target, None);
        let plan = run(CopyJob { dry_run: true, ..job.clone() }).await;
        assert_eq!((plan.changes.replaced_foreign, plan.changes.taken_over), (1, 2));
        let named = file_report::read(plan.files.rows_root.parse().unwrap(), bench.blocks().getter());
        assert_eq!(named.filter(|row| row.as_ref().unwrap().contains("did not write")).count(), 3);

        let stopped = run(with_rules(keeping, job.clone())).await;
        assert_eq!(rows(&bench, &stopped), ["Foreign equal", "Foreign longer", "Foreign same-size"]);
        assert!(stopped.stopped_by.is_some() && get(&target, "new").await.is_none());
        let stopped = run(with_rules(MirrorRules { takes_equal: true, ..keeping }, job.clone())).await;
        assert_eq!(rows(&bench, &stopped), ["Foreign longer", "Foreign same-size"]);
        assert!(stopped.stopped_by.is_some() && get(&target, "new").await.is_none());

        let done = run(job.clone()).await;
        assert_eq!(rows(&bench, &done), ["Compared equal", "Changed longer", "Changed same-size"]);
        assert_eq!((done.changes.replaced_foreign, done.changes.taken_over), (2, 1));

        // An agent without the journal knows Fluvial's files by their contents.
        write(&root, "new", b"OURS", 0o644, 6);
        let elsewhere = CopyJob { id: "another agent".into(), ..mirror(&source, &target, Some(&done)) };
        let again = run(with_rules(keeping, elsewhere.clone())).await;
        assert_eq!((again.is_complete(), rows(&bench, &again)), (true, vec![]));

        put(&target, "equal", b"THEM", &none).await;
        let next = CopyJob { id: elsewhere.id, ..mirror(&source, &target, Some(&again)) };
        assert_eq!(rows(&bench, &run(with_rules(keeping, next.clone())).await), ["Foreign equal"]);
        assert_eq!(rows(&bench, &run(next).await), ["Changed equal"]);
    }
}

// A pass removes old files after it has written the new ones, or first with `--delete-before`.
#[tokio::test(flavor = "multi_thread")]
async fn removals_can_come_first_and_renames_still_cost_nothing() {
    let minio = Minio::start();
    let bench = Bench::new();
    let root = bench.path("source");
    let source = local(&bench.path("source"));
    let proxy = Proxy::start(minio.port, |_| Act::Pass);
    let target = minio.location_at(proxy.port, "mirror");
    write(&root, "dumps/old", b"old dump", 0o644, 1);
    write(&root, "dumps/before", b"1", 0o644, 1);
    sync(&bench, &source, &target).await;
    fs::rename(root.join("dumps/before"), root.join("after")).unwrap();
    fs::remove_dir_all(root.join("dumps")).unwrap();
    write(&root, "new", b"new dump", 0o644, 2);
    proxy.asked.lock().unwrap().clear();
    let rules = MirrorRules { delete_before: true, ..MirrorRules::default() };
    let done = copy(with_rules(rules, mirror(&source, &target, None)), bench.context()).await.unwrap();
    assert_eq!((counts(&done), done.bytes_copied), ([1, 0, 1, 1, 0], 8));
    let asked = proxy.asked.lock().unwrap();
    let at = |request: &str| asked.iter().position(|asked| asked.starts_with(request)).unwrap();
    assert!(at("DELETE /bucket/mirror/dumps/old") < at("PUT /bucket/mirror/new"), "{asked:?}");
}

// If the way from the source has a price, a dry run reads a sample of at most a hundredth of the bytes and at most 4
// MiB. It suggests `--through` if the sample compresses.
#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_samples_at_most_a_hundredth_and_four_mebibytes() {
    static SAMPLED_BYTES: AtomicU64 = AtomicU64::new(0);
    fn halved(slice: Bytes) -> u64 {
        SAMPLED_BYTES.fetch_add(slice.len() as u64, Ordering::SeqCst);
        slice.len() as u64 / 2
    }

    for (size, percent) in [(400_000_u64, None), (1_000_000, Some(50)), (500_000_000, Some(50))] {
        let bench = Bench::new();
        fs::create_dir(bench.path("source")).unwrap();
        fs::File::create(bench.path("source/sparse")).unwrap().set_len(size).unwrap();
        let pass = mirror(&local(&bench.path("source")), &local(&bench.path("mirror")), None);
        let plan = copy(CopyJob { dry_run: true, sampler: Some(halved), ..pass }, bench.context()).await.unwrap();
        let sampled = SAMPLED_BYTES.swap(0, Ordering::SeqCst);
        assert!(sampled <= (size / 100).min(4 << 20), "{sampled} of {size} bytes");
        assert_eq!(plan.traffic.unwrap().relayed_percent, percent, "{size} bytes");
    }
}
