//! Tests the cost of backups and restores by counting operations, so that results do not depend on the machine's speed.

use std::fs;

use fluvial_backup::{Restore, Save, save};

use crate::support::{Bench, describe, files_below, noise};

/// Backs up and restores `directories` directories of `files_in_each` distinct small files, and returns how many blobs
/// the restore read.
async fn blob_reads(bench: &Bench, directories: usize, files_in_each: usize) -> u64 {
    let name = format!("{directories}-{files_in_each}");
    let source = bench.path("source").join(&name);
    for directory in 0..directories {
        fs::create_dir_all(source.join(directory.to_string())).unwrap();
        for file in 0..files_in_each {
            fs::write(source.join(format!("{directory}/{file}")), format!("{directory} {file}")).unwrap();
        }
    }
    bench.save(&source).await.unwrap();
    let restored = bench.run_restore(Restore { streams: 16, ..bench.restore_job(&name, "latest", &[]) }).await.unwrap();
    assert_eq!(describe(&bench.path(&name)), describe(&source));
    restored.blob_reads
}

// A restore decodes each directory once, and then works from a list on disk.
#[tokio::test(flavor = "multi_thread")]
async fn a_restore_reads_each_directory_and_each_file_once() {
    let bench = Bench::new().await;
    let base = blob_reads(&bench, 1, 1).await;
    assert_eq!(blob_reads(&bench, 1, 300).await - base, 299);
    assert_eq!(blob_reads(&bench, 1, 600).await - base, 599);
    assert_eq!(blob_reads(&bench, 200, 2).await - base, 199 + 399);
}

// Files and packs take no more than a copy's share of the agent's `--memory`, but at least 40 MiB. The largest
// directory comes on top, with up to 1 KiB for each entry, and for a moment 128 MiB to derive the key from the
// password.
#[tokio::test(flavor = "multi_thread")]
async fn a_backup_with_little_memory_writes_small_packs() {
    let bench = Bench::new().await;
    for number in 0..24 {
        fs::write(bench.path(&format!("source/{number}")), noise(number, 500_000)).unwrap();
    }
    let job = Save { memory: Some(21 << 20), ..bench.job(&bench.path("source")) };
    save(job, &bench.blocks, Default::default(), Default::default()).await.unwrap();
    let packs = files_below(&bench.path("repository/data"));
    let sizes: Vec<_> = packs.iter().map(|pack| pack.metadata().unwrap().len()).collect();
    assert!(sizes.len() >= 3 && sizes.iter().all(|size| *size < 5 << 20), "{sizes:?}");
}
