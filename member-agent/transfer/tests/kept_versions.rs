//! Tests of the earlier versions that a mirror keeps: which files a pass sets aside, how they are read back, and what
//! maintenance removes or takes over.

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use fluvial_base::manifest::hash::{Digest, Root};
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::access::location::Location;
use fluvial_stores::backend::TargetState;
use fluvial_stores::backend::readonly::Source as _;
use fluvial_transfer::copy::{CopyJob, CopyReport, copy};
use fluvial_transfer::kept::{Inventory, Keep, maintain};

use crate::support::azurite::Azurite;
use crate::support::kept::{area_of, assert_readable, open};
use crate::support::*;

const LARGE: u64 = 9 << 20;

fn keep(target: &Location, roots: &[Root]) -> Keep {
    Keep { area: area_of(target), roots: roots.to_vec() }
}

async fn sync(bench: &Bench, target: &Location, roots: &[Root]) -> CopyReport {
    let job = CopyJob { keep: Some(keep(target, roots)), ..mirror(&local(&bench.path("source")), target, None) };
    copy(job, bench.context()).await.unwrap()
}

// Before a pass replaces or removes a file of a kept version, it saves the file under its digest in
// `STORAGE/.fluvial-versions/`. Equal contents are saved once, and count in the Storage's `usedBytes`.
#[tokio::test(flavor = "multi_thread")]
async fn only_differing_contents_are_set_aside_handed_over_and_collected() {
    let minio = Minio::start();
    let azurite = Azurite::start();
    let disk = Bench::new();
    let places = [minio.location("m"), azurite.location("m"), local(&disk.path("m"))];
    for (target, other) in places.iter().zip(places.iter().cycle().skip(1)) {
        let bench = Bench::new();
        let source = bench.path("source");
        let blocks = bench.blocks();
        for (name, data) in [("same", "same"), ("touched", "touched"), ("edited", "1"), ("twin", "1"), ("empty", "")] {
            write(&source, name, data.as_bytes(), 0o644, 1);
        }
        write(&source, "large", &bytes(1, LARGE as usize), 0o644, 1);
        let first = sync(&bench, target, &[]).await.root;
        let reader = open(first, target, &blocks);
        assert_readable(&reader, first, &blocks).await;

        write(&source, "touched", b"touched", 0o600, 2);
        write(&source, "edited", b"22", 0o644, 1);
        write(&source, "large", &bytes(2, LARGE as usize), 0o644, 1);
        ["twin", "empty"].into_iter().for_each(|name| fs::remove_file(source.join(name)).unwrap());
        let second = sync(&bench, target, &[first]).await.root;
        write(&source, "edited", b"333", 0o644, 1);
        let third = sync(&bench, target, &[first, second]).await;
        assert_eq!(
            third.inventory,
            Some(Inventory { bytes: LARGE + 3, versions: vec![(first, None), (second, None)] })
        );
        assert_readable(&reader, first, &blocks).await;

        let successor = Location { uri: format!("{}-next", other.uri), ..other.clone() };
        let base = copy(job("next", local(&source), successor.clone()), bench.context()).await.unwrap().root;
        let displaced = (&bench.journal(), 0);
        let taken =
            maintain(&permit(&area_of(&successor)).await, &[first], base, &[reader], &blocks, displaced).await.unwrap();
        assert_eq!(taken, Inventory { bytes: LARGE + 1, versions: vec![(first, None)] });
        assert_readable(&open(first, &successor, &blocks), first, &blocks).await;

        assert_eq!(
            maintain(&permit(&area_of(target)).await, &[second], base, &[], &blocks, displaced).await.unwrap().bytes,
            2
        );
        assert_readable(&open(second, target, &blocks), second, &blocks).await;
        maintain(&permit(&area_of(target)).await, &[], base, &[], &blocks, displaced).await.unwrap();
        assert_eq!(area_of(target).open_in_place().unwrap().target_state().await.unwrap(), TargetState::Absent);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_reader_finds_a_file_that_was_emptied_or_shortened() {
    let minio = Minio::start();
    let azurite = Azurite::start();
    let disk = Bench::new();
    for target in [minio.location("m"), azurite.location("m"), local(&disk.path("m"))] {
        let bench = Bench::new();
        let source = bench.path("source");
        let blocks = bench.blocks();
        let files = [("emptied", ""), ("shortened", "s")];
        files.iter().for_each(|(name, _)| write(&source, name, name.as_bytes(), 0o644, 1));
        let first = sync(&bench, &target, &[]).await.root;
        let reader = open(first, &target, &blocks);
        assert_readable(&reader, first, &blocks).await;

        files.iter().for_each(|(name, data)| write(&source, name, data.as_bytes(), 0o644, 1));
        sync(&bench, &target, &[first]).await;
        assert_readable(&reader, first, &blocks).await;
    }
}

// Before a pass replaces or removes a file of a kept version, it saves the file under its digest in
// `STORAGE/.fluvial-versions/`. If that fails for a tag or a rule, the file stays unchanged and the pass fails. Equal
// contents are saved once, and count in the Storage's `usedBytes`.
#[tokio::test(flavor = "multi_thread")]
async fn a_file_is_replaced_only_once_it_is_set_aside_and_a_lost_one_is_named() {
    let bench = Bench::new();
    let source = bench.path("source");
    let target = local(&bench.path("m"));
    let area = bench.path("m-area");
    ["a", "b"].into_iter().for_each(|name| write(&source, name, name.repeat(3).as_bytes(), 0o644, 1));
    let first = sync(&bench, &target, &[]).await.root;
    ["a", "b"].into_iter().for_each(|name| write(&source, name, b"new", 0o644, 2));

    fs::write(&area, "in the way").unwrap();
    assert!(!sync(&bench, &target, &[first]).await.is_complete());
    assert_eq!(fs::read(bench.path("m/a")).unwrap(), b"aaa");
    fs::remove_file(&area).unwrap();

    fs::write(bench.path("m/b"), "BBB").unwrap();
    let inode = fs::metadata(bench.path("m/a")).unwrap().ino();
    let inventory = sync(&bench, &target, &[first]).await.inventory;
    assert_eq!(inventory, Some(Inventory { bytes: 3, versions: vec![(first, Some("b".into()))] }));
    assert_eq!(fs::metadata(area.join(Digest::of(b"aaa").to_string())).unwrap().ino(), inode);
    assert_eq!(fs::metadata(area).unwrap().mode() & 0o777, 0o700);
    let reader = open(first, &target, &bench.blocks());
    for length in [1, 3] {
        reader.read(&RelativePath::parse("b").unwrap(), None, 0, length).await.unwrap_err();
    }
}
