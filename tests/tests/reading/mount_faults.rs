//! Mounts under faults: sources that fail or return corrupt data, cache disks that are full, read-only or lose power,
//! and random kills. Readers may block, but never see a wrong byte.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use fluvial_simulation::random::{Random, number, seed};
use fluvial_tests::federation::{DEADLINE, Federation, Up};
use fluvial_tests::machines::disk::Disk;
use fluvial_tests::machines::proxy::{Fault, Plan, Proxy};
use fluvial_tests::mount::{HomeKind, Mounted, Signal, kill, mount_processes, peak, signal, writable_dataset};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;

/// Kills per run, unless `FLUVIAL_KILLS` is set.
const KILLS: u64 = 10;
/// The agent's memory limit in the memory tests.
const AGENT_PEAK: u64 = 192 << 20;
/// Maximum memory of a mount process.
const MOUNT_PEAK: u64 = 128 << 20;

// Promise: mounts/source-outage
#[test]
fn readers_do_not_notice_a_source_that_fails_now_and_then() {
    let minio = Minio::start();
    minio.create_bucket("data");
    let faults = [
        ("e500", Plan { fault: Fault::Status(500), every: 3 }),
        ("e503", Plan { fault: Fault::Status(503), every: 2 }),
        ("e429", Plan { fault: Fault::Status(429), every: 2 }),
        ("cut", Plan { fault: Fault::Truncate, every: 3 }),
        ("dropped", Plan { fault: Fault::Drop, every: 3 }),
        ("slow", Plan { fault: Fault::Slow, every: 1 }),
    ];
    let contents = tree::bytes(21, 21_000_001);
    for (name, _) in &faults {
        minio.put_object("data", name, &contents);
    }
    let proxy = Proxy::start(&minio.endpoint);
    let up = Up::start(1, &["a"]);
    up.api.s3_dataset_at("set", "data", &minio, &proxy.endpoint);
    let mount = Mounted::new(&up.api, "set", up.folder().join("mount"));
    for (name, plan) in faults {
        proxy.set(Some(plan));
        assert!(fs::read(mount.directory.join(name)).unwrap() == contents, "wrong bytes with fault {name}");
        assert!(proxy.hits() > 0, "fault {name} was never injected");
    }
    up.api.fluvial(&["unmount", mount.directory.to_str().unwrap()]).unwrap();
}

#[test]
fn source_403_fails_reads_immediately_but_not_permanently() {
    let minio = Minio::start();
    minio.create_bucket("data");
    minio.put_object("data", "file", b"contents");
    let proxy = Proxy::start(&minio.endpoint);
    let up = Up::start(1, &["a"]);
    up.api.s3_dataset_at("set", "data", &minio, &proxy.endpoint);
    let mount = Mounted::new(&up.api, "set", up.folder().join("mount"));
    proxy.set(Some(Plan { fault: Fault::Status(403), every: 1 }));

    let refused = fs::read(mount.directory.join("file")).unwrap_err();

    assert_eq!(refused.raw_os_error(), Some(5), "{refused}");
    assert!(proxy.hits() > 0);
    proxy.set(None);
    assert_eq!(fs::read(mount.directory.join("file")).unwrap(), b"contents");
    up.api.fluvial(&["unmount", mount.directory.to_str().unwrap()]).unwrap();
}

#[test]
fn an_open_file_is_read_with_a_rotated_key() {
    let mut minio = Minio::start();
    minio.create_bucket("data");
    let contents = tree::bytes(1, 9 << 20);
    minio.put_object("data", "file", &contents);
    let up = Up::start(1, &["a"]);
    up.api.s3_dataset("set", "data", &minio);
    let mount = Mounted::new(&up.api, "set", up.folder().join("mount"));
    let open = File::open(mount.directory.join("file")).unwrap();

    minio.rotate_key();
    let secret = up.api.kubectl(&["get", "secrets", "--output=name"]).unwrap();
    let patch = serde_json::json!({ "stringData": { "secret_access_key": minio.secret_key } }).to_string();
    up.api.kubectl(&["patch", secret.trim(), "--type=merge", "--patch", &patch]).unwrap();

    let mut read = vec![0; contents.len()];
    wait_for(DEADLINE, "the new key to be used", || open.read_exact_at(&mut read, 0));
    assert!(read == contents);
    drop(open);
    mount.end(&up.api);
}

// While the agent is down, a handled SIGTERM, SIGHUP, SIGABRT, SIGALRM, SIGUSR1 or SIGUSR2 interrupts a waiting read
// too. Only a fatal signal interrupts a page fault.
//
// Signals interrupt a call even if their handler has `SA_RESTART`. Only a fatal signal interrupts a write, `close` or
// `fsync`. A pod with a sidecar needs `shareProcessNamespace` for a waiting process to be killed.
// Promise: mounts/killed-reader
#[test]
fn killed_readers_and_writers_exit_while_agent_and_store_are_down() {
    let minio = Minio::start();
    minio.create_bucket("data");
    minio.put_object("data", "unopened", b"contents");
    minio.put_object("data", "large", &tree::bytes(1, 20 << 20));
    let mut federation = Federation::start(1, &["m"]);
    federation.api.s3_dataset("read", "data", &minio);
    writable_dataset(&federation.api, HomeKind::Bucket, "ReadWriteMany", federation.folder(), Some(&minio));
    let mounts = [("read", "ro"), ("set", "rw")]
        .map(|(dataset, at)| Mounted::new(&federation.api, dataset, federation.folder().join(at)));
    // Python runs its handler only once the call has been interrupted. The handler then raises the signal again.
    let handles_sigterm = "exec python3 -I -c 'from signal import *; \
        signal(SIGTERM, lambda *_: (signal(SIGTERM, SIG_DFL), raise_signal(SIGTERM))); open(\"ro/unopened\")'";
    // Each case is a shell setup command, run before the fault, and the call that then hangs.
    let cases = [
        (":", "exec cat ro/unopened", Signal::SIGKILL),
        (":", "exec cat ro/unopened", Signal::SIGTERM),
        ("exec 3<ro/large; [ -t 3 ]", "exec dd iflag=direct bs=1M skip=19 <&3", Signal::SIGKILL),
        // `dd` handles SIGINT: after EINTR it prints its totals and raises the signal again.
        (":", "exec env --default-signal=INT dd if=ro/unopened", Signal::SIGINT),
        (":", handles_sigterm, Signal::SIGTERM),
        (":", "exec stat rw/first", Signal::SIGKILL),
        (":", "exec ls rw", Signal::SIGKILL),
        ("exec >rw/closed; echo new; [ -t 1 ]", "exec >&-", Signal::SIGKILL),
        // This shell is killed while it has a file open, and hangs when its exit flushes that file.
        ("exec >rw/open; echo new", "kill -TERM $$", Signal::SIGTERM),
    ];
    let callers = cases.map(|(before, call, fatal)| {
        // The shell signals that it is ready by its trace on standard error, because a redirection would flush standard
        // output.
        let mut command = Command::new("sh");
        command.arg("-c").arg(format!("{before}; set -x; read line; {call}")).current_dir(federation.folder());
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        child.stderr.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        (child, call, fatal)
    });
    federation.kill_member("m");
    minio.hang();

    for (mut child, call, fatal) in callers {
        drop(child.stdin.take());
        if !call.starts_with("kill") {
            wait_for(DEADLINE, &format!("`{call}` to wait for the mount"), || {
                let function = fs::read_to_string(format!("/proc/{}/wchan", child.id())).unwrap();
                if function.contains("request_wait") || function.contains("fuse") { Ok(()) } else { Err(function) }
            });
            signal(child.id(), fatal);
        }
        // The process exits in about 0.2 s. The longer deadline allows for a busy machine.
        let ended = wait_for(Duration::from_secs(10), call, || child.try_wait().unwrap().ok_or("it has not exited"));
        assert_eq!(ended.signal(), Some(fatal as i32), "{call}");
    }

    minio.resume();
    assert!(!federation.log("member-m").contains("ioctl"));
    federation.run_member("m");
    assert_eq!(fs::read(mounts[0].directory.join("unopened")).unwrap(), b"contents");
    assert_eq!(fs::read(mounts[1].directory.join("closed")).unwrap(), b"new\n");
    for mount in mounts {
        mount.end(&federation.api);
    }
}

// Promise: mounts/verification
/// Migrates the dataset first so that its files have digests, then reads them through the fault proxy.
#[test]
fn corrupt_source_data_is_detected_by_digest() {
    let minio = Minio::start();
    minio.create_bucket("data");
    let proxy = Proxy::start(&minio.endpoint);
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = up.folder().join("source");
    fs::create_dir(&source).unwrap();
    let contents = tree::bytes(3, 700_000);
    fs::write(source.join("file"), &contents).unwrap();
    api.path_dataset("set", &source);
    api.s3_storage_at("store", "a", "data", &minio, &proxy.endpoint);
    api.fluvial(&["migrate", "set", "--to", "store", "--mode", "move", "--wait", "--timeout", "60s"]).unwrap();
    fs::remove_dir_all(&source).unwrap();
    let mount = Mounted::new(api, "set", up.folder().join("mount"));
    proxy.set(Some(Plan { fault: Fault::WrongByte, every: 1 }));

    let refused = fs::read(mount.directory.join("file"));

    assert!(proxy.hits() > 0, "the read did not go through the proxy");
    assert_eq!(refused.unwrap_err().raw_os_error(), Some(5));
    proxy.set(None);
    assert!(fs::read(mount.directory.join("file")).unwrap() == contents);
    api.fluvial(&["unmount", mount.directory.to_str().unwrap()]).unwrap();
}

#[test]
fn a_cache_that_is_full_or_read_only_fails_no_reader() {
    let minio = Minio::start();
    minio.create_bucket("data");
    let contents = tree::bytes(31, 20_000_001);
    for name in ["full", "read-only"] {
        minio.put_object("data", name, &contents);
    }
    let small = tree::bytes(32, 50_000);
    for number in 0..300 {
        minio.put_object("data", &format!("small/{number}"), &small);
    }
    let mut federation = Federation::start(1, &[]);
    let disk = Disk::new(federation.folder().join("disk"), federation.folder().join("tier"), 64);
    // The tier's quota exceeds the disk's size.
    federation.member_arguments = vec!["--tier".to_owned(), format!("SSD={}/cache:1Gi", disk.text())];
    federation.add_member("m");
    federation.api.s3_dataset("set", "data", &minio);
    let mount = Mounted::new(&federation.api, "set", federation.folder().join("mount"));
    let read = |name: &str| fs::read(mount.directory.join(name)).unwrap();

    disk.set_read_only(true);
    assert!(read("read-only") == contents, "read with a read-only cache disk");
    let logged = |text: &str| federation.log("member-m").matches(text).count();
    let skips = logged("the tier is skipped");
    assert!(skips > 0, "no write to the cache disk was attempted");
    disk.set_read_only(false);
    // After a backoff, the tier is used again.
    let mut numbers = 0..300;
    wait_for(DEADLINE, "the cache to be used again", || {
        // Read a new file each time, to bypass the kernel's cache.
        assert!(read(&format!("small/{}", numbers.next().unwrap())) == small);
        let found = federation.api.get("cachelocation", "set.m").unwrap_or_default();
        if found["status"]["cachedBytes"].as_u64() > Some(0) { Ok(()) } else { Err(found["status"].to_string()) }
    });
    disk.fill();
    assert!(read("full") == contents, "read with a full cache disk");
    assert_eq!((logged("the cache disk is too full"), logged("the tier is skipped")), (1, skips));
    federation.api.fluvial(&["unmount", mount.directory.to_str().unwrap()]).unwrap();
}

// Promise: clusters/memory-limit
#[test]
fn memory_is_bounded_with_a_huge_file_and_many_readers() {
    memory_of_64_readers(100 << 30, "256Mi");
}

// Promise: clusters/memory-limit
#[test]
fn memory_is_bounded_while_a_large_file_is_cached() {
    // The whole file fits in the tier.
    memory_of_64_readers(1 << 30, "2Gi");
}

/// Runs 64 readers on a sparse file of `size` bytes, with a tier of size `capacity`.
fn memory_of_64_readers(size: u64, capacity: &str) {
    let mut federation = Federation::start(1, &[]);
    let source = federation.folder().join("source");
    fs::create_dir(&source).unwrap();
    let file = File::create(source.join("large")).unwrap();
    file.set_len(size).unwrap();
    // At 64 offsets of the sparse file, write the offset itself, so that readers can verify what they read.
    let marks: Vec<u64> = (0..64).map(|number| number * (size / 64) + 12_345).collect();
    for mark in &marks {
        file.write_all_at(&mark.to_le_bytes(), *mark).unwrap();
    }
    drop(file);
    let tier = format!("SSD={}:{capacity}", federation.folder().join("tier").display());
    federation.member_arguments =
        ["--tier", &tier, "--memory", &format!("{}Mi", AGENT_PEAK >> 20)].map(str::to_owned).into();
    federation.add_member("m");
    federation.api.path_dataset("set", &source);
    let mount = Mounted::new(&federation.api, "set", federation.folder().join("mount"));
    let path = mount.directory.join("large");
    assert_eq!(path.metadata().unwrap().len(), size);

    std::thread::scope(|scope| {
        for mark in &marks {
            let path = &path;
            scope.spawn(move || {
                let file = File::open(path).unwrap();
                let mut buffer = vec![0; 1 << 20];
                let zeros = vec![0; 1 << 20];
                for piece in 0..12 {
                    file.read_exact_at(&mut buffer, mark + (piece << 20)).unwrap();
                    let (first, rest) = if piece == 0 { buffer.split_at(8) } else { buffer.split_at(0) };
                    assert!(first.is_empty() || first == mark.to_le_bytes(), "at {mark}");
                    assert!(rest == &zeros[..rest.len()], "at {mark}, piece {piece}");
                }
            });
        }
    });

    let agent = peak(federation.member_process("m"));
    let mounts: Vec<u64> = mount_processes(federation.folder()).into_iter().map(peak).collect();
    eprintln!("peak memory: agent {} MiB, mount {} MiB", agent >> 20, mounts[0] >> 20);
    assert!(agent < AGENT_PEAK, "the agent's memory peaked at {agent} bytes");
    assert!(mounts.iter().all(|bytes| *bytes < MOUNT_PEAK), "the mount process's memory peaked at {mounts:?} bytes");
    federation.api.fluvial(&["unmount", mount.directory.to_str().unwrap()]).unwrap();
}

/// Reads and verifies random ranges. Retries on errors and panics on wrong bytes.
fn verify_for_ever(directory: &Path, files: &[Vec<u8>], seed: u64, stop: &AtomicBool, right: &AtomicU64) {
    let mut random = Random::new(seed);
    let mut buffer = vec![0; 100_000];
    while !stop.load(Ordering::Relaxed) {
        let which = usize::try_from(random.below(files.len() as u64)).unwrap();
        let contents = &files[which];
        let offset = usize::try_from(random.below((contents.len() - buffer.len()) as u64)).unwrap();
        let read = File::open(directory.join(which.to_string()))
            .and_then(|file| file.read_exact_at(&mut buffer, offset as u64));
        match read {
            Ok(()) => {
                assert!(buffer == contents[offset..offset + buffer.len()], "wrong bytes in {which} at {offset}");
                right.fetch_add(1, Ordering::Relaxed);
            }
            // Both processes died, or the power was cut: wait for recovery.
            Err(_) => std::thread::sleep(Duration::from_millis(5)),
        }
    }
}

/// Mounts the bucket `data`, with all the agent's files, including a tier of size `capacity`, on a disk of `mib` MiB.
fn mounted_from_a_disk(minio: &Minio, mib: u64, capacity: &str) -> (Federation, Disk, Mounted) {
    let mut federation = Federation::start(1, &[]);
    let disk = Disk::new(federation.folder().join("disk"), federation.member_dir("m"), mib);
    federation.member_arguments = vec!["--tier".to_owned(), format!("SSD={}/tier:{capacity}", disk.text())];
    federation.add_member("m");
    federation.api.s3_dataset("set", "data", minio);
    let mount = Mounted::new(&federation.api, "set", federation.folder().join("mount"));
    (federation, disk, mount)
}

#[test]
fn files_of_a_killed_mount_process_use_space_only_while_open() {
    let minio = Minio::start();
    minio.create_bucket("data");
    let contents = tree::bytes(31, 6_000_001);
    for number in 0..12 {
        minio.put_object("data", &number.to_string(), &contents);
    }
    let (mut federation, disk, mount) = mounted_from_a_disk(&minio, 256, "40Mi");
    let file = |number: u32| mount.directory.join(number.to_string());
    let read_all = |numbers: std::ops::Range<u32>| {
        for number in numbers {
            assert!(fs::read(file(number)).unwrap() == contents, "wrong bytes in {number}");
        }
    };
    // Once read, the first files are cached and opened by passthrough. They fill the tier.
    read_all(0..12);
    let before = disk.nameless_mib();
    read_all(0..2);
    let open: Vec<File> = (0..2).map(|number| File::open(file(number)).unwrap()).collect();
    for round in 0..3 {
        let killed = mount_processes(federation.folder());
        killed.iter().copied().for_each(kill);
        wait_for(DEADLINE, "a new mount process", || {
            let now = mount_processes(federation.folder());
            if now.iter().any(|process| !killed.contains(process)) { Ok(()) } else { Err(now) }
        });
        read_all(2..3);
        if round == 1 {
            // Kill the agent only now that the new mount process has taken over. During the handover, that would leave
            // no process holding the mount.
            federation.kill_member("m");
            federation.run_member("m");
        }
        // Open files stay readable while the cache evicts others.
        // Readers would keep the part that is cached, but a load of other files has to evict.
        let paths = [0, 1].map(|number| format!("--path=/{}", 6 + 2 * round + number));
        let load = || federation.api.fluvial_with(&["load", "set", "--cluster=m", "--wait"], &paths);
        wait_for(DEADLINE, "the load", load);
        read_all(2..12);
        let mut some = vec![0; 4096];
        for file in &open {
            file.read_exact_at(&mut some, 5_000_000).unwrap();
            assert!(some == contents[5_000_000..5_004_096]);
        }
    }
    // Open files stay linked, except those evicted while no process pinned them.
    wait_for(DEADLINE, "only open files to be retained", || {
        let kept = disk.nameless_mib().saturating_sub(before);
        if kept <= 12 { Ok(()) } else { Err((kept, disk.use_of())) }
    });
    drop(open);
    let killed = mount_processes(federation.folder());
    killed.into_iter().for_each(kill);
    read_all(0..1);
    wait_for(DEADLINE, "all space to be released", || {
        let kept = disk.nameless_mib().saturating_sub(before);
        if kept <= 1 { Ok(()) } else { Err((kept, disk.use_of())) }
    });
    federation.api.fluvial(&["unmount", mount.directory.to_str().unwrap()]).unwrap();
}

// Promise: mounts/partial-files
#[test]
fn random_kills_never_give_a_reader_a_wrong_byte() {
    let kills = number("FLUVIAL_KILLS").unwrap_or(KILLS);
    let seed = seed();
    println!("seed {seed}: FLUVIAL_SEED={seed} FLUVIAL_KILLS={kills} cargo nextest run -p fluvial-tests wrong_byte");
    let mut random = Random::new(seed);
    let minio = Minio::start();
    minio.create_bucket("data");
    let files: Arc<Vec<Vec<u8>>> = Arc::new((0..24).map(|number| tree::bytes(100 + number, 6_000_001)).collect());
    for (number, contents) in files.iter().enumerate() {
        minio.put_object("data", &number.to_string(), contents);
    }
    // The disk's power can be cut; half of the files fit, and it is full at times.
    let (mut federation, disk, mount) = mounted_from_a_disk(&minio, 128, "72Mi");
    let stop = Arc::new(AtomicBool::new(false));
    let right = Arc::new(AtomicU64::new(0));
    let readers: Vec<_> = (0..3)
        .map(|number| {
            let stop = stop.clone();
            let right = right.clone();
            let files = files.clone();
            let directory = mount.directory.clone();
            std::thread::spawn(move || verify_for_ever(&directory, &files, seed ^ number, &stop, &right))
        })
        .collect();
    let mut counts = [0; 4];
    for round in 0..kills {
        std::thread::sleep(Duration::from_millis(random.below(700)));
        let kind = usize::try_from(random.below(4)).unwrap();
        counts[kind] += 1;
        match kind {
            0 => mount_processes(federation.folder()).into_iter().for_each(kill),
            1 => {
                federation.kill_member("m");
                federation.run_member("m");
            }
            2 => {
                minio.hang();
                std::thread::sleep(Duration::from_millis(random.below(500)));
                minio.resume();
            }
            _ => {
                disk.cut_power();
                federation.kill_member("m");
                disk.start_again_without(|| {
                    mount_processes(federation.folder()).into_iter().for_each(kill);
                    // A real power loss also drops the mount, which holds files of the disk open.
                    let _ = Command::new("umount").arg("-l").arg(&mount.directory).output();
                });
                federation.run_member("m");
            }
        }
        let aim = right.load(Ordering::Relaxed) + 20;
        wait_for(DEADLINE, &format!("reads to succeed again after round {round}, kind {kind}"), || {
            assert!(
                !readers.iter().any(std::thread::JoinHandle::is_finished),
                "a reader saw wrong bytes (seed {seed})"
            );
            let now = right.load(Ordering::Relaxed);
            let ended = federation.ended("m");
            if now >= aim { Ok(()) } else { Err((now, ended, federation.last_log_lines("member-m"), disk.use_of())) }
        });
    }
    stop.store(true, Ordering::Relaxed);
    for reader in readers {
        reader.join().expect("a reader saw wrong bytes");
    }
    let [mounts, agents, sources, power] = counts;
    println!("killed: mount {mounts}, agent {agents}, source {sources}, power {power}; {right:?} reads were correct");
    let unmounted = federation.api.fluvial(&["unmount", mount.directory.to_str().unwrap()]);
    unmounted.unwrap_or_else(|error| {
        panic!("{error}: {:?} {:?}", federation.ended("m"), federation.last_log_lines("member-m"))
    });
}
