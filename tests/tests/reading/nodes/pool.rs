//! The caches of a cluster's nodes as one cache. A proxy counts what the store sends.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use fluvial_simulation::random::{Random, seed};
use fluvial_tests::federation::{DEADLINE, Federation};
use fluvial_tests::machines::proxy::{Fault, Plan, Proxy};
use fluvial_tests::mount::{Mounted, Signal, signal};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::steps::s3_options_at;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use serde_json::Value;

use super::wait_for_nodes;

const MIB: usize = 1 << 20;
const AMPLE: usize = 1 << 30;
/// The name of the cluster, which also stands for its agent's machine.
const AGENT: &str = "a";

/// A cluster whose machines have caches of one size, and the dataset `set` in a bucket.
struct Bed {
    /// By machine.
    mounts: BTreeMap<String, Mounted>,
    federation: Federation,
    proxy: Proxy,
    minio: Minio,
    files: BTreeMap<String, Vec<u8>>,
    cache_bytes: usize,
    machines: usize,
}

impl Bed {
    /// Starts the cluster's agent and these nodes. The dataset has files of these sizes.
    fn start(nodes: &[&str], cache_bytes: usize, sizes: &[usize]) -> Self {
        let minio = Minio::start();
        minio.create_bucket("data");
        let proxy = Proxy::start(&minio.endpoint);
        let federation = Federation::start(1, &[]);
        let (mounts, files) = Default::default();
        let mut bed = Self { mounts, federation, proxy, minio, files, cache_bytes, machines: 1 };
        for (number, size) in sizes.iter().enumerate() {
            bed.put(&format!("{number:03}"), tree::bytes(number as u64, *size));
        }
        bed.federation.add_member_with_cache(AGENT, cache_bytes);
        for node in nodes {
            bed.join(node);
        }
        let create = ["dataset", "create", "set", "--mount", "s3://data", "--read-contents", "false", "--wait"];
        bed.federation.api.fluvial_with(&create, &s3_options_at(&bed.minio, &bed.proxy.endpoint)).unwrap();
        bed
    }

    fn put(&mut self, name: &str, contents: Vec<u8>) {
        self.minio.put_object("data", name, &contents);
        self.files.insert(name.to_owned(), contents);
    }

    fn bytes(&self) -> u64 {
        self.files.values().map(|contents| contents.len() as u64).sum()
    }

    fn join(&mut self, node: &str) {
        self.federation.add_node_with_cache(AGENT, node, self.cache_bytes);
        self.machines += 1;
        wait_for_nodes(&self.federation, self.machines);
    }

    /// Kills a node with its mount.
    fn kill(&mut self, node: &str) {
        self.mounts.remove(node).into_iter().for_each(|mount| mount.end(&self.federation.api));
        self.federation.kill_node(node);
        self.machines -= 1;
        wait_for_nodes(&self.federation, self.machines);
    }

    /// Asks a node to stop, and waits until it has left the cluster.
    fn drain(&mut self, node: &str) {
        self.mounts.remove(node).into_iter().for_each(|mount| mount.end(&self.federation.api));
        signal(self.federation.member_process(node), Signal::SIGTERM);
        self.machines -= 1;
        wait_for_nodes(&self.federation, self.machines);
        self.federation.kill_node(node);
    }

    fn place(&self) {
        self.federation.api.run("placement create near --dataset set --cluster a --wait --timeout 2m");
    }

    /// Waits until the cache is `Ready` with all files, and each machine has reported some of them.
    fn until_ready(&self) {
        self.federation.api.wait_until("cachelocation", "set.a", "/status", |status| {
            let nodes = status["nodes"].as_array().cloned().unwrap_or_default();
            let holders = nodes.iter().filter(|node| node["media"][0]["cachedBytes"].as_u64() > Some(0));
            status["phase"] == "Ready"
                && status["cachedBytes"].as_u64() == Some(self.bytes())
                && (nodes.len(), holders.count()) == (self.machines, self.machines)
        });
    }

    fn mount(&mut self, machines: &[&str]) {
        for &machine in machines {
            self.mounts.insert(machine.to_owned(), self.federation.mount_on("set", AGENT, machine));
        }
    }

    /// Adds a file, and waits until all mounts show the new version.
    fn add_version(&mut self, name: &str, contents: Vec<u8>) {
        self.put(name, contents);
        self.federation.api.run("dataset rescan set --wait");
        for mount in self.mounts.values() {
            wait_for(DEADLINE, "the new version", || mount.directory.join(name).metadata().map(drop));
        }
    }

    /// Reads and compares all files on each of these machines at once, in shuffled orders. Returns the bytes that the
    /// store has sent since the last call.
    fn epoch(&self, machines: &[&str], seed: u64) -> u64 {
        let files = &self.files;
        std::thread::scope(|scope| {
            for (number, machine) in (0_u64..).zip(machines) {
                let directory = &self.mounts[*machine].directory;
                scope.spawn(move || read_shuffled(directory, files, seed * 100 + number));
            }
        });
        self.proxy.take_bytes()
    }

    fn end(self) {
        for mount in self.mounts.into_values() {
            mount.end(&self.federation.api);
        }
    }
}

/// Reads and compares all files, in the order that `seed` chooses.
fn read_shuffled(directory: &Path, files: &BTreeMap<String, Vec<u8>>, seed: u64) {
    let mut random = Random::of_run(seed);
    let mut files: Vec<_> = files.iter().collect();
    files.sort_by_cached_key(|_| random.below(1 << 30));
    for (name, contents) in files {
        let path = directory.join(name);
        let mut file = File::open(&path).unwrap_or_else(|error| panic!("open {}: {error}", path.display()));
        let mut found = Vec::new();
        file.read_to_end(&mut found).unwrap_or_else(|error| panic!("read {}: {error}", path.display()));
        assert!(found == *contents, "wrong bytes in {}", path.display());
        // A real dataset would not stay in the page cache.
        posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED).unwrap();
    }
}

/// Small files, and some of several parts and of several ranges.
fn mixed_sizes() -> Vec<usize> {
    [vec![50_000; 12], vec![3 * MIB; 2], vec![17 * MIB + 1]].concat()
}

// Each 8 MiB of a file has an owner, which fetches it for all, whatever the version. An owner first asks up to five
// nodes that are likely to have the bytes, or up to 64 if the source has lost the file. A source that is no bucket is
// looked up before the nodes are asked, for up to 3 s. Nodes share bytes without a digest only if they are of the same
// ETag.
// Promise: clusters/cache-sharing
#[test]
fn new_nodes_read_a_cached_version_while_its_source_hangs_or_is_overwritten() {
    let mut bed = Bed::start(&[], AMPLE, &mixed_sizes());
    bed.mount(&[AGENT]);
    assert_eq!(bed.epoch(&[AGENT], 1), bed.bytes());
    for node in ["n1", "n2"] {
        bed.join(node);
    }
    bed.mount(&["n1", "n2"]);
    let requests = bed.proxy.requests();

    bed.minio.hang();
    bed.epoch(&["n1"], 2);
    bed.minio.resume();
    for name in bed.files.keys() {
        bed.minio.put_object("data", name, b"overwritten");
    }
    bed.epoch(&["n2"], 3);

    assert_eq!(bed.proxy.requests(), requests);
    bed.end();
}

// New nodes and versions fetch nothing that a node has already.
// Promise: clusters/cache-sharing
#[test]
fn a_new_version_costs_only_its_new_file() {
    let mut bed = Bed::start(&["n1"], AMPLE, &mixed_sizes());
    bed.mount(&[AGENT, "n1"]);
    assert_eq!(bed.epoch(&[AGENT], 1), bed.bytes());
    bed.add_version("new", b"four".to_vec());
    assert_eq!(bed.epoch(&["n1"], 2), 4);
    bed.end();
}

// A node that sends nothing for a second is passed over until it answers again. One that waits for a slow source says
// so, and is given a minute.
#[test]
fn readers_wait_for_an_owner_with_a_slow_store_but_not_for_a_stopped_one() {
    let machines = [AGENT, "n1", "n2"];
    let mut bed = Bed::start(&machines[1..], AMPLE, &[8 * MIB]);
    bed.mount(&machines);
    bed.proxy.set(Some(Plan { fault: Fault::Slow, every: 1 }));
    assert_eq!(bed.epoch(&machines, 1), bed.bytes());
    assert!(bed.proxy.hits() > 0);
    bed.proxy.set(None);

    bed.add_version("new", tree::bytes(9, 3 * MIB));
    let stopped = bed.federation.member_process("n2");
    signal(stopped, Signal::SIGSTOP);
    assert_eq!(bed.epoch(&machines[..2], 2), 3 * MIB as u64);
    // The readers are done before the cluster's agent has given up on the node.
    let nodes = bed.federation.api.get("cluster", AGENT).unwrap()["status"]["nodes"].clone();
    assert_eq!(nodes.as_array().map(Vec::len), Some(3));
    signal(stopped, Signal::SIGCONT);
    bed.end();
}

// A worker keeps the ranges that it owns. Its copies of other files take only free space, give way first, and are made
// only of files of up to 8 MiB or a quarter of its cache.
// Promise: clusters/pool
#[test]
fn three_nodes_with_room_for_45_percent_each_serve_the_later_epochs() {
    let machines = [AGENT, "n1", "n2"];
    let mut bed = Bed::start(&machines[1..], 18_000_000, &[100_000; 400]);
    bed.mount(&machines);
    let first = bed.epoch(&machines, 1);
    assert!(first <= bed.bytes() / 10 * 11, "the first epoch took {first} of {} bytes", bed.bytes());
    for seed in 2..4 {
        let later = bed.epoch(&machines, seed);
        assert!(later <= bed.bytes() / 20, "epoch {seed} took {later} of {} bytes", bed.bytes());
    }
    let is_cached = |bytes: &Value| bytes.as_u64() >= Some(bed.bytes() / 100 * 95);
    bed.federation.api.wait_until("cachelocation", "set.a", "/status/cachedBytes", is_cached);
    bed.end();
}

// Promise: clusters/pool
#[test]
fn a_file_that_is_larger_than_a_node_is_fetched_once_and_outlasts_a_version() {
    let machines = [AGENT, "n1", "n2"];
    let mut bed = Bed::start(&machines[1..], 70 * MIB, &[72 * MIB + 9]);
    bed.mount(&machines[..2]);
    assert_eq!(bed.epoch(&[AGENT], 1), bed.bytes());
    bed.add_version("new", b"four".to_vec());
    assert_eq!(bed.epoch(&["n1"], 2), 4);
    bed.end();
}

// Promise: clusters/pool
#[test]
fn an_open_spread_file_stays_readable_after_a_new_version_has_replaced_it() {
    let mut bed = Bed::start(&["n1", "n2"], 40 * MIB, &[41 * MIB]);
    bed.place();
    bed.until_ready();
    bed.mount(&["n1"]);
    let mut file = File::open(bed.mounts["n1"].directory.join("000")).unwrap();
    let old = bed.files["000"].clone();

    bed.put("000", b"shorter".to_vec());
    bed.add_version("new", b"four".to_vec());
    bed.until_ready();

    let mut found = Vec::new();
    file.read_to_end(&mut found).unwrap();
    assert!(found == old);
    drop(file);
    bed.end();
}

/// 52 MiB, with a file that is larger than the nodes of 24 MiB. Three of those can be given 64 MiB.
fn spread_sizes() -> Vec<usize> {
    [vec![25 * MIB], vec![MIB / 4; 108]].concat()
}

// A nearly full pool may need another node before its shares can move.
// Promise: clusters/shares
#[test]
fn a_load_that_fits_only_the_pool_is_fetched_once_and_a_larger_one_is_refused() {
    let machines = [AGENT, "n1", "n2"];
    let mut bed = Bed::start(&machines[1..], 24 * MIB, &spread_sizes());
    bed.mount(&machines);
    let api = bed.federation.api.clone();

    api.run("load set --name fits --wait");
    assert_eq!(bed.proxy.take_bytes(), bed.bytes());
    let progress = api.get("dataload", "fits").unwrap()["status"]["progress"].clone();
    assert_eq!([progress["bytesDone"].as_u64(), progress["bytesTotal"].as_u64()], [Some(bed.bytes()); 2]);
    assert_eq!(bed.epoch(&machines, 1), 0);

    bed.add_version("large", tree::bytes(999, 20 * MIB));
    api.fluvial(&["load", "set", "--name", "exceeds", "--wait"]).unwrap_err();
    let status = api.get("dataload", "exceeds").unwrap()["status"].to_string();
    assert!(status.contains(&format!("no room for {} bytes: the caches of the 3 workers", bed.bytes())), "{status}");
    assert_eq!(bed.proxy.take_bytes(), 0);
    bed.end();
}

// Shares move when a node joins, and 10 s after one has left. A node unpins its old share only once the others have
// theirs. A cluster reports the sum of its nodes' shares as cached, or its fullest node if that is more.
// Promise: clusters/shares
#[test]
fn a_placement_is_spread_and_follows_the_nodes() {
    let mut bed = Bed::start(&["n1", "n2"], 24 * MIB, &spread_sizes());
    bed.place();
    bed.until_ready();
    assert_eq!(bed.proxy.take_bytes(), bed.bytes());

    bed.join("n3");
    bed.until_ready();
    assert_eq!(bed.proxy.take_bytes(), 0, "the new node gets its share from the others");

    let lost = bed.federation.cached_on("n1");
    bed.kill("n1");
    bed.until_ready();
    let fetched = bed.proxy.take_bytes();
    assert!(fetched <= lost, "{fetched} bytes were fetched, and the dead node had {lost}");
    bed.mount(&["n3"]);
    assert_eq!(bed.epoch(&["n3"], 1), 0);
    bed.end();
}

// Promise: clusters/shares
#[test]
fn nodes_that_readers_have_filled_make_room_for_a_new_version() {
    let machines = [AGENT, "n1", "n2"];
    let mut bed = Bed::start(&machines[1..], 24 * MIB, &[MIB / 4; 160]);
    bed.place();
    bed.until_ready();
    bed.mount(&machines);
    bed.epoch(&machines, 1);

    for number in 0..40 {
        bed.put(&format!("new-{number}"), tree::bytes(1000 + number, MIB / 4));
    }
    bed.add_version("last", b"four".to_vec());

    bed.until_ready();
    assert_eq!(bed.proxy.take_bytes(), 10 * MIB as u64 + 4);
    bed.end();
}

// After SIGTERM, a node hands its placed files over. It gives up after 10 s without progress, and after 20 s in a pod
// or 5 minutes on a host.
// Promise: clusters/hand-over
#[test]
fn a_draining_node_hands_over_the_last_bytes_of_a_placed_version() {
    let mut bed = Bed::start(&["n1", "n2", "n3"], 24 * MIB, &spread_sizes());
    bed.place();
    bed.until_ready();
    bed.mount(&[AGENT]);
    for name in bed.files.keys() {
        bed.minio.put_object("data", name, b"overwritten");
    }
    let requests = bed.proxy.requests();

    bed.drain("n2");

    bed.until_ready();
    bed.epoch(&[AGENT], 1);
    assert_eq!(bed.proxy.requests(), requests);
    bed.end();
}

#[test]
fn a_node_mounts_a_model_by_name() {
    let bed = Bed::start(&["n1"], AMPLE, &[1000, 3 * MIB]);
    let api = &bed.federation.api;
    api.run("dataset annotate set --model acme/chat");
    let cache = bed.federation.folder().join("models");

    api.run(&format!("mount --models acme/chat {} --node n1 --detach", cache.display()));

    let mounted = Mounted::snapshot(&cache, "acme/chat", "main");
    read_shuffled(&mounted.directory, &bed.files, 1);
    api.run(&format!("unmount {}", cache.display()));
    assert_eq!(std::fs::read_dir(cache).unwrap().count(), 0);
}

#[derive(Debug, Clone, Copy)]
enum Change {
    Join,
    Drain,
    Kill,
    Version,
}

/// The changes of one run. Each kind occurs, and the cluster never has more than five machines or fewer than three.
fn changes(random: &mut Random) -> Vec<Change> {
    let mut changes = vec![Change::Drain, Change::Kill, Change::Version];
    changes.sort_by_cached_key(|_| random.below(1 << 30));
    // One of the first two is a node's departure.
    changes.insert(2 + random.below(2) as usize, Change::Join);
    changes.push(Change::Join);
    changes
}

// Promise: clusters/cache-sharing
// Promise: clusters/shares
#[test]
fn five_nodes_change_under_readers_and_the_store_sends_only_what_none_had() {
    let seed = seed();
    println!("seed {seed}: FLUVIAL_SEED={seed} cargo nextest run -p fluvial-tests five_nodes_change");
    let mut random = Random::of_run(seed);
    // The dataset is a little larger than a node.
    let mut bed = Bed::start(&["n1", "n2", "n3", "n4"], 32 * MIB, &[vec![17 * MIB], vec![MIB / 8; 128]].concat());
    let mut leavers = Vec::from(["n2", "n3", "n4"].map(str::to_owned));
    bed.place();
    bed.until_ready();
    bed.mount(&[AGENT, "n1"]);
    let mut allowed = bed.bytes();

    for (step, change) in changes(&mut random).into_iter().enumerate() {
        println!("{change:?}");
        let readers = [AGENT, "n1"].map(|machine| {
            let (directory, files) = (bed.mounts[machine].directory.clone(), bed.files.clone());
            let order = random.below(1 << 30);
            std::thread::spawn(move || read_shuffled(&directory, &files, order))
        });
        let leaver = random.below(leavers.len() as u64) as usize;
        match change {
            Change::Join => {
                let node = format!("new-{step}");
                bed.join(&node);
                bed.mount(&[node.as_str()]);
                read_shuffled(&bed.mounts[&node].directory, &bed.files, step as u64);
                leavers.push(node);
            }
            Change::Drain => bed.drain(&leavers.swap_remove(leaver)),
            Change::Kill => {
                let node = leavers.swap_remove(leaver);
                // The requests under way are answered before their ranges have new owners, who then fetch them again.
                allowed += bed.federation.cached_on(&node) + 8 * MIB as u64;
                bed.kill(&node);
            }
            Change::Version => {
                bed.add_version("new", tree::bytes(seed, MIB));
                allowed += MIB as u64;
            }
        }
        for reader in readers {
            reader.join().unwrap();
        }
        bed.until_ready();
        assert!(bed.proxy.bytes() <= allowed, "the store has sent {} of {allowed} bytes", bed.proxy.bytes());
    }

    bed.proxy.take_bytes();
    assert_eq!(bed.epoch(&[AGENT, "n1"], 1), 0);
    bed.end();
}
