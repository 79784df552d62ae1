//! Large files of an engine, which the kernel reads without the mount process.

use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use fluvial_tests::mount::{Mounted, kill, mount_processes};
use fluvial_tests::wait::wait_for;
use fluvial_tests::{engines, tree};
use serde_json::json;

use super::fleet::{DEADLINE, Fleet, local_volume};

const SIZE: usize = 4 << 20;

/// The bytes that the mount processes below a folder have read.
fn bytes_forwarded(folder: &Path) -> usize {
    let of = |pid| fs::read_to_string(format!("/proc/{pid}/io")).ok()?.split_whitespace().nth(1)?.parse::<usize>().ok();
    mount_processes(folder).into_iter().map(|pid| of(pid).unwrap()).sum()
}

// Fluvial's mount forwards to the engine's, with passthrough for files over 128 KiB on Linux 6.9 and later. Attributes
// and names may lag by 0.1 s, but `open` sees the current file.
#[test]
fn readers_bypass_the_mount_process_beside_writers_and_across_restarts() {
    let fleet = Fleet::start(&["a"]);
    let folder = fleet.federation.folder();
    let dataset = local_volume(&fleet, "volume", &format!("sqlite3://{}/meta.db", folder.display()));
    fleet.serve("volume", &dataset, "JuiceFSRuntime", &json!({}));
    let mounted = fleet.mount("volume", "a");
    let file = mounted.directory.join("file");
    let contents = tree::bytes(1, SIZE);
    let assert_bypassed = |file: &Path| {
        // Retry, because the kernel releases the last writer's handle in the background.
        wait_for(DEADLINE, "a read by passthrough", || {
            let before = fs::metadata(file).map(|_| bytes_forwarded(folder))?;
            assert!(fs::read(file)? == contents);
            if bytes_forwarded(folder) < before + SIZE / 16 { Ok(()) } else { Err(std::io::Error::other("forwarded")) }
        });
    };
    fs::write(&file, &contents).unwrap();
    assert_bypassed(&file);

    let reader = File::open(&file).unwrap();
    let mut word = [0; 4];
    File::options().append(true).open(&file).unwrap().write_all(b"more").unwrap();
    reader.read_exact_at(&mut word, SIZE as u64).unwrap();
    assert_eq!(&word, b"more");
    fs::write(&file, "less").unwrap();
    assert_eq!(fs::read(&file).unwrap(), b"less");

    // Replace the file directly in the engine, bypassing the dataset's mount, as another node would.
    let own = engines::own_mount(folder).unwrap();
    fs::write(own.join("new"), &contents).unwrap();
    fs::rename(own.join("new"), own.join("file")).unwrap();
    assert_bypassed(&file);
    reader.read_exact_at(&mut word, 0).unwrap();
    assert_eq!(&word, b"less");

    let of_old_client = File::open(&file).unwrap();
    fleet.kill("volume", "client");
    fleet.until("volume", |status| status["engines"][0]["ready"] == true);
    assert_bypassed(&file);

    let of_old_process = File::open(&file).unwrap();
    let killed = mount_processes(folder);
    killed.iter().copied().for_each(kill);
    wait_for(DEADLINE, "a successor", || {
        mount_processes(folder).pop().filter(|pid| !killed.contains(pid)).ok_or("none")
    });
    assert_bypassed(&file);
    drop((reader, of_old_client, of_old_process));
    wait_for(DEADLINE, "the engine to have no open file", || {
        let stats = fs::read_to_string(own.join(".jfs.stats")).unwrap();
        let handles = stats.lines().find_map(|line| line.strip_prefix("juicefs_fuse_open_handlers ")).unwrap();
        // Two handles may remain: the statistics file and the top directory.
        if handles.parse::<u32>().unwrap() <= 2 { Ok(()) } else { Err(handles.to_owned()) }
    });

    let read_only = Mounted::with(&fleet.api, "volume", folder.join("read-only"), &["--read-only"]);
    let file = read_only.directory.join("file");
    let reader = File::open(&file).unwrap();
    assert_eq!(fs::write(&file, "").unwrap_err().kind(), ErrorKind::ReadOnlyFilesystem);
    assert_bypassed(&file);
    drop(reader);
    fleet.remove("juicefsruntimes");
}
