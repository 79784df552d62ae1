//! Batches and changed chunks over a relay with real TLS, counted in calls at the serving agent.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use fluvial_base::manifest::path::RelativePath;
use fluvial_certs::authority::Authority;
use fluvial_certs::identity::Identity;
use fluvial_member_agent::peers::relay::Connections;
use fluvial_member_agent::peers::relay::backend::RelayBackend;
use fluvial_member_agent::peers::relay::serve::{Claims, Relays, StaticExports};
use fluvial_proto::v1;
use fluvial_proto::v1::relay_service_server::RelayService as _;
use fluvial_stores::access::location::{Location, SourceMount};
use fluvial_stores::backend::readonly::ReadOnly;
use fluvial_stores::backend::{Reader, Tag};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use fluvial_transfer::copy::{CopyContext, CopyJob, Mode, copy_between};
use fluvial_transfer::records::blocks::BlockStore;
use fluvial_transfer::records::journal::Journal;
use futures::future::try_join_all;
use futures::{FutureExt as _, TryStreamExt as _};
use jiff::Timestamp;
use tokio::sync::{RwLock, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::Code;

use crate::reverse::{Agent, OPERATION, domain};

const MIB: usize = 1 << 20;

fn path(text: impl ToString) -> RelativePath {
    RelativePath::parse(&text.to_string()).unwrap()
}

fn location(folder: &Path) -> Location {
    fs::create_dir_all(folder).unwrap();
    Location::new(format!("file://{}", folder.display()))
}

fn noise(length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    blake3::Hasher::new().finalize_xof().fill(&mut bytes);
    bytes
}

/// A relay to the directory `source` in `folder`.
struct Bed {
    folder: PathBuf,
    relay: Arc<dyn Reader>,
    calls: Arc<Mutex<Vec<String>>>,
    /// No call is served while a test holds this for writing.
    pause: Arc<RwLock<()>>,
}

impl Bed {
    /// Runs `check` against a relay. `before` receives the folder and each call's name before the call is served.
    async fn run(before: fn(&Path, &str), check: impl AsyncFnOnce(Self)) {
        let disk = tempfile::tempdir().unwrap();
        let authority = Authority::generate(domain(), Timestamp::now()).unwrap();
        let mut source = Agent::new(&authority, "source");
        let target = Agent::new(&authority, "target");
        let folder = disk.path().to_owned();
        let calls = Arc::new(Mutex::new(Vec::new()));
        let pause = Arc::new(RwLock::new(()));
        let seen = calls.clone();
        let paused = pause.clone();
        source.handler.services = source.handler.services.layer(from_fn(move |request: Request, next: Next| {
            let call = request.uri().path().rsplit('/').next().unwrap().to_owned();
            before(&folder, &call);
            seen.lock().unwrap().push(call);
            let paused = paused.clone();
            async move {
                drop(paused.read().await);
                next.run(request).await
            }
        }));
        let _served =
            source.relays.serve(OPERATION, "target", vec![location(&disk.path().join("source")).open().unwrap()]);
        let (_server, address) = source.listen().await;
        let channel = target.dialler.channel(&address, &Identity::Cluster { name: "source".to_owned() }).unwrap();
        let connections = Arc::new(Connections::new(OPERATION, channel, Vec::new()));
        let relay = Arc::new(ReadOnly(RelayBackend::new(connections, "the source".to_owned(), 0).with_scheme("file")));
        check(Self { folder: disk.path().to_owned(), relay, calls, pause }).await;
    }

    fn count(&self, call: &str) -> usize {
        self.calls.lock().unwrap().iter().filter(|seen| *seen == call).count()
    }

    /// Mirrors a file into a directory that has its old version. Returns the bytes that count as transferred.
    async fn replace(&self, old: &[u8], new: &[u8]) -> usize {
        let at = |name: &str| self.folder.join(name);
        let source = SourceMount { path: RelativePath::root(), location: location(&at("source")) };
        let mut job = CopyJob::new("mirror", vec![source], location(&at("target")));
        job.mode = Mode::Mirror { previous: None, rules: Default::default() };
        fs::write(at("target/file"), old).unwrap();
        fs::write(at("source/file"), new).unwrap();
        let state = tempfile::tempdir().unwrap();
        let journal = Journal::open(state.path().join("journal")).unwrap();
        let blocks = BlockStore::open(state.path().join("blocks")).unwrap();
        let context = CopyContext::new(journal, blocks, watch::Sender::default(), CancellationToken::new());
        let sources = vec![OpenMount { path: RelativePath::root(), backend: self.relay.clone() }];
        let report = copy_between(job.clone(), context, sources, job.open_target().unwrap()).await.unwrap();
        assert!(fs::read(at("target/file")).unwrap() == new);
        report.changes.bytes as usize
    }
}

#[tokio::test]
async fn small_files_share_calls_and_a_bad_one_fails_alone() {
    Bed::run(
        |_, _| (),
        async |bed| {
            for number in (0..640).filter(|number| *number != 100) {
                fs::write(bed.folder.join(format!("source/{number}")), number.to_string()).unwrap();
            }
            // The first read connects.
            assert_eq!(bed.relay.read(&path(0), None, 0, 9).await.unwrap(), "0");
            // The server answers only when all reads are queued, so their batches do not depend on the machine's speed.
            let paused = bed.pause.write().await;
            let not_begun = TaskTracker::new();
            let read = |number| {
                let relay = bed.relay.clone();
                let tag = (number == 101).then(|| Tag("stale".into()));
                let token = not_begun.token();
                tokio::spawn(async move {
                    drop(token);
                    relay.read(&path(number), tag.as_ref(), 0, 9).await
                })
            };
            let reads: Vec<_> = (0..640).map(read).collect();
            not_begun.close();
            not_begun.wait().await;
            drop(paused);
            for (number, read) in try_join_all(reads).await.unwrap().into_iter().enumerate() {
                match number {
                    100 => assert!(matches!(read, Err(TransferError::NotFound { .. })), "{read:?}"),
                    101 => assert!(matches!(read, Err(TransferError::Changed { .. })), "{read:?}"),
                    _ => assert_eq!(read.unwrap(), number.to_string()),
                }
            }
            assert!(bed.count("Read") == 0 && bed.count("ReadBatch") < 80, "{}", bed.count("ReadBatch"));
        },
    )
    .await;
}

#[tokio::test]
async fn a_long_range_ends_with_its_file() {
    Bed::run(
        |_, _| (),
        async |bed| {
            let data = noise(2 * MIB);
            fs::write(bed.folder.join("source/file"), &data).unwrap();
            for (offset, length) in [(0, 0), (1, MIB + 1), (0, 2 * MIB + 1), (7, 5 * MIB), (2 * MIB, 3 * MIB)] {
                let read = bed.relay.read(&path("file"), None, offset as u64, length as u64).await.unwrap();
                assert!(read == data[offset..data.len().min(offset + length)], "{offset}, {length}");
            }
        },
    )
    .await;
}

#[tokio::test]
async fn only_the_changed_chunks_are_read() {
    Bed::run(
        |_, _| (),
        async |bed| {
            for size in [5 * MIB, 17 * MIB] {
                let old = noise(size);
                let (head, tail) = old.split_at(MIB);
                let edits: [&[&[u8]]; 5] = [
                    &[head, b"inserted", tail],
                    &[head, b"over", &tail[4..]],
                    &[&old[9..]],
                    &[&old, b"appended"],
                    &[tail, head],
                ];
                for (number, edit) in edits.into_iter().enumerate() {
                    let transferred = bed.replace(&old, &edit.concat()).await;
                    assert!((1..MIB / 2).contains(&transferred), "edit {number} of {size} bytes took {transferred}");
                }
            }
            assert_eq!(bed.replace(&vec![0; 5 * MIB], &noise(5 * MIB)).await, 5 * MIB);
        },
    )
    .await;
}

#[tokio::test]
async fn an_old_version_that_is_damaged_after_the_comparison_does_no_harm() {
    // Overwrite the old file at the first batch. With a single connection, that batch comes after the comparison.
    let damage = |folder: &Path, call: &str| {
        if call == "ReadBatch" && fs::create_dir(folder.join("damaged")).is_ok() {
            fs::write(folder.join("target/file"), vec![0; 15 * MIB]).unwrap();
        }
    };
    Bed::run(damage, async |bed| {
        // The file has more pieces than are read at once, so some of the old ones are read only after the damage.
        let old = noise(15 * MIB);
        let new = old.chunks(200_000).collect::<Vec<_>>().join(&0);
        assert!(bed.replace(&old, &new).await > 8 * MIB);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn batches_are_bounded_and_hold_their_memory_until_they_are_sent() {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("claim")).unwrap();
    let claims = Claims { folder: folder.path().to_owned(), given: ["claim".to_owned()].into(), is_writable: false };
    let relays = Relays::new(1, StaticExports::Claims(claims));
    let batch = |count, length| {
        let ranges = vec![v1::RelayRange { path: "../outside".to_owned(), length, ..Default::default() }; count];
        let request = v1::RelayBatchRequest { operation: "claim".to_owned(), source: 0, ranges };
        relays.read_batch(tonic::Request::new(request)).map(|response| response.map_err(|status| status.code()))
    };
    for (count, length) in [(65, 1), (2, MIB as u64), (2, u64::MAX)] {
        assert_eq!(batch(count, length).await.err(), Some(Code::InvalidArgument));
    }
    let unsent = batch(1, 1).await.unwrap().into_inner();
    assert!(tokio::time::timeout(std::time::Duration::from_secs(60), batch(1, 1)).await.is_err());
    let frames: Vec<_> = unsent.try_collect().await.unwrap();
    assert_eq!(frames[0].results[0].failure.as_ref().unwrap().code, i32::from(Code::InvalidArgument));
    assert!(batch(1, 1).await.is_ok());
}
