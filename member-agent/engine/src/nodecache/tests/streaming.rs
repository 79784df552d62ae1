//! Ranges that arrive part by part from an object store, which may stall or break off.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::ops::Range;

use fluvial_stores::access::location::Location;
use fluvial_stores::open::OpenMount;
use futures::FutureExt as _;

use super::*;
use crate::nodecache::fetching::partial::Partial;
use crate::nodecache::serving::filler::Filler;

const MIB: u64 = 1 << 20;
const SIZE: u64 = 6 * MIB;

/// How the store answers a request. The numbers are the bytes that it sends first.
#[derive(Clone, Copy)]
enum Answer {
    All,
    Stalls(u64),
    Breaks(u64),
    Status(u16),
}

/// The ranges that a store was asked for, in MiB.
type Requests = Arc<Mutex<Vec<Range<u64>>>>;

fn contents() -> Vec<u8> {
    (0..SIZE / 8).flat_map(u64::to_le_bytes).collect()
}

/// Starts an S3 store with one object, which gives these answers and then ends.
fn start_store(answers: Vec<Answer>) -> (OpenMount, Requests) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut location = Location::new("s3://bucket/set");
    location.options.insert("endpoint".into(), format!("http://{}", listener.local_addr().unwrap()));
    location.options.insert("region".into(), "us-east-1".into());
    location.secrets.insert("access_key_id".into(), "key".into());
    location.secrets.insert("secret_access_key".into(), "secret".into());
    let requests = Requests::default();
    let log = requests.clone();
    std::thread::spawn(move || {
        let (contents, mut stalled) = (contents(), Vec::new());
        for answer in answers {
            let (mut socket, _) = listener.accept().unwrap();
            let head: Vec<_> =
                BufReader::new(&socket).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
            let range = head.iter().find_map(|line| line.strip_prefix("range: bytes=")?.split_once('-')).unwrap();
            let (first, last): (u64, u64) = (range.0.parse().unwrap(), range.1.parse().unwrap());
            log.lock().unwrap().push(first / MIB..(last + 1) / MIB);
            let length = last + 1 - first;
            let (status, promised, sent) = match answer {
                Answer::All => (206, length, length),
                Answer::Stalls(sent) | Answer::Breaks(sent) => (206, length, sent),
                Answer::Status(status) => (status, 0, 0),
            };
            let head = format!(
                "HTTP/1.1 {status} Answer\r\nconnection: close\r\ncontent-length: {promised}\r\netag: \"one\"\r\n\
                 content-range: bytes {first}-{last}/{SIZE}\r\nlast-modified: Thu, 01 Jan 1970 00:00:01 GMT\r\n\r\n"
            );
            socket.write_all(head.as_bytes()).unwrap();
            socket.write_all(&contents[first as usize..][..sent as usize]).unwrap();
            if matches!(answer, Answer::Stalls(_)) {
                stalled.push(socket);
            }
        }
        drop(stalled);
    });
    (OpenMount { path: RelativePath::root(), backend: location.open().unwrap() }, requests)
}

/// The download of a store's object. If the object has a digest, a directory with the same file is its fallback.
struct Fixture {
    partial: Arc<Partial>,
    requests: Requests,
    engine: NodeCache,
    _bed: Bed,
}

impl Fixture {
    async fn new(has_digest: bool, answers: Vec<Answer>) -> Self {
        Self::with_source(has_digest, false, answers).await
    }

    async fn with_source(has_digest: bool, may_change: bool, answers: Vec<Answer>) -> Self {
        let bed = Bed::new(open);
        bed.write("a", &contents(), 1);
        let mut request = CacheRequest { on_demand: true, ..bed.request("set", bed.version(&["a"], has_digest)) };
        request.sources_may_change |= may_change;
        let (store, requests) = start_store(answers);
        let sources = std::mem::replace(&mut request.sources, vec![store]);
        request.fallbacks.push(Fallback { sources, may_change: false, is_copy: false });
        let engine = open_cache(&bed.engine_directory(), &bed.blocks, &[("SSD", 64 * MIB)]);
        engine.prepare(&request).await.unwrap();
        let file = engine.open("uid-set", request.root, &RelativePath::parse("a").unwrap()).await.unwrap();
        let Contents::Filling(_, filling) = &file.contents else { panic!("the file should be partial") };
        let partial = filling.as_any().downcast_ref::<Filler>().unwrap().partial.clone();
        Self { partial, requests, engine, _bed: bed }
    }

    /// Fetches the rest of the file, and checks that it is right and that each byte was taken once.
    async fn complete(&self) {
        self.partial.fill_all().await.unwrap();
        let mut data = vec![0; SIZE as usize];
        self.partial.file().read_exact_at(&mut data, 0).unwrap();
        assert!(self.partial.is_complete() && data == contents());
        assert_eq!(self.engine.shared.fetch.source_bytes.load(Ordering::Relaxed), SIZE);
    }

    fn requests(&self) -> Vec<Range<u64>> {
        self.requests.lock().unwrap().clone()
    }
}

// A range of a large object is stored MiB by MiB as it arrives. Its readers need not wait for the end of a request that
// fetches ahead, and a request that breaks off or is cancelled keeps the whole MiBs that it has delivered.
#[tokio::test]
async fn a_reader_gets_its_part_before_the_request_ends_and_a_cancelled_request_keeps_its_parts() {
    let fixture = Fixture::new(false, vec![Answer::All, Answer::Stalls(2 * MIB), Answer::All]).await;
    fixture.partial.prefetch_range(0, MIB, None).await.unwrap();
    tokio::select! {
        biased;
        ended = fixture.partial.prefetch_range(MIB, 4 * MIB, None) => panic!("the request has ended: {ended:?}"),
        read = fixture.partial.fill_parallel(2 * MIB, 10) => read.unwrap(),
    }
    fixture.complete().await;
    assert_eq!(fixture.requests(), [0..1, 1..5, 3..6]);
}

// A broken response is continued at its last byte for as long as each request brings something. Only a file of up to 1
// MiB starts again.
#[tokio::test]
async fn a_broken_response_is_continued_where_it_ended() {
    let fixture = Fixture::new(false, vec![Answer::All, Answer::Breaks(5 * MIB / 2), Answer::All]).await;
    fixture.partial.prefetch_range(0, MIB, None).await.unwrap();
    fixture.complete().await;
    assert_eq!(fixture.requests(), [0..1, 1..6, 3..6]);
}

#[tokio::test]
async fn the_response_that_tells_the_version_keeps_its_parts_too() {
    for has_digest in [false, true] {
        let answers = vec![Answer::Breaks(5 * MIB / 2), Answer::All, Answer::All];
        let fixture = Fixture::with_source(has_digest, true, answers).await;
        fixture.partial.fill_parallel(0, 4 * MIB).await.unwrap();
        fixture.complete().await;
        assert_eq!(fixture.requests(), [0..4, 2..4, 4..6]);
    }
}

#[tokio::test]
async fn a_store_that_breaks_every_response_within_a_part_delivers_the_file() {
    let fixture = Fixture::new(false, vec![Answer::Breaks(MIB / 4); 24]).await;
    fixture.complete().await;
    assert_eq!(fixture.requests().len(), 24);
}

#[tokio::test]
async fn a_whole_file_with_a_digest_is_put_together_from_broken_responses() {
    let fixture = Fixture::new(true, vec![Answer::Breaks(MIB); 6]).await;
    fixture.complete().await;
    assert_eq!(fixture.requests(), [0..6, 1..6, 2..6, 3..6, 4..6, 5..6]);
}

#[tokio::test]
async fn a_read_that_is_not_cached_is_put_together_from_broken_responses() {
    let fixture = Fixture::new(false, vec![Answer::Breaks(MIB / 2); 9]).await;
    let data = fixture.partial.origin.read_checked(0, 4 * MIB).await.unwrap();
    assert!(data.iter().eq(&contents()[..4 << 20]));
    // The response that tells the version is not continued.
    assert_eq!(fixture.requests().len(), 1 + 8);
}

#[tokio::test]
async fn a_fragment_is_put_together_from_broken_responses() {
    let fixture = Fixture::new(false, vec![Answer::Breaks(MIB / 8); 12]).await;
    fixture.partial.fill_parallel(MIB / 4, 3 * MIB / 2).await.unwrap();
    let mut data = vec![0; 3 << 19];
    fixture.partial.file().read_exact_at(&mut data, MIB / 4).unwrap();
    assert!(data.iter().eq(&contents()[1 << 18..7 << 18]));
    assert_eq!(fixture.requests().len(), 12);
}

#[tokio::test]
async fn an_object_that_is_replaced_during_a_range_fails_the_rest_of_it() {
    let fixture = Fixture::new(false, vec![Answer::All, Answer::Breaks(2 * MIB), Answer::Status(412)]).await;
    fixture.partial.prefetch_range(0, MIB, None).await.unwrap();
    assert!(matches!(fixture.partial.fill_all().await, Err(EngineError::SourceDiffers { .. })));
    assert_eq!((fixture.partial.present_bytes(), fixture.partial.confirmed_tag()), (3 * MIB, None));
    assert_eq!(fixture.requests(), [0..1, 1..6, 3..6]);
}

#[tokio::test]
async fn a_fallback_delivers_the_rest_of_a_range() {
    let fixture = Fixture::new(true, vec![Answer::Breaks(2 * MIB), Answer::Status(404)]).await;
    fixture.partial.prefetch_range(0, 4 * MIB, None).await.unwrap();
    fixture.complete().await;
    assert_eq!(fixture.requests(), [0..4, 2..4]);
}

#[tokio::test]
async fn a_streamed_request_holds_less_memory_than_its_range() {
    let fixture = Fixture::new(false, vec![Answer::All, Answer::Stalls(2 * MIB), Answer::All]).await;
    fixture.partial.prefetch_range(0, MIB, None).await.unwrap();
    let context = &fixture.engine.shared.fetch;
    let free = tokio::task::unconstrained(async {
        fixture.partial.fill_parallel(MIB, 10).await.unwrap();
        let all: Vec<_> = std::iter::from_fn(|| context.memory.acquire(MIB).now_or_never()).collect();
        let share: Vec<_> = std::iter::from_fn(|| context.background.reserve(MIB).now_or_never()).collect();
        (all.len(), share.len())
    });
    tokio::select! {
        biased;
        ended = fixture.partial.prefetch_range(MIB, 5 * MIB, None) => panic!("the request has ended: {ended:?}"),
        free = free => assert_eq!(free, (64 - 2, 56 - 2)),
    }
}

#[tokio::test]
async fn a_response_that_breaks_off_at_once_is_followed_by_a_read_that_fits_its_memory() {
    let fixture = Fixture::new(false, vec![Answer::All, Answer::Breaks(0), Answer::All, Answer::All]).await;
    fixture.partial.prefetch_range(0, MIB, None).await.unwrap();
    fixture.complete().await;
    assert_eq!(fixture.requests(), [0..1, 1..6, 1..3, 3..6]);
}

#[tokio::test]
async fn a_store_that_throttles_gets_fewer_background_requests_and_a_reader_passes_them() {
    let mut answers = [Answer::Status(429), Answer::All].repeat(2);
    answers.extend([Answer::Status(503), Answer::Status(503), Answer::All].repeat(3));
    answers.push(Answer::All);
    let fixture = Fixture::new(false, answers).await;
    let (partial, store) = (&fixture.partial, fixture.partial.origin.store().unwrap());
    let background = &fixture.engine.shared.fetch.background;
    for part in 0..5 {
        partial.prefetch_range(part * MIB, MIB, None).await.unwrap();
    }
    let admit = || tokio::task::unconstrained(background.admit(store.as_ref(), MIB)).now_or_never();
    let admitted: Vec<_> = std::iter::from_fn(admit).collect();
    assert_eq!(admitted.len(), 2);

    // The load queues behind these two, and the reader fetches the last part itself.
    tokio::select! {
        biased;
        ended = partial.load() => panic!("the load was admitted: {ended:?}"),
        read = partial.fill_parallel(5 * MIB, MIB) => read.unwrap(),
    }
    drop(admitted);
    fixture.complete().await;
    assert_eq!(fixture.requests().len(), 6 + 8);
}

#[tokio::test]
async fn a_file_with_a_digest_at_a_source_that_may_change_takes_no_lookup() {
    let fixture = Fixture::with_source(true, true, vec![Answer::All, Answer::All]).await;
    fixture.partial.prefetch_range(0, 2 * MIB, None).await.unwrap();
    fixture.complete().await;
    assert_eq!(fixture.requests(), [0..2, 2..6]);
    assert_eq!(fixture.engine.shared.fetch.source_requests.load(Ordering::Relaxed), 2);
    assert!(fixture.partial.origin.proven_tag().is_some());
}
