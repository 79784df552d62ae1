//! Damage in complete files, and the proof that a cached file is a bucket's object.

use super::*;

const MIB: usize = 1 << 20;

fn path(text: &str) -> RelativePath {
    RelativePath::parse(text).unwrap()
}

/// Loads one file with `contents` into a new cache. Returns the cache, the request and the path of the cached file.
async fn loaded(bed: &Bed, contents: &[u8]) -> (NodeCache, CacheRequest, PathBuf) {
    bed.write("a", contents, 1);
    let request = bed.request("set", bed.version(&["a"], true));
    let engine = open_cache(&bed.engine_directory(), &bed.blocks, &[("SSD", 1 << 30)]);
    engine.prepare(&request).await.unwrap();
    engine.load(&request).await.unwrap();
    (engine, request, files_below(&bed.engine_directory().join("SSD/objects")).remove(0))
}

/// Flips a bit as a disk would, without changing the file's time.
fn rot(cached: &Path, offset: usize) {
    let mut contents = fs::read(cached).unwrap();
    let time = cached.metadata().unwrap().modified().unwrap();
    contents[offset] ^= 1;
    overwrite(cached, &contents);
    fs::File::open(cached).unwrap().set_modified(time).unwrap();
}

#[tokio::test]
async fn a_checked_read_of_a_damaged_block_removes_the_file() {
    for (size, is_from_earlier_release) in [(1000, false), (3 * MIB + 5, false), (3 * MIB + 5, true)] {
        let bed = Bed::new(open);
        let contents = (0..size).map(|at| (at % 251) as u8).collect::<Vec<_>>();
        let (mut engine, request, cached) = loaded(&bed, &contents).await;
        if is_from_earlier_release {
            engine.stop().await;
            drop(engine);
            overwrite(&cached, &contents);
            let index = bed.engine_directory().join("index.db");
            let old = "DROP TRIGGER forget_checksums; DROP TABLE checksums; DROP TABLE verifications;
                       ALTER TABLE objects DROP COLUMN tag; ALTER TABLE objects DROP COLUMN checked";
            let durability = fluvial_transfer::records::database::Durability::Later;
            let database =
                fluvial_transfer::records::checked_database::CheckedDatabase::open_or_reset(&index, durability, "");
            database.unwrap().execute_batch(old).unwrap();
            engine = open_cache(&bed.engine_directory(), &bed.blocks, &[("SSD", 1 << 30)]);
            engine.prepare(&request).await.unwrap();
            assert!(crate::is_untouched(&fs::File::open(&cached).unwrap()));
        }
        let checked = engine.open("uid-set", request.root, &path("a")).await.unwrap().checked.unwrap();
        assert_eq!(checked.read(size as u64 - 700, 9999).unwrap(), contents[size - 700..]);

        rot(&cached, size - 1);
        if size > MIB {
            assert_eq!(checked.read(70_000, 100_000).unwrap(), contents[70_000..170_000], "other blocks are intact");
        }
        checked.read(size as u64 - 2, 1).unwrap_err();
        assert!(!cached.exists());
        assert_eq!(engine.damage().borrow()["uid-set"], 1);
        engine.load(&request).await.unwrap();
        assert_eq!(fs::read(&cached).unwrap(), contents);
    }
}

// Promise: mounts/background-check
#[tokio::test]
async fn a_file_that_was_written_to_is_verified_when_it_is_opened() {
    let bed = Bed::new(open);
    let (engine, request, cached) = loaded(&bed, b"12345").await;
    for (contents, is_kept) in [(b"12345", true), (b"54321", false)] {
        overwrite(&cached, contents);
        assert_eq!(engine.open_complete("uid-set", request.root, &path("a")).await.unwrap().is_some(), is_kept);
    }
}

#[tokio::test]
async fn a_verification_runs_once_for_each_request() {
    let bed = Bed::new(open);
    let (engine, _, cached) = loaded(&bed, b"12345").await;
    let verify = async |request| {
        engine.verify("uid-set", request).await.unwrap();
        let found = engine.status("uid-set").await.unwrap().unwrap().verification.unwrap();
        (found.files, found.damaged, found.damaged_paths)
    };
    assert_eq!(verify("first").await, (1, 0, vec![]));
    rot(&cached, 2);
    assert_eq!(verify("first").await, (1, 0, vec![]));
    assert_eq!(verify("second").await, (1, 1, vec!["a".to_owned()]));
    assert_eq!(verify("third").await, (0, 0, vec![]));
}

// A writable mount never takes a cached file for a changed object, even one of the same size and time.
#[tokio::test]
async fn a_file_stands_for_an_object_only_if_the_tag_proves_it() {
    let bed = Bed::new(open);
    let (engine, ..) = loaded(&bed, b"12345").await;
    for (size, tag, is_served) in [
        (5, "827ccb0eea8a706c4c34a16891f84e7b-2-5", false),
        (5, "827ccb0eea8a706c4c34a16891f84e7b-5", true),
        (5, "01cfcd4f6b8770febfb40cb906715822-5", false),
        (6, "827ccb0eea8a706c4c34a16891f84e7b-6", false),
    ] {
        assert_eq!(engine.open_object("uid-set", &path("a"), size, tag).await.unwrap().is_some(), is_served, "{tag}");
    }
}
