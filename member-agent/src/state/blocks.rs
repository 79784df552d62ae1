//! ⑤ Transfers manifest blocks between this agent and the hub: pushed before the report that names their root, pulled
//! before a version is cached or checked.
//!
//! Subtrees that the hub already has are skipped. The hub is asked each time, because it garbage-collects unreferenced
//! blocks. Received blocks are verified against their hash.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::cache::DatasetKey;
use fluvial_base::copies::file_report::Summary;
use fluvial_base::limits::UPLOAD_RECHECK;
use fluvial_base::manifest::block::{DecodeError, decode};
use fluvial_base::manifest::hash::{BlockHash, Digest, Root};
use fluvial_base::reporting::causes::chain;
use fluvial_proto::clients::{AgentServiceClient, RequestStream};
use fluvial_proto::v1::{Block, BlockNames, BlockRequest, RangeHashes, RangeHashesRequest};
use fluvial_stores::error::TransferError;
use fluvial_transfer::kept::BlockFetcher;
use fluvial_transfer::ranges::OtherAgents;
use fluvial_transfer::records::blocks::BlockStore;
use prost::Message as _;
use tokio::sync::watch;
use tonic::transport::Channel;

/// A push ends its call at this many blocks, or once it has this many bytes.
pub(crate) const BLOCKS_PER_CALL: usize = 4096;
pub(crate) const BYTES_PER_CALL: usize = 16 << 20;
/// How many calls of a pull run at once. The hub allows an agent 16.
const CONCURRENT_CALLS: usize = 4;
/// Block hashes per query: the hub's limit.
const NAMES_PER_CALL: usize = 1000;
/// How long one call may take. It allows for 16 MiB over a slow connection.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a reader waits for the range hashes of other agents, before it computes them itself.
const RANGE_HASHES_TIMEOUT: Duration = Duration::from_secs(3);
const PULL: &str = "pull block";

/// Why manifest blocks could not be transferred.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{op}: the hub does not answer or refused the request")]
    Hub {
        op: &'static str,
        #[source]
        source: Box<tonic::Status>,
    },
    #[error("{0}")]
    NoRoom(String),
    #[error("pull block {block}: the data from the hub does not match the hash")]
    OtherBytes { block: BlockHash },
    #[error("push version {root}: block {block} is missing locally")]
    Missing { root: Root, block: BlockHash },
    #[error("read block {block}")]
    Decode {
        block: BlockHash,
        #[source]
        source: DecodeError,
    },
    #[error("use block store")]
    Store(#[source] TransferError),
    #[error("{op}: the agent is shutting down")]
    Ending { op: &'static str },
}

/// Passes the hub's status through to callers that this agent proxies for.
impl From<Error> for tonic::Status {
    fn from(error: Error) -> Self {
        match error {
            Error::Hub { source, .. } => *source,
            error => Self::unavailable(chain(&error)),
        }
    }
}

/// Client for the current hub.
pub type Client = AgentServiceClient;

/// The connection to the current hub.
#[derive(Clone)]
pub struct HubLink {
    channel: watch::Receiver<Option<Channel>>,
    is_refused: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl fmt::Debug for HubLink {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("HubLink").finish_non_exhaustive()
    }
}

impl HubLink {
    /// Creates a link that uses whichever connection the uplink currently publishes in `channel`. `is_refused` says
    /// whether the hubs reject this agent.
    pub fn new(
        channel: watch::Receiver<Option<Channel>>,
        is_refused: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Self {
        Self { channel, is_refused: Arc::new(is_refused) }
    }

    /// Whether the hubs no longer accept this agent's certificate.
    pub(crate) fn is_refused(&self) -> bool {
        (self.is_refused)()
    }

    /// The connection, if there is one.
    pub(crate) fn channel(&self) -> Option<Channel> {
        self.channel.borrow().clone()
    }

    /// Makes one call, if there is a connection.
    ///
    /// # Errors
    /// If there is no connection, or the hub refuses or does not answer in time.
    pub async fn call<T>(
        &self,
        op: &'static str,
        call: impl AsyncFnOnce(Client) -> Result<T, tonic::Status>,
    ) -> Result<T, Error> {
        let connected = self.channel.borrow().clone();
        let none =
            || Error::Hub { op, source: Box::new(tonic::Status::unavailable("there is no connection to any hub")) };
        with_timeout(op, call(Client::new(connected.ok_or_else(none)?))).await
    }

    /// Waits for a connection; the caller bounds the wait by its own cancellation.
    async fn client(&self, op: &'static str) -> Result<Client, Error> {
        let mut channel = self.channel.clone();
        let connected = channel.wait_for(Option::is_some).await.map_err(|_| Error::Ending { op })?;
        connected.clone().map(AgentServiceClient::new).ok_or(Error::Ending { op })
    }
}

/// Awaits a call to the hub for at most `CALL_TIMEOUT`. A failure names the operation `op`.
async fn with_timeout<T>(op: &'static str, call: impl Future<Output = Result<T, tonic::Status>>) -> Result<T, Error> {
    let result = tokio::time::timeout(CALL_TIMEOUT, call).await;
    let result =
        result.unwrap_or_else(|_| Err(tonic::Status::deadline_exceeded(format!("no answer in {CALL_TIMEOUT:?}"))));
    result.map_err(|source| Error::Hub { op, source: Box::new(source) })
}

/// Decodes a block of a manifest tree, and returns the hashes of the blocks that it refers to.
fn children(hash: BlockHash, bytes: &[u8]) -> Result<Vec<BlockHash>, Error> {
    decode(bytes).map(|node| node.below()).map_err(|source| Error::Decode { block: hash, source })
}

/// Uploads the blocks of a version that the hub lacks. They count against the hub's limit for `namespace`; an empty
/// name charges no namespace.
///
/// # Errors
/// If a block is missing locally, or the hub rejects one.
pub async fn push(link: &HubLink, blocks: &BlockStore, root: Root, namespace: &str) -> Result<(), Error> {
    let started = std::time::Instant::now();
    push_missing(link, blocks, root, namespace).await?;
    // After a long upload, check again: the hub may have deleted an old version meanwhile, including blocks that this
    // version shares with it.
    if started.elapsed() > UPLOAD_RECHECK {
        push_missing(link, blocks, root, namespace).await?;
    }
    Ok(())
}

/// Asks the hub which blocks of a version it lacks, and uploads those in batches.
async fn push_missing(link: &HubLink, blocks: &BlockStore, root: Root, namespace: &str) -> Result<(), Error> {
    const OP: &str = "push blocks";
    let mut missing_hashes = missing(link, blocks, root).await?;
    while !missing_hashes.is_empty() {
        let mut client = link.client(OP).await?;
        let store = blocks.clone();
        let namespace = namespace.to_owned();
        let read_batch = move || {
            let mut batch = Vec::new();
            let mut batch_bytes = 0;
            // The blocks were found from the top down, and are sent from the bottom up. An interrupted push then leaves
            // mostly complete subtrees, which the next push skips.
            while batch.len() < BLOCKS_PER_CALL
                && batch_bytes < BYTES_PER_CALL
                && let Some(hash) = missing_hashes.pop()
            {
                let data = read_block(&store, root, hash)?;
                batch_bytes += data.len();
                batch.push(Block { hash: hash_to_wire(&hash), data, namespace: namespace.clone(), more: Vec::new() });
            }
            Ok::<_, Error>((batch, missing_hashes))
        };
        let (batch, remaining_hashes) =
            fluvial_runtime::spawn_blocking(read_batch).await.map_err(|_| Error::Ending { op: OP })??;
        missing_hashes = remaining_hashes;
        match with_timeout(OP, client.put_blocks(RequestStream::new(tokio_stream::iter(batch)))).await {
            Err(Error::Hub { source, .. }) if source.code() == tonic::Code::ResourceExhausted => {
                return Err(Error::NoRoom(source.message().to_owned()));
            }
            pushed => drop(pushed?),
        }
    }
    Ok(())
}

fn hash_to_wire(hash: &BlockHash) -> Bytes {
    Bytes::copy_from_slice(hash.as_bytes())
}

/// Uploads the blocks that hold the rows of a file report, if the report has rows. Rows are stored as blocks because
/// hubs already replicate those and collect their garbage.
pub async fn push_report(link: &HubLink, blocks: &BlockStore, report: &Summary) -> Result<(), Error> {
    let Ok(root) = report.rows_root.parse() else { return Ok(()) };
    push(link, blocks, root, "").await
}

fn read_block(store: &BlockStore, root: Root, hash: BlockHash) -> Result<Bytes, Error> {
    store.get(&hash).map_err(Error::Store)?.ok_or(Error::Missing { root, block: hash })
}

/// Returns the version's blocks that the hub lacks. Queries top-down and skips complete subtrees.
async fn missing(link: &HubLink, blocks: &BlockStore, root: Root) -> Result<Vec<BlockHash>, Error> {
    const OP: &str = "ask for missing blocks";
    let mut missing_hashes = Vec::new();
    let mut queried_hashes = HashSet::from([root.block()]);
    let mut level = vec![root.block()];
    while !level.is_empty() {
        let mut next_level = Vec::new();
        for batch in level.chunks(NAMES_PER_CALL) {
            let hashes = batch.iter().map(hash_to_wire).collect();
            let asked_hashes: HashSet<&BlockHash> = batch.iter().collect();
            let mut client = link.client(OP).await?;
            let answer = with_timeout(OP, client.missing_blocks(BlockNames { hashes })).await?.into_inner();
            // Accept only hashes that were asked for.
            let reported_missing: Vec<BlockHash> = answer
                .hashes
                .iter()
                .filter_map(|name| <[u8; 32]>::try_from(&name[..]).ok().map(BlockHash::from_bytes))
                .filter(|hash| asked_hashes.contains(hash))
                .collect();
            let store = blocks.clone();
            // The children of the missing blocks form the next level to ask about.
            let read_children = move || {
                let children_of = |hash: &BlockHash| children(*hash, &read_block(&store, root, *hash)?);
                let child_lists: Vec<_> = reported_missing.iter().map(children_of).collect::<Result<_, Error>>()?;
                Ok::<_, Error>((reported_missing, child_lists))
            };
            let (reported_missing, child_lists) =
                fluvial_runtime::spawn_blocking(read_children).await.map_err(|_| Error::Ending { op: OP })??;
            missing_hashes.extend(reported_missing);
            next_level.extend(child_lists.into_iter().flatten().filter(|child| queried_hashes.insert(*child)));
        }
        level = next_level;
    }
    Ok(missing_hashes)
}

/// Fetches the blocks of a version that are missing locally.
///
/// # Errors
/// If the hub does not answer, lacks a block, or sends a block with the wrong hash.
pub async fn pull(link: &HubLink, blocks: &BlockStore, root: Root) -> Result<(), Error> {
    pull_all(link, blocks, &[root]).await
}

/// Like [`pull`], for several versions. A block that they share is checked only once.
pub async fn pull_all(link: &HubLink, blocks: &BlockStore, roots: &[Root]) -> Result<(), Error> {
    let mut wanted_hashes: Vec<BlockHash> = roots.iter().map(|root| root.block()).collect();
    let mut seen_hashes: HashSet<BlockHash> = wanted_hashes.iter().copied().collect();
    while !wanted_hashes.is_empty() {
        // Look up one batch locally. The children of every block, whether local or fetched, are wanted next.
        let batch = wanted_hashes.split_off(wanted_hashes.len().saturating_sub(CONCURRENT_CALLS * NAMES_PER_CALL));
        let store = blocks.clone();
        let read_local = move || {
            let mut child_hashes = Vec::new();
            let mut missing_hashes = Vec::new();
            for hash in batch {
                // An unreadable block is fetched again, like a missing one.
                match store.get_and_keep(&hash) {
                    Some(bytes) => child_hashes.extend(children(hash, &bytes)?),
                    None => missing_hashes.push(hash),
                }
            }
            Ok::<_, Error>((child_hashes, missing_hashes))
        };
        let (mut child_hashes, mut missing_hashes) =
            fluvial_runtime::spawn_blocking(read_local).await.map_err(|_| Error::Ending { op: PULL })??;
        while !missing_hashes.is_empty() {
            // The hub may answer only a part of each request, so repeat until all blocks have arrived.
            let shares = missing_hashes.chunks(missing_hashes.len().div_ceil(CONCURRENT_CALLS));
            let fetched_blocks =
                futures::future::try_join_all(shares.map(|share| download(link, blocks, share))).await?;
            let fetched_blocks: HashMap<BlockHash, Bytes> = fetched_blocks.into_iter().flatten().collect();
            missing_hashes.retain(|hash| !fetched_blocks.contains_key(hash));
            for (hash, bytes) in &fetched_blocks {
                child_hashes.extend(children(*hash, bytes)?);
            }
        }
        wanted_hashes.extend(child_hashes.into_iter().filter(|child| seen_hashes.insert(*child)));
    }
    Ok(())
}

/// Requests `hashes` from the hub in one call, and stores and returns the blocks that arrive.
///
/// The first block is required; the hub may omit others. Blocks are matched by hashing their contents, which verifies
/// them.
async fn download(
    link: &HubLink,
    blocks: &BlockStore,
    hashes: &[BlockHash],
) -> Result<HashMap<BlockHash, Bytes>, Error> {
    let Some((first, others)) = hashes.split_first() else { return Ok(HashMap::new()) };
    let mut client = link.client(PULL).await?;
    let request = BlockRequest { hash: hash_to_wire(first), more: others.iter().map(hash_to_wire).collect() };
    let Block { data, more, .. } = with_timeout(PULL, client.get_block(request)).await?.into_inner();
    let mut received_blocks: HashMap<_, _> =
        more.into_iter().chain([data]).map(|bytes| (BlockHash::of(&bytes), bytes)).collect();
    let requested_blocks: HashMap<_, _> = hashes.iter().filter_map(|hash| received_blocks.remove_entry(hash)).collect();
    if !requested_blocks.contains_key(first) {
        return Err(Error::OtherBytes { block: *first });
    }
    let store = blocks.clone();
    let contents = requested_blocks.values().cloned().collect::<Vec<_>>();
    let store_result = fluvial_runtime::spawn_blocking(move || store.put_all(&contents)).await;
    store_result.map_err(|_| Error::Ending { op: PULL })?.map_err(Error::Store)?;
    Ok(requested_blocks)
}

/// Fetches the missing blocks of these versions, but skips versions that were pulled this way before. It is meant for
/// frequent work on a few changed paths.
///
/// Each version is then marked as held in the block store, which protects its blocks from garbage collection.
pub async fn pull_once(link: &HubLink, blocks: &BlockStore, roots: &[Root]) -> Result<(), Error> {
    let new: Vec<Root> = roots.iter().copied().filter(|root| !blocks.holds(*root)).collect();
    pull_all(link, blocks, &new).await?;
    roots.iter().for_each(|root| blocks.hold(*root, None));
    Ok(())
}

/// Fetches the missing blocks of these versions, for a full pass or scan.
///
/// A version that the store already holds intact is not pulled, because pulling marks its blocks to be kept for days,
/// even after a newer version replaces it.
pub async fn pull_unless_intact(link: &HubLink, blocks: &BlockStore, roots: &[Root]) -> Result<(), Error> {
    let store = blocks.clone();
    let roots = roots.to_vec();
    let others = fluvial_runtime::spawn_blocking(move || store.renew_holds(roots)).await;
    pull_all(link, blocks, &others.map_err(|_| Error::Ending { op: "pull blocks" })?).await
}

/// Fetches the manifests of kept versions as their readers need them.
pub(crate) struct Fetcher(pub HubLink, pub BlockStore);

/// Converts a failure to fetch a manifest into a transfer error that reports the hub as unreachable.
pub(crate) fn not_fetched(error: Error) -> TransferError {
    TransferError::Unreachable { op: "fetch a manifest from", backend: "the hub".to_owned(), why: chain(&error) }
}

#[fluvial_macros::dyn_async]
impl BlockFetcher for Fetcher {
    async fn block(&self, hash: BlockHash) -> Result<(), TransferError> {
        fetch(&self.0, &self.1, hash).await.map(drop).map_err(not_fetched)
    }

    async fn version(&self, root: Root) -> Result<(), TransferError> {
        pull(&self.0, &self.1, root).await.map_err(not_fetched)
    }
}

/// Returns a block from the local store, or fetches it from the hub and stores it.
pub async fn fetch(link: &HubLink, blocks: &BlockStore, hash: BlockHash) -> Result<Bytes, Error> {
    Ok(fetch_with(link, blocks, hash, Vec::new()).await?.0)
}

/// Like [`fetch`], and also returns up to a megabyte of the blocks `more`, for a node that pulls through this agent.
pub async fn fetch_with(
    link: &HubLink,
    blocks: &BlockStore,
    hash: BlockHash,
    mut more: Vec<BlockHash>,
) -> Result<(Bytes, Vec<Bytes>), Error> {
    more.truncate(NAMES_PER_CALL);
    let store = blocks.clone();
    let other_hashes = more.clone();
    let read_local = move || {
        let first_block = store.get_and_keep(&hash)?;
        let mut total_bytes = first_block.len();
        let fits = |block: &Bytes| {
            total_bytes += block.len();
            total_bytes <= 1 << 20
        };
        Some((
            first_block.clone(),
            other_hashes.iter().filter_map(|hash| store.get_and_keep(hash)).take_while(fits).collect(),
        ))
    };
    // An unreadable block is fetched again, like a missing one.
    if let Some(local_blocks) =
        fluvial_runtime::spawn_blocking(read_local).await.map_err(|_| Error::Ending { op: PULL })?
    {
        return Ok(local_blocks);
    }
    more.insert(0, hash);
    let mut fetched_blocks = download(link, blocks, &more).await?;
    let first_block = fetched_blocks.remove(&hash).ok_or(Error::OtherBytes { block: hash })?;
    Ok((first_block, fetched_blocks.into_values().collect()))
}

/// The range hashes that this agent has for the file with this digest. Empty if it has none.
pub(crate) async fn own_range_hashes(blocks: &BlockStore, digest: Bytes) -> Bytes {
    let store = blocks.range_hashes();
    fluvial_runtime::spawn_blocking(move || store.to_send(&digest)).await.unwrap_or_default()
}

/// Asks the hub for the range hashes that other agents have for a file. Empty if none has them, or nobody answers.
async fn ask_for_range_hashes(link: &HubLink, request: RangeHashesRequest) -> Bytes {
    let call = link.call("find range hashes", async |mut hub: Client| hub.find_range_hashes(request).await);
    match tokio::time::timeout(RANGE_HASHES_TIMEOUT, call).await {
        Ok(Ok(answer)) => answer.into_inner().hashes,
        Ok(Err(_)) | Err(_) => Bytes::new(),
    }
}

/// Answers a node or pod of this cluster with this agent's range hashes, or else with those of other agents.
pub(crate) async fn range_hashes_for_node(link: &HubLink, blocks: &BlockStore, ask: RangeHashesRequest) -> RangeHashes {
    let own = own_range_hashes(blocks, ask.digest.clone()).await;
    RangeHashes { hashes: if own.is_empty() { ask_for_range_hashes(link, ask).await } else { own } }
}

#[fluvial_macros::dyn_async]
impl OtherAgents for HubLink {
    async fn range_hashes(&self, dataset: &DatasetKey, digest: Digest) -> Bytes {
        let DatasetKey { namespace, name, .. } = dataset.clone();
        let digest = Bytes::copy_from_slice(digest.as_bytes());
        ask_for_range_hashes(self, RangeHashesRequest { namespace, dataset: name, digest }).await
    }
}

/// Looks up the blocks `names` locally, for a hub that has lost them. Returns an encoded [`Block`] message with up to 1
/// MiB of the blocks that were found.
pub(crate) async fn find(blocks: BlockStore, names: BlockNames) -> Bytes {
    let read = move || {
        let hashes = names.hashes.iter().take(NAMES_PER_CALL).filter_map(|name| name[..].try_into().ok());
        let local_blocks = hashes.filter_map(|hash| blocks.get(&BlockHash::from_bytes(hash)).ok().flatten());
        let mut total_bytes = 0;
        let fits = |block: &Bytes| {
            total_bytes += block.len();
            total_bytes <= 1 << 20
        };
        Block { more: local_blocks.take_while(fits).collect(), ..Block::default() }.encode_to_vec().into()
    };
    fluvial_runtime::spawn_blocking(read).await.unwrap_or_default()
}
