//! The packets of SFTP version 3 (draft-ietf-secsh-filexfer-02). Names and handles stay bytes.
//!
//! Writing them ourselves costs little, because this version has not changed since 2001.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};

use super::error::{Error, Result};

pub(super) const VERSION: u32 = 3;

/// The types of requests.
#[derive(Clone, Copy)]
pub(super) enum Call {
    Init = 1,
    Open = 3,
    Close = 4,
    Read = 5,
    Write = 6,
    Lstat = 7,
    SetStat = 9,
    OpenDirectory = 11,
    ReadDirectory = 12,
    Remove = 13,
    MakeDirectory = 14,
    RemoveDirectory = 15,
    RealPath = 16,
    Stat = 17,
    Rename = 18,
    ReadLink = 19,
    Symlink = 20,
    Extended = 200,
}

/// The types of responses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Answer {
    Version = 2,
    Status = 101,
    Handle = 102,
    Data = 103,
    Names = 104,
    Stat = 105,
    Extended = 201,
}

const HAS_SIZE: u32 = 1;
const HAS_OWNER: u32 = 2;
const HAS_MODE: u32 = 4;
const HAS_TIMES: u32 = 8;
const HAS_EXTENSIONS: u32 = 1 << 31;

/// What a server says about an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stat {
    pub(super) size: Option<u64>,
    /// The type and the permission bits; 0 if the server gave none.
    pub(super) mode: u32,
    pub(super) mtime: Option<u32>,
}

impl Stat {
    /// Whether the type bits of the mode (`S_IFMT`) are those of a regular file (`S_IFREG`).
    pub(super) fn is_file(self) -> bool {
        self.mode & 0o170_000 == 0o100_000
    }

    /// Whether the type bits of the mode (`S_IFMT`) are those of a directory (`S_IFDIR`).
    pub(super) fn is_directory(self) -> bool {
        self.mode & 0o170_000 == 0o040_000
    }

    /// Whether the type bits of the mode (`S_IFMT`) are those of a symbolic link (`S_IFLNK`).
    pub(super) fn is_link(self) -> bool {
        self.mode & 0o170_000 == 0o120_000
    }

    pub(super) fn permissions(self) -> u32 {
        self.mode & 0o7777
    }
}

/// A packet under construction.
pub(super) struct Request(BytesMut);

impl Request {
    pub(super) fn new(call: Call) -> Self {
        // The header has a length, a type and an id. Only the type is known yet.
        Self(BytesMut::from(&[0, 0, 0, 0, call as u8, 0, 0, 0, 0][..]))
    }

    pub(super) fn u32(mut self, number: u32) -> Self {
        self.0.put_u32(number);
        self
    }

    pub(super) fn u64(mut self, number: u64) -> Self {
        self.0.put_u64(number);
        self
    }

    /// Appends bytes as an SFTP string, which has its length in front.
    pub(super) fn string(mut self, bytes: impl AsRef<[u8]>) -> Self {
        self.0.put_u32(bytes.as_ref().len() as u32);
        self.0.put_slice(bytes.as_ref());
        self
    }

    /// Appends the attributes to set. SFTP sets the access time together with the modification time, so `mtime` is sent
    /// for both.
    pub(super) fn attributes(self, mode: Option<u32>, mtime: Option<u32>) -> Self {
        let flags = mode.map_or(0, |_| HAS_MODE) | mtime.map_or(0, |_| HAS_TIMES);
        [mode, mtime, mtime].into_iter().flatten().fold(self.u32(flags), Self::u32)
    }

    /// Fills in the packet's length and request id, and returns its bytes.
    pub(super) fn finish(mut self, id: u32) -> Bytes {
        let length = self.0.len() as u32 - 4;
        self.0[..4].copy_from_slice(&length.to_be_bytes());
        self.0[5..9].copy_from_slice(&id.to_be_bytes());
        self.0.freeze()
    }
}

/// A received packet, whose fields are taken in order.
pub(super) struct Response {
    kind: u8,
    /// The id of the request, or the version of the protocol.
    pub(super) id: u32,
    rest: Bytes,
}

fn truncated<E>(_: E) -> Error {
    Error::Unusable("the server sent a truncated SFTP packet".to_owned())
}

impl Response {
    /// Parses the type and id of a packet whose length prefix has been removed.
    pub(super) fn new(mut rest: Bytes) -> Result<Self> {
        Ok(Self { kind: rest.try_get_u8().map_err(truncated)?, id: rest.try_get_u32().map_err(truncated)?, rest })
    }

    /// Returns the response if it has the `expected` type. A failure status or any other type becomes an error.
    pub(super) fn of_type(mut self, expected: Answer) -> Result<Self> {
        if self.kind == Answer::Status as u8
            && let code @ 1.. = self.u32()?
        {
            return Err(Error::of_status(code, &self.string().unwrap_or_default()));
        }
        if self.kind != expected as u8 {
            return Err(Error::Unusable(format!("the server sent an unexpected SFTP packet of type {}", self.kind)));
        }
        Ok(self)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    pub(super) fn u32(&mut self) -> Result<u32> {
        self.rest.try_get_u32().map_err(truncated)
    }

    pub(super) fn u64(&mut self) -> Result<u64> {
        self.rest.try_get_u64().map_err(truncated)
    }

    pub(super) fn string(&mut self) -> Result<Bytes> {
        let length = self.u32()? as usize;
        if length > self.rest.len() { Err(truncated(())) } else { Ok(self.rest.split_to(length)) }
    }

    /// Takes the attributes of a file from the response.
    pub(super) fn stat(&mut self) -> Result<Stat> {
        let flags = self.u32()?;
        let has = |flag: u32| flags & flag != 0;
        let size = has(HAS_SIZE).then(|| self.u64()).transpose()?;
        let _owner = has(HAS_OWNER).then(|| self.u64()).transpose()?;
        let mode = has(HAS_MODE).then(|| self.u32()).transpose()?.unwrap_or(0);
        let _atime = has(HAS_TIMES).then(|| self.u32()).transpose()?;
        let mtime = has(HAS_TIMES).then(|| self.u32()).transpose()?;
        for _ in 0..has(HAS_EXTENSIONS).then(|| self.u32()).transpose()?.unwrap_or(0) {
            let _name = self.string()?;
            let _value = self.string()?;
        }
        Ok(Stat { size, mode, mtime })
    }

    /// Takes a list of names, each with its attributes, from the response.
    pub(super) fn names(&mut self) -> Result<Vec<(Vec<u8>, Stat)>> {
        let mut names = Vec::new();
        for _ in 0..self.u32()? {
            let name = self.string()?;
            let _as_ls_shows_it = self.string()?;
            names.push((name.to_vec(), self.stat()?));
        }
        Ok(names)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_read_exactly_and_every_truncation_is_an_error() {
        let entry = Request::new(Call::Init).u32(1).string(b"\xff").string("long").u32(HAS_EXTENSIONS | 15);
        let packet = entry.u64(7).u64(0).u32(0o100_640).u32(1).u32(2).u32(1).string("a").string("b").finish(0);
        let names = |end: usize| Response::new(packet.slice(4..end))?.names();
        let stat = Stat { size: Some(7), mode: 0o100_640, mtime: Some(2) };
        assert_eq!(names(packet.len()).unwrap(), [(vec![0xff], stat)]);
        assert!((4..packet.len()).all(|end| names(end).is_err()));
    }
}
