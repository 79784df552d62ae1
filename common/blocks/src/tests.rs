//! Storing, removing, migrating and salvaging blocks.

use super::*;

fn blocks(count: usize) -> Vec<Vec<u8>> {
    (0..count).map(|number| format!("block {number} ").repeat(1 + number % 30).into_bytes()).collect()
}

fn hashes(blocks: &[Vec<u8>]) -> Vec<BlockHash> {
    blocks.iter().map(|block| BlockHash::of(block)).collect()
}

/// Counts how many of `blocks` are in the database, and asserts that each of those has the right contents.
fn present(database: &BlockDatabase, blocks: &[Vec<u8>]) -> usize {
    let has = |block: &&Vec<u8>| {
        database.get(&BlockHash::of(block)).unwrap().inspect(|found| assert_eq!(found.data, **block)).is_some()
    };
    blocks.iter().filter(has).count()
}

fn names(directory: &Path) -> Vec<String> {
    let mut names: Vec<_> =
        fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

#[test]
fn blocks_count_for_their_first_owner_and_their_removal_frees_space() {
    let folder = tempfile::tempdir().unwrap();
    let database = BlockDatabase::open(folder.path(), Access::Exclusive).unwrap();
    let all = blocks(6000);
    assert_eq!(present(&database, &all[..1]), 0);
    assert!(names(folder.path()).is_empty());
    database.put(&all, "a").unwrap();
    database.put(&all[..10], "b").unwrap();
    assert!(database.bytes_of("a").unwrap() > all.concat().len() as u64);
    assert_eq!(database.bytes_of("b").unwrap(), 0);

    let earlier = SystemTime::now() - Duration::from_secs(60);
    database.touch(&hashes(&all[1..]), earlier).unwrap();
    let mut unused = 0;
    database.for_each(|_, used| unused += usize::from(used <= earlier)).unwrap();
    assert_eq!(unused, all.len() - 1);
    assert_eq!(database.remove(&hashes(&all), earlier).unwrap(), unused);
    assert_eq!(present(&database, &all), 1);
    assert!(database.bytes_of("a").unwrap() < 100);
    assert!(fs::metadata(folder.path().join(FILE)).unwrap().len() < 50_000);
}

#[test]
fn files_of_an_earlier_release_are_moved_into_the_database_despite_an_interruption() {
    let folder = tempfile::tempdir().unwrap();
    let all = blocks(600);
    for block in &all {
        let name = BlockHash::of(block).to_string();
        fs::create_dir_all(folder.path().join(&name[..2])).unwrap();
        fs::write(folder.path().join(&name[..2]).join(&name[2..]), block).unwrap();
    }
    let damaged = BlockHash::of(&all[0]).to_string();
    fs::write(folder.path().join(&damaged[..2]).join(&damaged[2..]), "other").unwrap();
    fs::write(folder.path().join(&damaged[..2]).join(".0123"), "half").unwrap();
    fs::write(folder.path().join("unfinished-0123"), "half").unwrap();
    fs::create_dir(folder.path().join("scans")).unwrap();
    let database = BlockDatabase::open(folder.path(), Access::Shared).unwrap();
    let reader = BlockDatabase::open(folder.path(), Access::Reader).unwrap();

    let batches = std::cell::Cell::new(0);
    let interrupted = |blocks: &[Vec<u8>]| {
        if batches.replace(batches.get() + 1) == 50 {
            Err(io::ErrorKind::StorageFull.into())
        } else {
            database.put(blocks, "")
        }
    };
    files::move_all(folder.path(), &interrupted).unwrap_err();
    assert!((1..599).contains(&present(&reader, &all)));

    assert!(database.move_files().unwrap() > 0);
    assert_eq!(present(&reader, &all), 599);
    assert_eq!(names(folder.path()), [FILE, "blocks.db-shm", "blocks.db-wal", "scans"]);
}

#[test]
fn damage_anywhere_loses_at_most_some_blocks_and_they_can_be_put_again() {
    let original = tempfile::tempdir().unwrap();
    let all = blocks(200);
    BlockDatabase::open(original.path(), Access::Exclusive).unwrap().put(&all, "a").unwrap();
    let intact = fs::read(original.path().join(FILE)).unwrap();
    let after = |bytes: &[u8]| {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join(FILE), bytes).unwrap();
        let database = BlockDatabase::open(folder.path(), Access::Exclusive).unwrap();
        let left = present(&database, &all);
        database.put(&all, "a").unwrap();
        assert_eq!(present(&database, &all), all.len());
        left
    };
    // Damage each SQLite page in two places: at offset 0, which holds the page's type, and at 4000, among its rows.
    for page in 1..intact.len() / 4096 {
        for offset in [0, 4000] {
            let mut bytes = intact.clone();
            bytes[page * 4096 + offset] ^= 1;
            let left = after(&bytes);
            // Most blocks must survive, unless the damage is in page 2, which is the root of the SQLite table of
            // blocks.
            assert!(left >= 150 || page == 2, "{left} blocks are left after a flip at {offset} of page {page}");
        }
    }
    assert!(after(&intact[..intact.len() - 4096]) >= 150);
    assert_eq!(after(&[]), 0);
    assert_eq!(after(&intact[1..]), 0);
}

// The readable blocks of a damaged database are copied into a new one, but only if that leaves 1 GiB free, or a quarter
// of a small disk. Until then they are read from `damaged.db`, and the log says how much space is missing.
#[test]
fn a_damaged_database_is_read_in_place_until_there_is_room_to_salvage_it() {
    let folder = tempfile::tempdir().unwrap();
    let all = blocks(2000);
    let open = || BlockDatabase::open(folder.path(), Access::Exclusive).unwrap();
    open().put(&all, "a").unwrap();
    let mut bytes = fs::read(folder.path().join(FILE)).unwrap();
    let page = bytes.windows(11).position(|window| window == b"block 1000 ").unwrap() / 4096;
    bytes[page * 4096] = 0;
    fs::write(folder.path().join(FILE), &bytes).unwrap();

    let full = BlockDatabase { room: |_| Ok(1000), ..open() };
    let left = present(&full, &all);
    assert!((1900..2000).contains(&left), "{left}");
    full.finish_repair().unwrap();
    full.put(&[b"new"], "a").unwrap();
    assert_eq!(full.remove(&[BlockHash::of(b"new")], SystemTime::now() + Duration::from_secs(60)).unwrap(), 1);
    drop(full);
    assert_eq!(names(folder.path()), [FILE, DAMAGED]);
    assert!(fs::metadata(folder.path().join(FILE)).unwrap().len() < 50_000);

    open().finish_repair().unwrap();
    assert_eq!(names(folder.path()), [FILE, SALVAGED]);
    assert!(present(&open(), &all) >= left);
}

#[test]
fn an_io_error_counts_as_full_if_no_other_file_fits_either() {
    let directory = tempfile::tempdir().unwrap();
    let database = BlockDatabase::open(directory.path(), Access::Exclusive).unwrap();
    let error = rusqlite::Error::SqliteFailure(rusqlite::ffi::Error::new(rusqlite::ffi::SQLITE_IOERR_WRITE), None);
    assert_eq!(database.failure(&error).kind(), io::ErrorKind::Other);
    std::os::unix::fs::symlink("/dev/full", directory.path().join(SPACE_PROBE)).unwrap();
    assert_eq!(database.failure(&error).kind(), io::ErrorKind::StorageFull);
    assert_eq!(names(directory.path()), [""; 0]);
}

// A deleted dataset's manifests leave the disk within a minute. Manifests stay longer during a hub snapshot, after a
// restart, and if reading them all takes more than a few seconds.
// Promise: hubs/freed-space
#[test]
fn removing_many_large_blocks_keeps_the_log_small() {
    let folder = tempfile::tempdir().unwrap();
    let database = BlockDatabase::open(folder.path(), Access::Exclusive).unwrap();
    let all: Vec<Vec<u8>> = (0..=255).map(|byte| vec![byte; 100_000]).collect();
    all.chunks(8).for_each(|blocks| database.put(blocks, "a").unwrap());
    database.shrink().unwrap();
    // All later blocks must move to the front of the file.
    let (unused, kept) = all.split_at(128);
    let log_bytes = || fs::metadata(folder.path().join("blocks.db-wal")).unwrap().len();
    std::thread::scope(|scope| {
        let removal = scope.spawn(|| database.remove(&hashes(unused), SystemTime::now()).unwrap());
        while !removal.is_finished() {
            assert!(log_bytes() < 2 * MOST_LOG_BYTES);
            std::thread::yield_now();
        }
    });
    assert_eq!((log_bytes(), present(&database, kept)), (0, 128));
    assert!(fs::metadata(folder.path().join(FILE)).unwrap().len() < 14_000_000);
}
