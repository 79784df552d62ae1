//! An S3 server in memory, for measurements in which MinIO would be the bottleneck, and for counting requests.
//!
//! It follows the Amazon S3 API Reference for ListObjects (both versions), GetObject, HeadObject, PutObject,
//! DeleteObject, RestoreObject and multipart uploads, with MD5 ETags and verified CRC-64/NVME checksums. Every bucket
//! exists. Server-side copies must be switched on. Deliberately absent: signature checks, and all other calls, which
//! get `NotImplemented`. Tests of compatibility use MinIO.

mod bucket;
mod calls;
mod list;

use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::helpers::poison::Locked as _;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;

use self::bucket::{CLASS, Generated, Hasher, Object, RESTORE, RESTORED};
pub use self::calls::Requests;
use self::calls::Store;
use crate::server_thread::ServerThread;

/// An in-memory S3 server. Dropping it stops it.
pub struct MemoryS3 {
    server: ServerThread,
    store: Arc<Mutex<Store>>,
}

/// What the server does with a request once it has received all of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Pass,
    /// The request waits, and is judged again periodically for as long as its client is connected.
    Hold,
    /// The request is refused with status 403.
    Deny,
}

/// The interval at which a held request is judged again.
const HOLD: Duration = Duration::from_millis(25);

fn lock(store: &Mutex<Store>) -> MutexGuard<'_, Store> {
    store.locked()
}

impl MemoryS3 {
    /// The value of both the access key and the secret key, for clients that need them. The server does not check it.
    pub const KEY: &'static str = "unchecked";
    pub const REGION: &'static str = "us-east-1";

    /// Starts a server on loopback.
    pub fn start() -> Self {
        Self::start_with_gate(|_| Verdict::Pass)
    }

    /// Like `start`, but `gate` decides whether each request is served, held back or refused.
    pub fn start_with_gate(gate: impl Fn(&Parts) -> Verdict + Clone + Send + Sync + 'static) -> Self {
        let store = Arc::new(Mutex::new(Store::default()));
        let shared = store.clone();
        let server = ServerThread::start("127.0.0.1", move |stream, _| {
            let store = shared.clone();
            let gate = gate.clone();
            let service = service_fn(move |request: Request<Incoming>| {
                let store = store.clone();
                let gate = gate.clone();
                async move {
                    let (head, mut body) = request.into_parts();
                    let mut hasher = Hasher::default();
                    while let Some(frame) = body.frame().await {
                        hasher.push(&frame?.into_data().unwrap_or_default());
                    }
                    loop {
                        match gate(&head) {
                            Verdict::Pass => break,
                            Verdict::Hold => tokio::time::sleep(HOLD).await,
                            Verdict::Deny => {
                                let denied = Response::builder().status(403).body(Full::default());
                                return Ok(denied.expect("the status is valid"));
                            }
                        }
                    }
                    Ok::<_, hyper::Error>(lock(&store).respond(&head, hasher.finish(&head.headers)).map(Full::new))
                }
            });
            http1::Builder::new().serve_connection(TokioIo::new(stream), service)
        });
        Self { server, store }
    }

    /// Returns the server's URL, `http://127.0.0.1:PORT`.
    pub fn endpoint(&self) -> String {
        format!("http://{}", self.server.address)
    }

    /// The arguments of `dataset create` and `storage create` for such a server, or a proxy in front of it.
    pub fn options(endpoint: &str) -> Vec<String> {
        let region = Self::REGION;
        let key = Self::KEY;
        [("endpoint", endpoint), ("region", region), ("access_key_id", key), ("secret_access_key", key)]
            .map(|(name, value)| format!("--option={name}={value}"))
            .into()
    }

    pub fn put_object(&self, bucket: &str, key: &str, data: &[u8]) {
        let object = object_of(data);
        lock(&self.store).bucket(bucket).objects.insert(key.to_owned(), object);
    }

    /// Stores an object that has `data` this many times, and takes its memory only once. Its checksum is wrong.
    pub fn put_repeated(&self, bucket: &str, key: &str, data: &[u8], times: usize) {
        let object = object_of(data).repeated(times);
        lock(&self.store).bucket(bucket).objects.insert(key.to_owned(), object);
    }

    /// Answers server-side copies from now on: of whole objects up to 5 GiB, and of ranges into parts. An object that
    /// was copied in parts has a wrong checksum.
    pub fn allow_copies(&self) {
        lock(&self.store).allows_copies = true;
    }

    /// Gives an object a header of user metadata, such as `x-amz-meta-mtime`.
    pub fn set_metadata(&self, bucket: &str, key: &str, header: &'static str, value: &'static str) {
        let mut store = lock(&self.store);
        let headers = &mut store.bucket(bucket).objects.get_mut(key).expect("the object exists").headers;
        headers.insert(header, HeaderValue::from_static(value));
    }

    /// Moves an object to the class `GLACIER`, without a restored copy.
    pub fn archive(&self, bucket: &str, key: &str) {
        let mut store = lock(&self.store);
        let headers = &mut store.bucket(bucket).objects.get_mut(key).expect("the object exists").headers;
        headers.insert(CLASS, HeaderValue::from_static("GLACIER"));
        headers.remove(RESTORE);
    }

    /// Completes the restore of an object, which must have been asked for.
    pub fn finish_restore(&self, bucket: &str, key: &str) {
        let mut store = lock(&self.store);
        let headers = &mut store.bucket(bucket).objects.get_mut(key).expect("the object exists").headers;
        headers.insert(RESTORE, HeaderValue::from_static(RESTORED)).expect("a restore was asked for");
    }

    pub fn storage_class(&self, bucket: &str, key: &str) -> Option<String> {
        lock(&self.store).bucket(bucket).get(key).map(|object| object.class().to_owned())
    }

    pub fn get_object(&self, bucket: &str, key: &str) -> Option<Bytes> {
        lock(&self.store).bucket(bucket).get(key).map(|object| object.read(0..object.size()))
    }

    pub fn get_range(&self, bucket: &str, key: &str, range: Range<usize>) -> Option<Bytes> {
        lock(&self.store).bucket(bucket).get(key).map(|object| object.read(range))
    }

    /// Counts the stored objects of a bucket, and the unfinished uploads of all buckets. Generated objects are not
    /// counted.
    pub fn count_objects_and_uploads(&self, bucket: &str) -> (usize, usize) {
        let mut store = lock(&self.store);
        // Leave out the descriptions of copies, which are written in the background at an unknown time.
        let objects =
            store.bucket(bucket).objects.keys().filter(|key| !key.contains(".fluvial-versions/catalog/")).count();
        (objects, store.count_uploads())
    }

    /// Removes the objects whose keys begin with `prefix`, except generated ones.
    pub fn remove(&self, bucket: &str, prefix: &str) {
        lock(&self.store).bucket(bucket).objects.retain(|key, _| !key.starts_with(prefix));
    }

    /// Gives a bucket `count` objects with the same `data`, which take no memory. `key` computes the key of each from
    /// its number, and must return keys in ascending order.
    pub fn generate(&self, bucket: &str, count: u64, key: fn(u64) -> String, data: &[u8]) {
        lock(&self.store).bucket(bucket).generated = Some(Generated { count, key, object: object_of(data) });
    }

    /// Answers `503 SlowDown` to requests beyond this rate.
    pub fn throttle(&self, requests_per_second: Option<u32>) {
        lock(&self.store).rate = requests_per_second;
    }

    /// Prints each request with its time to standard error from now on.
    pub fn trace(&self) {
        lock(&self.store).is_traced = true;
    }

    /// Returns the counts of requests by kind, and resets them.
    pub fn take_requests(&self) -> Requests {
        std::mem::take(&mut lock(&self.store).requests)
    }
}

fn object_of(data: &[u8]) -> Object {
    let mut hasher = Hasher::default();
    hasher.push(data);
    hasher.finish(&HeaderMap::new())
}
