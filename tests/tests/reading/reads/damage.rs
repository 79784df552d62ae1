//! A bit changes in a cache or in a copy. Readers get the right bytes or an error that names the cause.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use fluvial_tests::bed::{bed_bin, free_port};
use fluvial_tests::federation::{DEADLINE, Federation, Process, Up};
use fluvial_tests::machines::proxy::Proxy;
use fluvial_tests::mount::Mounted;
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;

use super::client::{Settings, request};
use super::{DATASETS, LARGE, cat, write};

/// The only file of the size [`LARGE`] below a directory, if there is one.
fn large_file(directory: &Path) -> Option<PathBuf> {
    let mut paths = fs::read_dir(directory).ok()?.map(|entry| entry.unwrap().path());
    paths.find_map(|path| {
        if path.is_dir() { large_file(&path) } else { (path.metadata().ok()?.len() == LARGE as u64).then_some(path) }
    })
}

/// The offset of the byte that [`rot`] changes.
const ROTTEN: u64 = 5_000_000;

/// Flips a bit as a disk would, without changing the file's time.
fn rot(directory: &Path) {
    let file = File::options().read(true).write(true).open(large_file(directory).unwrap()).unwrap();
    let time = file.metadata().unwrap().modified().unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, ROTTEN).unwrap();
    file.write_all_at(&[byte[0] ^ 1], ROTTEN).unwrap();
    file.set_modified(time).unwrap();
}

/// An agent `a` with these arguments, and the dataset `set` with the file `large`.
fn fleet(arguments: &[&str]) -> (Federation, Vec<u8>) {
    let mut federation = Federation::start(1, &[]);
    federation.member_arguments = arguments.iter().map(ToString::to_string).collect();
    federation.add_member("a");
    federation.api.wait_until("cluster", "a", "/status/state", |state| state == "Ready");
    let source = federation.folder().join("source");
    let large = tree::bytes(1, LARGE);
    write(&source, "large", &large);
    federation.api.path_dataset("set", &source);
    (federation, large)
}

#[track_caller]
fn until_repaired(objects: &Path, contents: &[u8]) {
    wait_for(DEADLINE, "the cache to fetch the file again", || {
        let found = large_file(objects).and_then(|path| fs::read(path).ok());
        if found.as_deref() == Some(contents) { Ok(()) } else { Err("damaged or missing") }
    });
}

// An agent verifies what it reads from its cache for the S3 endpoint, the hub or another node. It replaces a damaged
// file, and the read goes on from the source or a copy.
//
// `fluvial verify NAME` also reads the dataset's cached files. Damaged ones are fetched again, and the command exits
// with 1, unless `--repair` has waited for that.
//
// Verifying caches needs the right to patch the dataset, and skips external engines and clusters that are not Ready.
// Scheduled verifications and the SDK's `verify` read only copies.
#[test]
fn reads_and_verify_find_damage_in_a_cache() {
    let (federation, large) = fleet(&["--s3-listen", "127.0.0.1:0"]);
    let api = &federation.api;
    let objects = federation.member_dir("a").join("cache/objects");
    api.run("placement create near --dataset set --cluster a --wait");

    let s3 = Settings::of(api, &["set", "--cluster=a"]);
    for read in [&(|| cat(api, "set", "large")) as &dyn Fn() -> Vec<u8>, &|| s3.get("set/large").unwrap()] {
        rot(&objects);
        assert!(read() == large);
        until_repaired(&objects, &large);
    }
    assert!(federation.log("member-a").contains("a cached file is damaged"));

    assert!(api.run("verify set").contains("cache in a: intact (1 file"));
    rot(&objects);
    let output = api.command().args(["verify", "set"]).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.code() == Some(1) && printed.contains("1 damaged") && printed.contains("large"),
        "{output:?}"
    );
    until_repaired(&objects, &large);
    rot(&objects);
    api.run("verify set --repair");
    assert!(fs::read(large_file(&objects).unwrap()).unwrap() == large);
}

// A program keeps a damaged file until it closes it, and so do others that open it on the same mount meanwhile.
// Promise: mounts/background-check
#[test]
fn the_background_check_repairs_what_the_kernel_reads() {
    let (federation, large) = fleet(&["--check-cache-every", "1s"]);
    let api = &federation.api;
    let objects = federation.member_dir("a").join("cache/objects");
    api.run("placement create near --dataset set --cluster a --wait");
    let mount = Mounted::new(api, "set", federation.folder().join("mount"));
    assert!(fs::read(mount.directory.join("large")).unwrap() == large);
    rot(&objects);
    until_repaired(&objects, &large);
    assert!(fs::read(mount.directory.join("large")).unwrap() == large);
    mount.end(api);
}

// A file with the wrong digest is fetched again from another copy. A reader gets the right bytes or an error, and must
// then open the file again. If no copy is intact, the error of a download names the damaged copy.
#[test]
fn a_damaged_copy_is_named_and_another_is_read() {
    // Damage each of the two copies in turn, because either may be the one that is read first.
    for (damaged, intact) in [("one", "two"), ("two", "one")] {
        let (federation, large) = fleet(&[]);
        let api = &federation.api;
        let folder = federation.folder();
        for storage in ["one", "two"] {
            api.path_storage(storage, "a", &folder.join(storage));
            api.run(&format!("sync set --to {storage} --wait"));
        }
        api.run("dataset tag set v1");
        fs::remove_dir_all(folder.join("source")).unwrap();
        let target = folder.join("downloaded");
        let download = || api.fluvial(&["dataset", "cp", "set@v1:large", target.to_str().unwrap(), "--force"]);
        rot(&folder.join(damaged));
        download().unwrap();
        assert!(fs::read(&target).unwrap() == large);
        let mount = Mounted::new(api, "set@v1", folder.join("mount"));
        assert!(fs::read(mount.directory.join("large")).unwrap() == large);
        mount.end(api);
        wait_for(DEADLINE, "the cache to go", || large_file(&federation.member_dir("a")).map_or(Ok(()), Err));

        rot(&folder.join(intact));
        let refusal = download().unwrap_err();
        assert!(refusal.contains("copy in one") && refusal.contains("fluvial verify --repair"), "{refusal}");
    }
}

/// Reads the 100 bytes at `offset` from a URL. Returns the status if that fails.
fn range(url: &str, offset: u64) -> Result<Vec<u8>, u16> {
    let range = format!("bytes={offset}-{}", offset + 99);
    let response = wait_for(DEADLINE, "the server", || request("GET", url, &[("range", &range)]));
    if response.status() == 206 { Ok(response.into_body()) } else { Err(response.status().as_u16()) }
}

// Range hashes:
//
// A file's digest is the root of a tree of BLAKE3 hashes. The agent that copies a file keeps the hash of each MiB, and
// other agents get them from it, so a checked range is rounded to whole MiBs. If no connected agent has the hashes, the
// first range waits until the whole file has been read once.
// Promise: mounts/checked-ranges
#[test]
fn a_damaged_range_of_a_copy_is_refused_or_read_from_another_copy() {
    // With the small tier, the file does not fit into the cache.
    for (storages, quota) in
        [(&["one"][..], "1Gi"), (&["one"], "1Mi"), (&["one", "two"], "1Gi"), (&["two", "one"], "1Mi")]
    {
        let tier = tempfile::tempdir().unwrap();
        let tier = format!("--tier=SSD={}:{quota}", tier.path().display());
        let (federation, large) = fleet(&["--s3-listen", "127.0.0.1:0", &tier]);
        let (api, folder) = (&federation.api, federation.folder());
        for storage in storages {
            api.path_storage(storage, "a", &folder.join(storage));
            api.run(&format!("sync set --to {storage} --wait"));
        }
        api.run("dataset tag set v1");
        fs::remove_dir_all(folder.join("source")).unwrap();
        rot(&folder.join("one"));
        let right = |offset: u64| large[offset as usize..][..100].to_vec();
        let at_damage = (storages.len() > 1).then(|| right(ROTTEN));

        let port = free_port();
        let mut proxy = Command::new(bed_bin("kubectl"));
        proxy.args(["proxy", &format!("--port={port}"), "--kubeconfig"]).arg(&api.kubeconfig);
        let _proxy = Process::start(&mut proxy, &folder.join("proxy.log"));
        let hub = format!("http://127.0.0.1:{port}{DATASETS}/set/file?path=large");
        for url in [hub, Settings::of(api, &["set", "--cluster=a"]).url("GET", "set/large")] {
            assert_eq!(range(&url, ROTTEN), at_damage.clone().ok_or(409), "{storages:?} {url}");
            assert_eq!(range(&url, 7), Ok(right(7)), "{storages:?} {url}");
        }
        let mount = Mounted::new(api, "set@v1", folder.join("mount"));
        let read = |offset: u64| {
            let mut data = vec![0; 100];
            File::open(mount.directory.join("large")).unwrap().read_exact_at(&mut data, offset).ok().map(|()| data)
        };
        assert_eq!(read(ROTTEN), at_damage, "{storages:?} {quota}");
        assert_eq!(read(7), Some(right(7)), "{storages:?} {quota}");
        mount.end(api);
    }
}

// A checked range is rounded to whole MiBs, and takes no further request to the store. If no agent has the file's range
// hashes, the first range waits until the whole file has been read once. If another node copied that part of the file,
// the first range also reads the part, usually 8 MiB.
//
// The hashes are in `blocks/range-hashes.db`, for the last 16 TiB or so, and nothing is added to the copy. Other agents
// get them through the hub, from the agent of a cluster that has one of the dataset's copies or sources, and check them
// against the digest. Nobody has them if an earlier release wrote the copy, or its agent is away. A range of a very
// large file can then time out, but the agent reads on, so a later attempt succeeds. A download of the whole file does
// not wait, because it is checked at its end.
#[test]
fn a_checked_range_costs_one_request_for_whole_mibs_in_any_cluster() {
    const MIB: u64 = 1 << 20;
    let minio = Minio::start();
    minio.create_bucket("data");
    let proxy = Proxy::start(&minio.endpoint);
    let up = Up::start(1, &["a", "b"]);
    let api = &up.api;
    let source = up.folder().join("source");
    let files = [("single", 3 << 20), ("parts", 64 << 20), ("forgotten", 16 << 20)];
    let files = files.map(|(name, size)| (name, tree::bytes(size as u64, size)));
    files.iter().for_each(|(name, contents)| write(&source, name, contents));
    api.run(&format!("dataset create set --mount {} --cluster a --wait", source.display()));
    api.s3_storage_at("store", "a", "data", &minio, &proxy.endpoint);
    api.put_off_health_checks("store");
    api.run("migrate set --to store --mode move --wait");
    fs::remove_dir_all(&source).unwrap();

    // Returns the requests and the MiBs, rounded, that a range takes from the store.
    let cost = |cluster: &str, (name, contents): &(&str, Vec<u8>), offset: u64| {
        let url = Settings::of(api, &["set", "--cluster", cluster]).url("GET", &format!("set/{name}"));
        let (requests, bytes) = (proxy.requests(), proxy.bytes());
        assert_eq!(range(&url, offset).unwrap(), contents[offset as usize..][..100]);
        (proxy.requests() - requests, (proxy.bytes() - bytes + MIB / 2) / MIB)
    };
    api.until_described("set");
    for cluster in ["a", "b"] {
        for file in &files[..2] {
            // The first range may also look the object up.
            let first = cost(cluster, file, 7);
            assert!(matches!(first, (1 | 2, 1)), "{cluster} {}: {first:?}", file.0);
            assert_eq!(cost(cluster, file, MIB + 7), (1, 1), "{cluster} {}", file.0);
            assert_eq!(cost(cluster, file, 2 * MIB - 7), (1, 2), "{cluster} {}", file.0);
        }
    }
    // No agent has the hashes of a copy that an earlier release wrote.
    fs::remove_file(up.folder().join("data/members/a/blocks/range-hashes.db")).unwrap();
    assert!(matches!(cost("b", &files[2], 7), (5 | 6, 17)));
    assert_eq!(cost("b", &files[2], 9 * MIB), (1, 1));
}
