//! Test support: a real MinIO, trees with every entry type, and tree comparison.
#![allow(clippy::unwrap_used, clippy::panic, dead_code)]

pub mod azurite;
pub mod gcs;
pub mod hdfs;
pub mod hf;
pub mod hooked;
pub mod kept;
pub mod oss;
pub mod proxy;
pub mod recorded;
pub mod s3_servers;
pub mod sas;
pub mod sshd;
pub mod tokens;
pub mod web;

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use fluvial_base::copies::transfer::MirrorRules;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::access::context::TransferContext;
use fluvial_stores::access::location::{Location, SourceMount};
use fluvial_stores::error::TransferError;
use fluvial_transfer::copy::{CopyContext, CopyJob, CopyReport, Mode, Progress, copy, discard};
use fluvial_transfer::records::blocks::BlockStore;
use fluvial_transfer::records::journal::Journal;
use fluvial_transfer::remove::remove_tree;
use fluvial_transfer::scan::Scan;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The bucket that every server has.
pub const BUCKET: &str = "bucket";

/// A MinIO server with one bucket, ended on drop.
pub struct Minio {
    child: Child,
    pub port: u16,
    pub data: tempfile::TempDir,
}

/// Returns the path of the Cargo example `name`, and builds it unless a full test run already has.
pub fn example(name: &str) -> PathBuf {
    // This test is `target/PROFILE/build/PACKAGE/HASH/out/NAME`.
    let target = std::env::current_exe().unwrap().ancestors().nth(5).unwrap().to_owned();
    let example = target.join("examples").join(name);
    if !example.exists() {
        let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
        // This package's cargo variables would trigger dependency rebuilds (`fluvial_tests::bed::cargo`).
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("CARGO_")) {
            if ["CARGO_MANIFEST_", "CARGO_PKG_"].iter().any(|start| name.to_string_lossy().starts_with(start)) {
                cargo.env_remove(name);
            }
        }
        let built = cargo.args(["build", "-p", "fluvial-transfer", "--example", name]).status().unwrap();
        assert!(built.success());
    }
    example
}

/// A program of the test bed, installed if it is missing.
pub fn bed(name: &str) -> PathBuf {
    let bed = std::env::var_os("FLUVIAL_BED")
        .map(PathBuf::from)
        .unwrap_or_else(|| PathBuf::from(std::env::var_os("HOME").unwrap()).join(".cache/fluvial/bed"));
    let binary = bed.join("bin").join(name);
    if !binary.exists() {
        assert!(
            std::env::var("CI").as_deref() != Ok("true"),
            "{} is missing; run `tests/bed/install {name}`",
            binary.display()
        );
        let install = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/bed/install");
        assert!(Command::new(install).arg(name).status().unwrap().success());
    }
    binary
}

/// A loopback port for a server that is about to start, and a socket that keeps the kernel from assigning the port to
/// another test meanwhile. The socket does not listen, so a server that sets `SO_REUSEADDR` can bind beside it.
pub fn reserve_port() -> (u16, tokio::net::TcpSocket) {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    (socket.local_addr().unwrap().port(), socket)
}

/// Makes `public.crt` for 127.0.0.1 and its RSA key `private.key` in `directory`, and returns both.
pub fn self_signed(directory: &Path) -> (String, String) {
    let arguments = "req -x509 -newkey rsa:2048 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1 \
        -out public.crt -keyout private.key";
    assert!(
        Command::new("openssl").current_dir(directory).args(arguments.split(' ')).output().unwrap().status.success()
    );
    ["public.crt", "private.key"].map(|name| fs::read_to_string(directory.join(name)).unwrap()).into()
}

/// A data directory for a test server, in memory if there is room. On a disk, small writes would spend most of their
/// time on directories and syncs, which these tests do not examine.
fn server_directory() -> tempfile::TempDir {
    const MEMORY: &str = "/dev/shm";
    let has_room =
        nix::sys::statvfs::statvfs(MEMORY).is_ok_and(|disk| disk.blocks_available() * disk.fragment_size() > 8 << 30);
    if has_room { tempfile::tempdir_in(MEMORY) } else { tempfile::tempdir() }.unwrap()
}

impl Minio {
    pub fn start() -> Self {
        Self::start_with(None)
    }

    /// Starts MinIO. It serves TLS if `certificates` is a directory that [`self_signed`] has filled.
    pub fn start_with(certificates: Option<&Path>) -> Self {
        let data = server_directory();
        fs::create_dir(data.path().join(BUCKET)).unwrap();
        let (port, _reservation) = reserve_port();
        let child = Command::new(bed("minio"))
            .args(["server", "--quiet", "--address", &format!("127.0.0.1:{port}")])
            .args(certificates.map(|directory| format!("--certs-dir={}", directory.display())))
            .arg(data.path())
            .env("MINIO_ROOT_USER", "tester")
            .env("MINIO_ROOT_PASSWORD", "tester-secret")
            .env("MINIO_BROWSER", "off")
            .env("MINIO_UPDATE", "off")
            // A smaller buffer pool and less garbage collection save CPU time.
            .envs([("MINIO_CI_CD", "1"), ("GOGC", "400")])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let server = Self { child, port, data };
        let deadline = Instant::now() + Duration::from_secs(30);
        while !certificates.map_or_else(|| server.ready(), |directory| server.ready_with_tls(directory)) {
            assert!(Instant::now() < deadline, "MinIO did not become ready");
            std::thread::sleep(Duration::from_millis(20));
        }
        server
    }

    /// Whether an unsigned S3 request gets 403. MinIO's readiness probe succeeds while the API still returns 503.
    fn ready(&self) -> bool {
        use std::io::{Read, Write};
        let Ok(mut stream) = TcpStream::connect(("127.0.0.1", self.port)) else { return false };
        let _ = stream.set_read_timeout(Some(Duration::from_secs(1)));
        let request = format!("HEAD /{BUCKET} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
        let mut answer = String::new();
        stream.write_all(request.as_bytes()).is_ok()
            && stream.read_to_string(&mut answer).is_ok()
            && answer.starts_with("HTTP/1.1 403")
    }

    fn ready_with_tls(&self, certificates: &Path) -> bool {
        let mut curl = Command::new("curl");
        curl.args(["--head", "--max-time", "5", "--noproxy", "*", "--cacert"]).arg(certificates.join("public.crt"));
        let answer = curl.arg(format!("https://127.0.0.1:{}/{BUCKET}", self.port)).output().unwrap();
        String::from_utf8_lossy(&answer.stdout).split(' ').nth(1) == Some("403")
    }

    /// Writes an object as another tool does, without Fluvial's metadata.
    pub async fn put(&self, key: &str, body: &'static [u8]) {
        let url = format!("http://127.0.0.1:{}", self.port).parse().unwrap();
        let bucket = rusty_s3::Bucket::new(url, rusty_s3::UrlStyle::Path, BUCKET, "us-east-1").unwrap();
        let credentials = rusty_s3::Credentials::new("tester", "tester-secret");
        let put = rusty_s3::S3Action::sign(&bucket.put_object(Some(&credentials), key), Duration::from_secs(60));
        let _ = (*fluvial_certs::tls::provider()).clone().install_default();
        let answer =
            reqwest::Client::new().put(put).body(body).header("content-length", body.len()).send().await.unwrap();
        assert!(answer.status().is_success(), "{key}: {}", answer.status());
    }

    /// Sends a request with curl, which must succeed. Returns the response with its headers, in lower case.
    pub fn request(&self, method: &str, path: &str, headers: &[&str], body: &str) -> String {
        let md5 = base64::Engine::encode(&base64::prelude::BASE64_STANDARD, <md5::Md5 as md5::Digest>::digest(body));
        let mut curl = Command::new("curl");
        curl.args("-sSi -m 30 --noproxy * --aws-sigv4 aws:amz:us-east-1:s3 -u tester:tester-secret".split(' '));
        curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]).args(headers.iter().flat_map(|line| ["-H", *line]));
        match method {
            "HEAD" => curl.arg("--head"),
            "PUT" => curl.args(["-X", method, "-H", &format!("content-md5: {md5}"), "--data-binary", body]),
            _ => curl.args(["-X", method]),
        };
        let output = curl.arg(format!("http://127.0.0.1:{}/{path}", self.port)).output().unwrap();
        let response = String::from_utf8_lossy(&output.stdout).to_ascii_lowercase();
        assert!(response.starts_with("http/1.1 2"), "{method} {path}: {response}");
        response
    }

    pub fn location(&self, prefix: &str) -> Location {
        self.location_at(self.port, prefix)
    }

    /// The same store, reached through a proxy on `port`.
    pub fn location_at(&self, port: u16, prefix: &str) -> Location {
        let mut location = agent_location(format!("s3://{BUCKET}/{prefix}"));
        location.options.insert("endpoint".into(), format!("http://127.0.0.1:{port}"));
        location.options.insert("region".into(), "us-east-1".into());
        location.secrets.insert("access_key_id".into(), "tester".into());
        location.secrets.insert("secret_access_key".into(), "tester-secret".into());
        location
    }
}

impl Drop for Minio {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns a location for `uri` with the `TransferContext` that all tests share, as all locations of one agent do.
pub fn agent_location(uri: impl Into<String>) -> Location {
    static CONTEXT: OnceLock<TransferContext> = OnceLock::new();
    Location { context: CONTEXT.get_or_init(TransferContext::default).clone(), ..Location::new(uri) }
}

pub fn local(path: &Path) -> Location {
    agent_location(format!("file://{}", path.display()))
}

pub async fn scan(
    mounts: &[SourceMount],
    blocks: &BlockStore,
    cancel: CancellationToken,
) -> Result<Scan, TransferError> {
    let mounts: Vec<_> = mounts.iter().map(SourceMount::open).collect::<Result<_, _>>()?;
    fluvial_transfer::scan::scan(&mounts, blocks, fluvial_transfer::scan::ScanHistory::default(), cancel).await
}

pub fn at_root(location: Location) -> Vec<SourceMount> {
    vec![SourceMount { path: RelativePath::root(), location }]
}

/// A temporary directory for one test, which holds the copy journal, the block store and the test's local trees.
pub struct Bench {
    pub directory: tempfile::TempDir,
    journal: OnceLock<Journal>,
}

impl Bench {
    pub fn new() -> Self {
        Self { directory: tempfile::tempdir().unwrap(), journal: OnceLock::new() }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// The shared journal, opened once because its file is locked exclusively.
    pub fn journal(&self) -> Journal {
        self.journal.get_or_init(|| Journal::open(self.path("journal.sqlite")).unwrap()).clone()
    }

    pub fn blocks(&self) -> BlockStore {
        BlockStore::open(self.path("blocks")).unwrap()
    }

    pub fn context(&self) -> CopyContext {
        let (progress, _) = watch::channel(Progress::default());
        CopyContext::new(self.journal(), self.blocks(), progress, CancellationToken::new())
    }
}

/// Returns a copy job with a part size of 1 MiB, so that even small test trees are copied in parts.
pub fn job(id: &str, source: Location, target: Location) -> CopyJob {
    CopyJob { streams: 4, part_size: 1 << 20, ..CopyJob::new(id, at_root(source), target) }
}

/// Deterministic bytes.
pub fn bytes(seed: u64, length: usize) -> Vec<u8> {
    let mut out = vec![0; length];
    blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof().fill(&mut out);
    out
}

pub fn write(root: &Path, path: &str, data: &[u8], mode: u32, mtime_ns: u64) {
    let full = root.join(path);
    fs::create_dir_all(full.parent().unwrap()).unwrap();
    fs::write(&full, data).unwrap();
    fs::set_permissions(&full, fs::Permissions::from_mode(mode)).unwrap();
    let time: SystemTime = UNIX_EPOCH + Duration::from_nanos(mtime_ns);
    fs::File::options().read(true).open(&full).unwrap().set_modified(time).unwrap();
}

/// Creates a test tree at `root`, with every kind of entry and with awkward names.
pub fn make_tree(root: &Path) {
    fs::create_dir_all(root).unwrap();
    let time = 1_700_000_000_123_456_789;
    write(root, "plain.txt", b"hello", 0o644, time);
    write(root, "zero", b"", 0o600, time + 1);
    write(root, "bin/run", b"#!/bin/sh\n", 0o755, 1);
    write(root, "secret/key", b"k", 0o400, time + 2);
    write(root, "names/new\nline", b"1", 0o644, time);
    write(root, "names/ leading and trailing ", b"2", 0o644, time);
    write(root, "names/+%20&<>\"'#?", b"3", 0o644, time);
    write(root, "names/\u{fc}ml\u{e4}ut \u{1f600}", b"4", 0o644, time);
    write(root, "names/back\\slash", b"5", 0o644, time);
    write(root, "order-a", b"6", 0o644, time);
    write(root, "order/b", b"7", 0o644, time);
    write(root, "order.c", b"8", 0o644, time);
    write(root, "large/exact", &bytes(1, 2 << 20), 0o644, time);
    write(root, "large/odd", &bytes(2, (13 << 20) + 17), 0o640, time);
    for number in 0..40 {
        write(root, &format!("many/{number:03}"), &bytes(number, 1000 + number as usize), 0o644, time + number);
    }
    fs::create_dir_all(root.join("empty/below/it")).unwrap();
    symlink("../plain.txt", root.join("bin/link")).unwrap();
    symlink("nowhere", root.join("dangling")).unwrap();
}

/// Describes each entry below `root` by everything that a copy must preserve, for comparing trees.
pub fn describe(root: &Path) -> BTreeMap<PathBuf, String> {
    let mut found = BTreeMap::new();
    let mut open = vec![root.to_owned()];
    while let Some(directory) = open.pop() {
        for entry in fs::read_dir(directory).unwrap() {
            let path = entry.unwrap().path();
            let metadata = fs::symlink_metadata(&path).unwrap();
            let text = if metadata.is_dir() {
                open.push(path.clone());
                "directory".to_owned()
            } else if metadata.is_symlink() {
                format!("link to {}", fs::read_link(&path).unwrap().display())
            } else {
                let digest = blake3::hash(&fs::read(&path).unwrap());
                format!(
                    "{:o} {}.{:09} {} {digest}",
                    metadata.mode() & 0o7777,
                    metadata.mtime(),
                    metadata.mtime_nsec(),
                    metadata.len()
                )
            };
            found.insert(path.strip_prefix(root).unwrap().to_owned(), text);
        }
    }
    found
}

/// Asserts that two trees are equal, naming what differs.
pub fn assert_same(expected: &Path, found: &Path) {
    let expected = describe(expected);
    let found = describe(found);
    for path in expected.keys().chain(found.keys()) {
        assert_eq!(expected.get(path), found.get(path), "{}", path.display());
    }
}

/// Interrupts the copy thirty times, after seeded random delays of up to `longest` milliseconds, then finishes it.
/// Returns the final report and the number of interrupted runs.
pub async fn interrupted(bench: &Bench, job: &CopyJob, longest: u64) -> (CopyReport, usize) {
    let mut random = 0x9e37_79b9_7f4a_7c15_u64;
    let mut dropped = 0;
    for _ in 0..30 {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let pause = Duration::from_micros((random >> 33) % (longest * 1000));
        let calls = fluvial_runtime::PendingCalls::default();
        match calls.track(tokio::time::timeout(pause, copy(job.clone(), bench.context()))).await {
            Ok(report) => drop(report.unwrap()),
            Err(_) => dropped += 1,
        }
        // Wait for the stopped run's blocking calls, as the agent does, so that none takes effect during the next run.
        assert!(calls.wait(Duration::from_secs(60)).await);
    }
    (copy(job.clone(), bench.context()).await.unwrap(), dropped)
}

/// Creates the test tree, without names that a store rejects.
pub fn make_tree_without(bench: &Bench, names: &[&str]) {
    make_tree(&bench.path("source"));
    for name in names {
        fs::remove_file(bench.path("source/names").join(name)).unwrap();
    }
}

/// Copies `source` to `first`, then to `second` and back, and checks scanning, reading and removal.
pub async fn assert_round_trip(bench: &Bench, first: Location, second: Location) {
    let source = bench.path("source");
    let there = copy(job("1", local(&source), first.clone()), bench.context()).await.unwrap();
    let mut across = job("2", first.clone(), second.clone());
    across.source_root = Some(there.root);
    let across = copy(across, bench.context()).await.unwrap();
    let back = copy(job("3", second.clone(), local(&bench.path("back"))), bench.context()).await.unwrap();
    assert_same(&source, &bench.path("back"));
    assert_eq!((there.root, there.totals), (across.root, across.totals));
    assert_eq!(there.root, back.root);
    assert_eq!(there.bytes_copied, there.totals.bytes);
    // Scans without digests give the same result for the source and for the copy.
    let other = Bench::new();
    let a = scan(&at_root(local(&source)), &other.blocks(), CancellationToken::new()).await.unwrap();
    let b = scan(&at_root(second.clone()), &other.blocks(), CancellationToken::new()).await.unwrap();
    assert_eq!((a.root, a.totals, a.digested), (b.root, b.totals, false));
    // A source may name a single object.
    let object = Location { uri: format!("{}/large/odd", first.uri.trim_end_matches('/')), ..first.clone() };
    let single = copy(job("single", object, local(&bench.path("single"))), bench.context()).await.unwrap();
    assert_eq!(single.totals.files, 1);
    assert_eq!(fs::metadata(bench.path("single/odd")).unwrap().len(), (13 << 20) + 17);
    // A finished job returns the same report; ranges are readable; removal affects only its own tree.
    assert_eq!(copy(job("3", second.clone(), local(&bench.path("back"))), bench.context()).await.unwrap(), back);
    let path = RelativePath::parse("large/odd").unwrap();
    let range = first.open().unwrap().read(&path, None, 5 << 20, 1000).await.unwrap();
    assert_eq!(range, bytes(2, (13 << 20) + 17)[5 << 20..][..1000]);
    remove_tree(&permit(&second).await).await.unwrap();
    let gone = scan(&at_root(second), &bench.blocks(), CancellationToken::new()).await;
    assert!(matches!(gone, Err(TransferError::NotFound { .. })), "{gone:?}");
    scan(&at_root(first.clone()), &bench.blocks(), CancellationToken::new()).await.unwrap();
    // An existing target is not overwritten.
    let refused = copy(job("4", local(&source), first), bench.context()).await;
    assert!(matches!(refused, Err(TransferError::TargetExists { .. })), "{refused:?}");
}

/// Copies `source` to `target` with thirty interruptions after up to `longest` milliseconds each, then copies it back.
pub async fn assert_interrupted_round_trip(bench: &Bench, target: Location, longest: u64) {
    let (report, dropped) = interrupted(bench, &job("1", local(&bench.path("source")), target.clone()), longest).await;
    assert!(dropped > 0, "no run was dropped");
    let back = copy(job("2", target.clone(), local(&bench.path("back"))), bench.context()).await.unwrap();
    assert_eq!(report.root, back.root);
    assert_same(&bench.path("source"), &bench.path("back"));
    discard("1", &permit(&target).await, &bench.journal()).await.unwrap();
}

/// Returns a job for one pass that mirrors `source` to `target`, with no limit on deletions.
pub fn mirror(source: &Location, target: &Location, previous: Option<&CopyReport>) -> CopyJob {
    let mode = Mode::Mirror { previous: previous.map(|report| report.root), rules: MirrorRules::unlimited() };
    CopyJob { mode, reports_failures: true, ..job(&format!("mirror {}", target.uri), source.clone(), target.clone()) }
}

/// Returns the permit to remove `location`, without naming other locations that it might overlap or an owner's claim.
pub async fn permit(location: &Location) -> fluvial_transfer::gate::Permit {
    fluvial_transfer::gate::Gate::new(location.clone()).open(fluvial_transfer::gate::Intent::Remove).await.unwrap()
}
