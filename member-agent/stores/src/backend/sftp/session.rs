//! The requests of SFTP, with the extensions of OpenSSH (its file `PROTOCOL`, section 4) where the server has them.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::future::join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::channel::Channel;
use super::error::{Error, Result, if_possible, if_present};
use super::wire::{Answer, Call, Request, Response, Stat};

/// The smallest size of one read or write request, in bytes, which every server accepts.
const MIN_CHUNK: u64 = 32 << 10;
const MAX_CHUNK: u64 = 128 << 10;
/// How many bytes of one read or write may be requested before the first answer arrives.
const IN_FLIGHT: u64 = 4 << 20;
/// Pages of one directory that are requested together. OpenSSH has 100 names on each.
const MAX_PAGES_IN_FLIGHT: usize = 32;
/// The most entries of one directory. They are held in memory, so that the listing can start over on a new connection.
const MAX_NAMES: usize = 10_000_000;

/// The flags with which a file is opened.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Open {
    Read = 0x01,
    Write = 0x02,
    /// For writing, as an empty file that only its owner can read.
    Create = 0x1a,
}

/// One SFTP connection, with the server's extensions and the size of its read and write requests.
#[derive(Clone)]
pub(super) struct Session {
    channel: Channel,
    extensions: Arc<HashSet<Bytes>>,
    chunk: u64,
}

/// An open file or directory. Dropping it closes it without waiting.
pub(super) struct Handle {
    session: Session,
    id: Bytes,
    is_open: bool,
}

impl Session {
    /// Starts a session: reads the extensions from the server's `greeting` and asks for its size limits.
    pub(super) async fn new(channel: Channel, mut greeting: Response) -> Result<Self> {
        let mut session = Self { channel, extensions: Arc::default(), chunk: MIN_CHUNK };
        while !greeting.is_empty() {
            let name = greeting.string()?;
            let _version = greeting.string()?;
            Arc::make_mut(&mut session.extensions).insert(name);
        }
        if let Some(request) = session.extended("limits@openssh.com")
            && let Some(mut limits) = if_possible(session.channel.call(request, Answer::Extended).await)?
        {
            let _packet = limits.u64()?;
            let read = limits.u64()?;
            let write = limits.u64()?;
            session.chunk = read.min(write).clamp(MIN_CHUNK, MAX_CHUNK);
        }
        Ok(session)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.channel.is_closed()
    }

    /// Begins a request for the extension `name`, or returns `None` if the server lacks it.
    fn extended(&self, name: &str) -> Option<Request> {
        self.extensions.contains(name.as_bytes()).then(|| Request::new(Call::Extended).string(name))
    }

    /// Sends a request whose response is only a status.
    async fn command(&self, request: Request) -> Result<()> {
        self.channel.call(request, Answer::Status).await.map(drop)
    }

    /// Sends a request that opens a file or directory, and returns the handle.
    async fn handle(&self, request: Request) -> Result<Handle> {
        Ok(Handle {
            session: self.clone(),
            id: self.channel.call(request, Answer::Handle).await?.string()?,
            is_open: true,
        })
    }

    /// Returns the attributes of a path, following links.
    pub(super) async fn stat(&self, path: &str) -> Result<Stat> {
        self.channel.call(Request::new(Call::Stat).string(path), Answer::Stat).await?.stat()
    }

    /// Returns the attributes of a path, without following a final link.
    pub(super) async fn lstat(&self, path: &str) -> Result<Stat> {
        self.channel.call(Request::new(Call::Lstat).string(path), Answer::Stat).await?.stat()
    }

    /// Sets a path's mode and, if given, its time in seconds. Does nothing on a server that keeps neither, such as a
    /// gateway to an object store.
    pub(super) async fn set_stat(&self, path: &str, mode: u32, mtime: Option<u32>) -> Result<()> {
        match self.command(Request::new(Call::SetStat).string(path).attributes(Some(mode), mtime)).await {
            Err(Error::Unsupported) => Ok(()),
            result => result,
        }
    }

    pub(super) async fn open(&self, path: &str, how: Open) -> Result<Handle> {
        let mode = (how == Open::Create).then_some(0o600);
        self.handle(Request::new(Call::Open).string(path).u32(how as u32).attributes(mode, None)).await
    }

    pub(super) async fn make_directory(&self, path: &str) -> Result<()> {
        self.command(Request::new(Call::MakeDirectory).string(path).attributes(Some(0o755), None)).await
    }

    /// Removes a file or link, if there is one.
    pub(super) async fn remove_file(&self, path: &[u8]) -> Result<()> {
        if_present(self.command(Request::new(Call::Remove).string(path)).await).map(drop)
    }

    /// Removes an empty directory, if there is one.
    pub(super) async fn remove_directory(&self, path: &str) -> Result<()> {
        match if_present(self.command(Request::new(Call::RemoveDirectory).string(path)).await) {
            Err(Error::Failed(_)) if !self.read_directory(path).await?.is_empty() => Err(Error::DirectoryNotEmpty),
            result => result.map(drop),
        }
    }

    /// Renames an entry, replacing a file, a link or an empty directory at `to`. Without OpenSSH's atomic rename, SFTP
    /// replaces nothing, so the old entry is removed first.
    pub(super) async fn rename(&self, from: &str, to: &str) -> Result<()> {
        const ATOMIC: &str = "posix-rename@openssh.com";
        let request = || self.extended(ATOMIC).unwrap_or_else(|| Request::new(Call::Rename)).string(from).string(to);
        let failure = match self.command(request()).await {
            Err(failure @ Error::Failed(_)) => failure,
            result => return result,
        };
        // The general failure may mean that `to` exists. Remove what is in the way, and try once more.
        let moved = self.lstat(from).await?;
        match if_present(self.lstat(to).await)? {
            Some(old) if old.is_directory() => self.remove_directory(to).await?,
            Some(_) if self.extended(ATOMIC).is_none() && !moved.is_directory() => {
                self.remove_file(to.as_bytes()).await?
            }
            _ => return Err(failure),
        }
        self.command(request()).await
    }

    pub(super) async fn hard_link(&self, from: &str, to: &str) -> Result<()> {
        self.command(self.extended("hardlink@openssh.com").ok_or(Error::Unsupported)?.string(from).string(to)).await
    }

    pub(super) async fn symlink(&self, path: &str, target: &str) -> Result<()> {
        // OpenSSH takes these two arguments in the reverse of the draft's order, and other servers follow OpenSSH.
        self.command(Request::new(Call::Symlink).string(target).string(path)).await
    }

    pub(super) async fn read_link(&self, path: &str) -> Result<Vec<u8>> {
        self.name(Call::ReadLink, path).await
    }

    /// The absolute path without links.
    pub(super) async fn real_path(&self, path: &str) -> Result<Vec<u8>> {
        self.name(Call::RealPath, path).await
    }

    /// Sends a request about `path` whose answer is a single name.
    async fn name(&self, call: Call, path: &str) -> Result<Vec<u8>> {
        let mut names = self.channel.call(Request::new(call).string(path), Answer::Names).await?.names()?;
        Ok(names.pop().map(|(target, _)| target).unwrap_or_default())
    }

    pub(super) async fn open_directory(&self, path: &str) -> Result<Handle> {
        self.handle(Request::new(Call::OpenDirectory).string(path)).await
    }

    /// Whether a path exists and is anything other than an empty directory.
    pub(super) async fn is_occupied(&self, path: &str) -> Result<bool> {
        let Some(there) = if_present(self.stat(path).await)? else { return Ok(false) };
        Ok(!there.is_directory() || !self.read_directory(path).await?.is_empty())
    }

    /// The entries of a directory, each once.
    pub(super) async fn read_directory(&self, path: &str) -> Result<Vec<(Vec<u8>, Stat)>> {
        let directory = self.open_directory(path).await?;
        let mut names = Vec::new();
        let mut pages_in_flight = 2;
        let mut has_ended = false;
        while !has_ended {
            // Request several pages at once, and twice as many in each round, to save round trips.
            let pages =
                (0..pages_in_flight).map(|_| self.channel.call(directory.request(Call::ReadDirectory), Answer::Names));
            let count_before_round = names.len();
            for page in join_all(pages).await {
                match page {
                    Ok(mut page) => names.extend(page.names()?),
                    Err(Error::EndOfFile) => has_ended = true,
                    // A request past the end of the directory may fail, which is harmless.
                    Err(Error::Failed(_)) if has_ended => {}
                    Err(error) => return Err(error),
                }
            }
            if names.len() > MAX_NAMES || (names.len() == count_before_round && !has_ended) {
                return Err(Error::Failed(format!("the directory has no end, or more than {MAX_NAMES} entries")));
            }
            pages_in_flight = (pages_in_flight * 2).min(MAX_PAGES_IN_FLIGHT);
        }
        // If a directory may be read but not searched, OpenSSH lists it as empty, without even `.`. Look up `.` to
        // report that as a denial instead.
        if names.is_empty()
            && let Err(error @ (Error::Denied | Error::Lost(_))) = self.lstat(&format!("{path}/.")).await
        {
            return Err(error);
        }
        names.retain(|(name, _)| name != b"." && name != b"..");
        names.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        names.dedup_by(|a, b| a.0 == b.0);
        Ok(names)
    }

    /// Makes the renames in a directory durable, if the server can.
    pub(super) async fn sync_directory(&self, path: &str) -> Result<()> {
        let Some(sync) = self.extended(Handle::FSYNC) else { return Ok(()) };
        let Some(directory) = if_possible(self.open(path, Open::Read).await)? else { return Ok(()) };
        if_possible(self.command(sync.string(&directory.id)).await).map(drop)
    }
}

impl Handle {
    const FSYNC: &'static str = "fsync@openssh.com";

    fn request(&self, call: Call) -> Request {
        Request::new(call).string(&self.id)
    }

    /// Reads `length` bytes; fewer at the end of the file.
    pub(super) async fn read(&self, offset: u64, length: u64) -> Result<Bytes> {
        let chunk = self.session.chunk;
        let end = offset + length;
        let reads = (offset..end).step_by(chunk as usize).map(|at| self.read_chunk(at, chunk.min(end - at)));
        let mut chunks = stream::iter(reads).buffered((IN_FLIGHT / chunk) as usize);
        let mut data = BytesMut::with_capacity(length.min(64 << 20) as usize);
        while let Some(read) = chunks.try_next().await? {
            data.extend_from_slice(&read);
            if (read.len() as u64) < chunk {
                break;
            }
        }
        Ok(data.freeze())
    }

    /// Reads `length` bytes, or fewer at the end of the file. It asks repeatedly, because a server may answer with less
    /// than it was asked for anywhere in a file.
    async fn read_chunk(&self, offset: u64, length: u64) -> Result<Bytes> {
        let mut data = Bytes::new();
        while let missing_bytes @ 1.. = length - data.len() as u64 {
            let request = self.request(Call::Read).u64(offset + data.len() as u64).u32(missing_bytes as u32);
            let piece = match self.session.channel.call(request, Answer::Data).await {
                Err(Error::EndOfFile) => break,
                response => response?.string()?,
            };
            if !(1..=missing_bytes).contains(&(piece.len() as u64)) {
                return Err(Error::Failed(format!(
                    "the server answered a read of {missing_bytes} bytes with {}",
                    piece.len()
                )));
            }
            data = if data.is_empty() { piece } else { [data, piece].concat().into() };
        }
        Ok(data)
    }

    pub(super) async fn write_and_close(self, offset: u64, data: &[u8]) -> Result<()> {
        self.write(offset, data).await?;
        self.close().await
    }

    /// Writes `data` with several requests in flight. They reach the server in the order of their offsets.
    pub(super) async fn write(&self, offset: u64, data: &[u8]) -> Result<()> {
        let chunk = self.session.chunk as usize;
        let write_chunks = async {
            let mut pending_answers = VecDeque::new();
            for start in (0..data.len()).step_by(chunk) {
                let end = data.len().min(start + chunk);
                let request = self.request(Call::Write).u64(offset + start as u64).string(&data[start..end]);
                pending_answers.push_back(self.session.channel.send(request, Answer::Status).await?);
                // Wait for responses to stay within `IN_FLIGHT` bytes, and for all of them after the last chunk.
                let max_pending = if end == data.len() { 0 } else { IN_FLIGHT as usize / chunk - 1 };
                while pending_answers.len() > max_pending
                    && let Some(answer) = pending_answers.pop_front()
                {
                    answer.await?;
                }
            }
            Ok(())
        };
        match write_chunks.await {
            // Version 3 of SFTP has no status for a full disk, so check the free space after a general failure.
            Err(Error::Failed(_)) if self.free_bytes().await.is_ok_and(|free| free < IN_FLIGHT) => Err(Error::NoSpace),
            written => written,
        }
    }

    /// Makes what was written durable if the server can, and closes the file.
    pub(super) async fn close(mut self) -> Result<()> {
        let session = &self.session;
        if let Some(sync) = session.extended(Self::FSYNC) {
            session.command(sync.string(&self.id)).await?;
        }
        self.is_open = false;
        session.command(self.request(Call::Close)).await
    }

    /// The bytes that are available on the file system of this file.
    async fn free_bytes(&self) -> Result<u64> {
        let request = self.session.extended("fstatvfs@openssh.com").ok_or(Error::Unsupported)?.string(&self.id);
        let mut disk = self.session.channel.call(request, Answer::Extended).await?;
        let _block = disk.u64()?;
        let unit = disk.u64()?;
        let _total = disk.u64()?;
        let _free = disk.u64()?;
        let available = disk.u64()?;
        Ok(unit.saturating_mul(available))
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        if self.is_open && tokio::runtime::Handle::try_current().is_ok() {
            let channel = self.session.channel.clone();
            let close = self.request(Call::Close);
            fluvial_runtime::spawn(async move { drop(channel.call(close, Answer::Status).await) });
        }
    }
}
