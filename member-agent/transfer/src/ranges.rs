//! Checks a range of a file against the file's digest, without reading the rest of the file.
//!
//! A BLAKE3 digest is the root of a tree, so hashing a file yields the hash of each MiB for free, and a list of such
//! hashes can be checked against the digest. A pass records them in [`RangeHashes`]. A reader takes them from there,
//! or from the agent that wrote the copy, or else computes them by reading the file once.
//!
//! Invariant: hashes are used only after they have been combined into the digest, wherever they came from.

pub mod served;

use std::convert::Infallible;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use blake3::OUT_LEN;
use blake3::hazmat::ChainingValue;
use bytes::Bytes;
use fluvial_base::cache::DatasetKey;
use fluvial_base::manifest::hash::Digest;
use fluvial_macros::dyn_async;
use futures::StreamExt as _;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use tokio::sync::Mutex;

use self::served::ServedTags;
use crate::hashing::digest::{merge, part_value, subtree};
use crate::records::blocks::BlockStore;
use crate::records::range_hashes::RangeHashes;

/// The size of the pieces that have a hash. A checked read is rounded to whole pieces.
pub const PIECE: u64 = 1 << 20;
/// The size of one read while hashes are computed, and how many of them run at a time.
const STEP: u64 = 4 << 20;
const CONCURRENT_STEPS: usize = 4;
/// The memory for checked hashes, which is enough for 256 GiB of files.
const CACHED_BYTES: u64 = 8 << 20;
const CACHED_FILES: usize = 1024;
/// How long other agents are not asked again for the hashes of a file.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(60);

/// The hashes of the pieces in `data`, which begins at `offset` in its file.
fn hash_pieces(offset: u64, data: &[u8]) -> Vec<ChainingValue> {
    (0..).zip(data.chunks(PIECE as usize)).map(|(number, piece)| part_value(offset + number * PIECE, piece)).collect()
}

/// Returns the digest of a whole file, and records the hashes of its pieces.
pub(crate) fn hash_file(store: &RangeHashes, data: &[u8]) -> Digest {
    if data.len() as u64 <= PIECE {
        return Digest::of(data);
    }
    let pieces = hash_pieces(0, data);
    let digest = merge(data.len() as u64, PIECE, &pieces);
    store.put(digest.as_bytes(), &pieces);
    digest
}

/// Returns the hash of one part of a file, and records the hashes of its pieces.
pub(crate) fn hash_part(store: &RangeHashes, offset: u64, data: &[u8]) -> ChainingValue {
    record_part(store, data.len() as u64, PIECE, &hash_pieces(offset, data))
}

/// Like [`hash_part`], from the hashes of the part's chunks. `chunk_size` is a power of two of at most [`PIECE`].
pub(crate) fn record_part(
    store: &RangeHashes,
    length: u64,
    chunk_size: u64,
    chunks: &[ChainingValue],
) -> ChainingValue {
    let by_piece = (0..).zip(chunks.chunks((PIECE / chunk_size) as usize));
    let pieces: Vec<_> =
        by_piece.map(|(number, chunks)| subtree(PIECE.min(length - number * PIECE), chunk_size, chunks)).collect();
    let hash = subtree(length, PIECE, &pieces);
    store.put(&hash, &pieces);
    hash
}

/// The agents that may have written a copy of a dataset.
#[dyn_async]
pub trait OtherAgents: Send + Sync + 'static {
    /// What one of them has for a file, from [`RangeHashes::to_send`]. Empty if none answers.
    async fn range_hashes(&self, dataset: &DatasetKey, digest: Digest) -> Bytes;
}

/// How far a reader goes to get the hashes of a file. Without them, the range is not checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effort {
    /// Use only this agent's hashes. This is for a source, which Fluvial has not written.
    OwnHashes,
    /// Ask other agents too. This is for a download from a copy, whose digest is checked at its end anyway.
    AskOthers,
    /// If no agent has them, read the whole file.
    ReadFile,
}

impl Effort {
    /// The effort for a read from a copy or a source. `is_download` says that the reader checks the whole file.
    pub const fn of(is_copy: bool, is_download: bool) -> Self {
        match (is_copy, is_download) {
            (false, _) => Self::OwnHashes,
            (true, true) => Self::AskOthers,
            (true, false) => Self::ReadFile,
        }
    }
}

/// A file whose ranges are checked.
#[derive(Debug, Clone, Copy)]
pub struct FileToCheck<'a> {
    pub dataset: &'a DatasetKey,
    pub digest: Digest,
    pub size: u64,
    /// The name of the place that is read. Readers of one place share the work of computing hashes.
    pub place: &'a str,
    pub effort: Effort,
}

/// Consecutive bytes of a file with a known hash: the whole file, a part or a piece.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Span {
    offset: u64,
    length: u64,
    hash: ChainingValue,
    is_file: bool,
}

/// The checked hashes of the equal shares into which a span divides.
type Shares = Arc<[ChainingValue]>;

impl Span {
    fn of(file: &FileToCheck<'_>) -> Self {
        Self { offset: 0, length: file.size, hash: *file.digest.as_bytes(), is_file: true }
    }

    const fn end(&self) -> u64 {
        self.offset + self.length
    }

    /// The size of each of `count` shares but the last. It is a power of two.
    const fn share_size(&self, count: usize) -> u64 {
        self.length.div_ceil(count as u64).next_power_of_two()
    }

    /// Whether these are the hashes of this span's shares.
    fn consists_of(&self, shares: &[ChainingValue]) -> bool {
        if shares.len() < 2 {
            return false;
        }
        let size = self.share_size(shares.len());
        if size < blake3::CHUNK_LEN as u64 || self.length.div_ceil(size) != shares.len() as u64 {
            return false;
        }
        let hash = if self.is_file {
            *merge(self.length, size, shares).as_bytes()
        } else {
            subtree(self.length, size, shares)
        };
        hash == self.hash
    }

    /// Those of this span's shares that overlap `range`.
    fn shares_in(&self, shares: &[ChainingValue], range: &Range<u64>) -> Vec<Self> {
        let size = self.share_size(shares.len());
        let first = range.start.saturating_sub(self.offset) / size;
        let end = (range.end.min(self.end()) - self.offset).div_ceil(size);
        let share = |number: u64| {
            let offset = self.offset + number * size;
            Self { offset, length: size.min(self.end() - offset), hash: shares[number as usize], is_file: false }
        };
        (first..end).map(share).collect()
    }

    fn matches(&self, data: &[u8]) -> bool {
        self.hash == if self.is_file { *Digest::of(data).as_bytes() } else { part_value(self.offset, data) }
    }
}

#[derive(Clone)]
struct ByBytes;

impl Weighter<Span, Shares> for ByBytes {
    fn weight(&self, _: &Span, shares: &Shares) -> u64 {
        (size_of::<Span>() + shares.len() * OUT_LEN) as u64
    }
}

/// Reads ranges of files and checks them. Clones share what they know.
#[derive(Clone)]
pub struct RangeChecker(Arc<Shared>);

struct Shared {
    store: Arc<RangeHashes>,
    others: Option<Arc<dyn OtherAgents>>,
    checked: Cache<Span, Shares, ByBytes>,
    /// When other agents were asked for the hashes of a file.
    asked: Cache<Digest, Instant>,
    /// A lock for each span and place, which is held while the span is read for its hashes.
    turns: Cache<(Span, String), Arc<Mutex<()>>>,
    served_tags: ServedTags,
}

/// Runs a call on a blocking thread. It never returns if the runtime shuts down, which ends the caller too.
async fn blocking<T: Send + 'static>(call: impl FnOnce() -> T + Send + 'static) -> T {
    finished(fluvial_runtime::spawn_blocking(call).await).await
}

async fn finished<T>(joined: Result<T, tokio::task::JoinError>) -> T {
    match joined {
        Ok(output) => output,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => std::future::pending().await,
    }
}

impl RangeChecker {
    /// What ties the ranges of a file together if it has no digest to check them against.
    pub fn served_tags(&self) -> &ServedTags {
        &self.0.served_tags
    }

    /// A checker that uses the hashes beside `blocks`, and asks `others` for those that are missing.
    pub fn new(blocks: &BlockStore, others: Option<Arc<dyn OtherAgents>>) -> Self {
        Self(Arc::new(Shared {
            store: blocks.range_hashes(),
            others,
            checked: Cache::with_weighter(CACHED_FILES, CACHED_BYTES, ByBytes),
            asked: Cache::new(CACHED_FILES),
            served_tags: ServedTags::new(),
            turns: Cache::new(CACHED_FILES),
        }))
    }

    /// Whether [`Self::read`] checks the ranges of this file.
    pub async fn checks(&self, file: &FileToCheck<'_>) -> bool {
        if file.size <= PIECE {
            return file.effort == Effort::ReadFile;
        }
        let whole = Span::of(file);
        if self.shares_of(whole).await.is_some() {
            return true;
        }
        if let Some(others) = self.0.others.as_ref().filter(|_| file.effort >= Effort::AskOthers) {
            self.0.asked.remove_if(&file.digest, |asked| asked.elapsed() > ASK_AGAIN_AFTER);
            let ask = async {
                let sent = others.range_hashes(file.dataset, file.digest).await;
                self.keep(whole, sent.as_chunks::<OUT_LEN>().0.to_vec()).await;
                Ok::<_, Infallible>(Instant::now())
            };
            let Ok(_) = self.0.asked.get_or_insert_async(&file.digest, ask).await;
        }
        file.effort == Effort::ReadFile || self.0.checked.contains_key(&whole)
    }

    /// Reads a range, which must lie in the file, through `read(offset, length)`. Returns `None` if the bytes are not
    /// those of the file.
    ///
    /// # Errors
    /// Those of `read`.
    pub async fn read<E, F>(
        &self,
        file: &FileToCheck<'_>,
        range: Range<u64>,
        read: impl Fn(u64, u64) -> F + Clone + Send + Sync + 'static,
    ) -> Result<Option<Bytes>, E>
    where
        E: Send + 'static,
        F: Future<Output = Result<Bytes, E>> + Send,
    {
        if range.is_empty() || !self.checks(file).await {
            return read(range.start, range.end - range.start).await.map(Some);
        }
        // Divide the file until each span is a piece, or is wanted as a whole.
        let mut spans = Vec::new();
        let mut undivided = vec![Span::of(file)];
        while let Some(span) = undivided.pop() {
            if span.length <= PIECE || (range.start <= span.offset && span.end() <= range.end) {
                spans.push(span);
                continue;
            }
            let shares = match self.shares_of(span).await {
                Some(shares) => Some(shares),
                None => self.compute(span, file.place, read.clone()).await?,
            };
            let Some(shares) = shares else { return Ok(None) };
            undivided.extend(span.shares_in(&shares, &range).into_iter().rev());
        }
        let start = spans.first().map_or(range.start, |span| span.offset);
        let length = spans.last().map_or(range.end, Span::end) - start;
        let data = read(start, length).await?;
        let check = move || {
            let within = |from: u64, to: u64| (from - start) as usize..(to - start) as usize;
            let is_intact = data.len() as u64 == length
                && spans.iter().all(|span| span.matches(&data[within(span.offset, span.end())]));
            is_intact.then(|| data.slice(within(range.start, range.end)))
        };
        Ok(blocking(check).await)
    }

    /// The hashes of a span's shares, if this agent has them.
    async fn shares_of(&self, span: Span) -> Option<Shares> {
        if let Some(shares) = self.0.checked.get(&span) {
            return Some(shares);
        }
        let store = self.0.store.clone();
        let shares: Shares = blocking(move || store.get(&span.hash).filter(|all| span.consists_of(all))).await?.into();
        self.0.checked.insert(span, shares.clone());
        Some(shares)
    }

    /// Records the hashes of a span's shares, and returns them. Returns `None` if they are not the span's.
    async fn keep(&self, span: Span, shares: Vec<ChainingValue>) -> Option<Shares> {
        let store = self.0.store.clone();
        let record = move || span.consists_of(&shares).then_some(shares).inspect(|all| store.put(&span.hash, all));
        let shares: Shares = blocking(record).await?.into();
        self.0.checked.insert(span, shares.clone());
        Some(shares)
    }

    /// Reads a span for the hashes of its pieces. Returns `None` if it is damaged.
    ///
    /// The work goes on if the caller gives up, so that a reader who tries again need not start over.
    async fn compute<E, F>(
        &self,
        span: Span,
        place: &str,
        read: impl Fn(u64, u64) -> F + Send + Sync + 'static,
    ) -> Result<Option<Shares>, E>
    where
        E: Send + 'static,
        F: Future<Output = Result<Bytes, E>> + Send,
    {
        let Ok(turn) =
            self.0.turns.get_or_insert_with(&(span, place.to_owned()), || Ok::<_, Infallible>(Arc::default()));
        let turn = turn.lock_owned().await;
        if let Some(shares) = self.shares_of(span).await {
            return Ok(Some(shares));
        }
        let checker = self.clone();
        let work = async move {
            let _turn = turn;
            let step = |offset: u64| {
                let data = read(offset, STEP.min(span.end() - offset));
                async move {
                    let data = data.await?;
                    Ok::<_, E>(blocking(move || hash_pieces(offset, &data)).await)
                }
            };
            let offsets = futures::stream::iter((span.offset..span.end()).step_by(STEP as usize));
            let mut steps = offsets.map(step).buffered(CONCURRENT_STEPS);
            let mut pieces = Vec::new();
            while let Some(hashes) = steps.next().await {
                pieces.extend(hashes?);
            }
            Ok(checker.keep(span, pieces).await)
        };
        finished(fluvial_runtime::spawn(work).await).await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    const SIZE: u64 = 9 * PIECE + 7;
    const PART: u64 = 4 * PIECE;

    fn contents() -> Bytes {
        let mut data = vec![0; SIZE as usize];
        blake3::Hasher::new().finalize_xof().fill(&mut data);
        data.into()
    }

    fn rotten(data: &Bytes, at: u64) -> Bytes {
        let mut data = data.to_vec();
        data[at as usize] ^= 1;
        data.into()
    }

    /// Reads a range of `stored` as the file `right`. Returns whether it passed, and how many bytes were read.
    async fn passes(checker: &RangeChecker, right: &Bytes, stored: &Bytes, range: Range<u64>) -> (bool, u64) {
        let (dataset, size) = (&DatasetKey::default(), right.len() as u64);
        let file = FileToCheck { dataset, digest: Digest::of(right), size, place: "", effort: Effort::ReadFile };
        let count = Arc::new(AtomicU64::new(0));
        let (counter, stored) = (count.clone(), stored.clone());
        let read = move |offset: u64, length: u64| {
            counter.fetch_add(length, Ordering::Relaxed);
            std::future::ready(Ok::<_, Infallible>(stored.slice(offset as usize..(offset + length) as usize)))
        };
        let Ok(data) = checker.read(&file, range.clone(), read).await;
        assert!(data.iter().all(|data| *data == right[range.start as usize..range.end as usize]));
        (data.is_some(), count.load(Ordering::Relaxed))
    }

    /// Records a file as a pass does that copies it in parts, of which another node has copied the part `elsewhere`.
    fn copy(blocks: &BlockStore, data: &Bytes, elsewhere: Option<u64>) {
        let store = blocks.range_hashes();
        let hash = |(number, part): (u64, &[u8])| match elsewhere == Some(number) {
            true => part_value(number * PART, part),
            false => hash_part(&store, number * PART, part),
        };
        let parts: Vec<_> = (0..).zip(data.chunks(PART as usize)).map(hash).collect();
        store.put(merge(SIZE, PART, &parts).as_bytes(), &parts);
    }

    struct Sends(Bytes);

    #[dyn_async]
    impl OtherAgents for Sends {
        async fn range_hashes(&self, _: &DatasetKey, _: Digest) -> Bytes {
            self.0.clone()
        }
    }

    #[tokio::test]
    async fn only_the_pieces_of_a_range_are_read_and_only_a_damaged_one_fails() {
        let folder = tempfile::tempdir().unwrap();
        let blocks = BlockStore::open(folder.path()).unwrap();
        let data = &contents();
        copy(&blocks, data, Some(1));
        let checker = &RangeChecker::new(&blocks, None);
        let stored = &rotten(data, PIECE + 5);
        for (range, expected) in [
            (3..9, (true, PIECE)),
            (PIECE - 1..PIECE + 1, (false, 2 * PIECE)),
            (2 * PIECE - 1..2 * PIECE, (false, PIECE)),
            (SIZE - 8..SIZE, (true, PIECE + 7)),
            (PART..PART + 1, (true, PART + PIECE)),
            (PART - 1..SIZE, (true, SIZE - 3 * PIECE)),
            (PART + 1..PART + 2, (true, PIECE)),
            (0..SIZE, (false, SIZE)),
        ] {
            assert_eq!(passes(checker, data, stored, range.clone()).await, expected, "{range:?}");
        }
        let small = &data.slice(..100);
        assert_eq!(passes(checker, small, small, 1..2).await, (true, 100));
        assert_eq!(passes(checker, small, &rotten(small, 99), 1..2).await, (false, 100));
    }

    #[tokio::test]
    async fn missing_or_wrong_hashes_cost_one_read_of_the_file() {
        let data = &contents();
        let folders = [(); 5].map(|()| tempfile::tempdir().unwrap());
        let [writer, readers @ ..] = folders.each_ref().map(|folder| BlockStore::open(folder.path()).unwrap());
        copy(&writer, data, None);
        let sent = writer.range_hashes().to_send(Digest::of(data).as_bytes());
        assert_eq!(sent.len(), 10 * OUT_LEN);
        let cases =
            [(sent.clone(), 0), (Bytes::new(), SIZE), (rotten(&sent, 0), SIZE), (sent.slice(..7 * OUT_LEN), SIZE)];
        for (blocks, (sent, extra)) in readers.iter().zip(cases) {
            let checker = RangeChecker::new(blocks, Some(Arc::new(Sends(sent))));
            assert_eq!(passes(&checker, data, data, 0..1).await, (true, extra + PIECE));
            assert_eq!(passes(&RangeChecker::new(blocks, None), data, data, 0..1).await, (true, PIECE));
        }

        std::fs::write(folders[0].path().join("range-hashes.db"), [1; 9000]).unwrap();
        let blocks = BlockStore::open(folders[0].path()).unwrap();
        let restarted = || RangeChecker::new(&blocks, None);
        assert_eq!(passes(&restarted(), data, &rotten(data, SIZE - 1), 0..1).await, (false, SIZE));
        assert_eq!(passes(&restarted(), data, data, 0..1).await, (true, SIZE + PIECE));
        assert_eq!(passes(&restarted(), data, data, 0..1).await, (true, PIECE));
    }
}
