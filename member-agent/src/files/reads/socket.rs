//! Passes file descriptors to programs on this machine, which then read and map the files without the agent.
//!
//! One JSON packet is a request, and gets one in reply, as described below. Invariant: no descriptor lets its
//! receiver change the cache or the source.

// A client in Python, and the fields of the packets:
//
//     import json, mmap, socket, subprocess
//
//     s3 = json.loads(subprocess.check_output(["fluvial", "dataset", "s3", "trips", "--format", "json"]))
//     agent = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
//     agent.connect("\0" + s3["socket"][1:])
//     keys = {name: s3[name] for name in ("accessKeyId", "secretAccessKey")}
//     agent.send(json.dumps({**keys, "namespace": "default", "dataset": "trips", "path": "2024.parquet"}).encode())
//     reply, descriptors, _, _ = socket.recv_fds(agent, 65536, 1)
//     data = mmap.mmap(descriptors[0], 0, prot=mmap.PROT_READ)
//
// - request, up to 32 KiB: those above; `root` selects a version; `"fetch": true` waits until this agent's cache has
//   the file
// - reply: `size`, `etag`, `mtimeNs` and `root`, or else `code` and `error`
// - both: `fluvial-protocol`, the protocol number; a request that states another than the agent's is refused
// - request with an empty `path`: `prefetch` lists the files that are read next; the reply's `accepted` says whether
//   the cache will fetch them
//
// The reply has a descriptor if the file is fully cached, lies in a folder on this machine, or is at most 1 MiB. For
// other files, use the S3 endpoint.
//
// Short-circuit reads:
//
// Root and the agent's own user can open cached files without a request for each. A request with `"locations": true`
// and an empty `path` returns a location table, with records `\0\0PATH\0SIZE\0LOCATION` sorted by path. Read it with
// `mmap`, because all clients share its offset. If a path is not listed, or the file at `LOCATION` was evicted, request
// it as usual. These users could enter the cache directory anyway, and a request costs more than reading a small file.

use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::sync::Arc;
use std::time::Duration;

use fluvial_base::compatibility::{self, HEADER, PROTOCOL};
use fluvial_engine::nodecache::PART_BYTES;
use fluvial_model::routing::reads::http::etag;
use fluvial_mount::wire;
use nix::sys::memfd::{MFdFlags, memfd_create};
use secrecy::ExposeSecret as _;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_seqpacket::UnixSeqpacket;

use super::body::Chunks;
use super::error::ReadError;
use super::key_rights::Grants;

/// How long a client may take to send a request or accept a reply.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// The timeout of a request to open a file.
const OPEN_TIMEOUT: Duration = Duration::from_secs(300);
/// The timeout of a request that first fetches the whole file into the cache.
const FETCH_TIMEOUT: Duration = Duration::from_secs(6 * 3600);
/// A cap on the bytes that a client says it has read, so that a wrong number cannot overflow the sums in SQL.
const MAX_REPORTED_BYTES: u64 = 1 << 44;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Request {
    /// The protocol number of a client of Fluvial's own. Other programs state none.
    #[serde(rename = "fluvial-protocol")]
    protocol: Option<u32>,
    access_key_id: String,
    secret_access_key: String,
    namespace: String,
    dataset: String,
    path: String,
    root: Option<String>,
    #[serde(default)]
    fetch: bool,
    /// Asks for the dataset's location table, which says where its cached files are on disk, instead of for a file.
    #[serde(default)]
    locations: bool,
    /// In a request for `locations`, how many files the client has opened through the location table since it last
    /// asked.
    #[serde(default)]
    opens: u32,
    #[serde(default)]
    bytes_read: u64,
    /// Names the files that the client reads next, instead of asking for a file.
    prefetch: Option<Vec<String>>,
}

/// Serves a connection until the client closes it or is idle.
pub(super) async fn serve(socket: UnixSeqpacket, grants: &Grants, budget: &Arc<Semaphore>) -> io::Result<()> {
    let uid = socket.peer_cred()?.uid();
    loop {
        let opened = match timeout(IDLE_TIMEOUT, wire::receive::<Request>(&socket)).await? {
            Ok(None) => return Ok(()),
            Ok(Some(wire::Received { message, .. })) => {
                let limit = if message.fetch { FETCH_TIMEOUT } else { OPEN_TIMEOUT };
                let late = |_| Err(ReadError::unavailable(format!("the file was not ready within {limit:?}")));
                timeout(limit, Box::pin(open(message, uid, grants, budget))).await.unwrap_or_else(late)
            }
            // An error of the socket ends the connection. A malformed request only gets an error reply.
            Err(error) if error.raw_os_error().is_some() => return Err(error),
            Err(_) => Err(ReadError::Invalid(
                "expected JSON with accessKeyId, secretAccessKey, namespace, dataset and path".to_owned(),
            )),
        };
        let failed = |error: ReadError| (json!({ "code": error.status().as_u16(), "error": error.to_string() }), None);
        let (mut reply, file) = opened.unwrap_or_else(failed);
        reply[HEADER] = PROTOCOL.into();
        timeout(IDLE_TIMEOUT, wire::send(&socket, &reply, file.as_deref())).await??;
    }
}

/// Authenticates a request of the local user `uid`, and returns the JSON reply and the descriptor to pass with it, if
/// there is one.
async fn open(
    request: Request,
    uid: u32,
    grants: &Grants,
    budget: &Arc<Semaphore>,
) -> Result<(Value, Option<Arc<File>>), ReadError> {
    if let Some(why) = request.protocol.and_then(|number| compatibility::mismatch("the agent", "the client", number)) {
        return Err(ReadError::Invalid(why));
    }
    let Request { access_key_id, secret_access_key, namespace, dataset, path, root, fetch, locations, .. } = request;
    let expected = grants.secret_key(&access_key_id).await?;
    // Compare hashes instead of the secrets, because `blake3::Hash` compares in constant time.
    if blake3::hash(expected.expose_secret().as_bytes()) != blake3::hash(secret_access_key.as_bytes()) {
        return Err(ReadError::Denied("the secret does not belong to the access key".to_owned()));
    }
    let view = grants.view(&access_key_id, &namespace, &dataset, &root.unwrap_or_default()).await?;

    if let Some(names) = request.prefetch {
        let is_accepted = view.prefetch(&names).await?;
        return Ok((json!({ "root": view.version.root, "accepted": is_accepted }), None));
    }

    // A request for the location table also reports how much the client has read directly from the cache.
    if locations {
        let table = view.locations(uid).await?;
        if table.is_some() {
            view.usage.add_hits(request.opens.into(), request.bytes_read.min(MAX_REPORTED_BYTES));
        }
        return Ok((json!({ "root": view.version.root }), table));
    }

    // Pass the file's own descriptor. If there is none, copy a small file into memory; a large one gets no descriptor.
    let (path, file) = view.stat(&path).await?;
    let reader = view.open(path, file).await;
    let descriptor = match reader.descriptor(uid, fetch).await? {
        None if file.size <= PART_BYTES => {
            Some(Arc::new(in_memory(Chunks::new(reader, 0..file.size, budget.clone())).await?))
        }
        descriptor => descriptor,
    };
    let etag = format!("\"{}\"", etag(&file, view.version.rewrites));
    Ok((json!({ "size": file.size, "etag": etag, "mtimeNs": file.mtime_ns, "root": view.version.root }), descriptor))
}

/// Copies a small file into an anonymous file in memory.
async fn in_memory(mut chunks: Chunks) -> Result<File, ReadError> {
    let failed = |error: io::Error| ReadError::unavailable(format!("copy the file to memory: {error}"));
    let mut file = File::from(memfd_create("fluvial", MFdFlags::MFD_CLOEXEC).map_err(|errno| failed(errno.into()))?);
    while let Some(chunk) = chunks.next().await? {
        file.write_all(&chunk).map_err(failed)?;
    }
    file.rewind().map_err(failed)?;
    Ok(file)
}
