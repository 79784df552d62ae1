//! The snapshot file format.
//!
//! ```text
//! "fluvial-snapshot"  format: u16  length: u32  header: JSON     readable without the password
//! { length: u32  ciphertext }*     0: u32                        records, compressed (zstd), in pieces of at most 1 MiB
//! length: u32  footer: JSON                                      the totals
//! BLAKE3 of everything before                                    32 bytes, and then the file ends
//! ```
//! Numbers are little-endian. Each piece is encrypted with XChaCha20-Poly1305 under the key of [`super::key`],
//! following STREAM (Hoang, Reyhanitabar, Rogaway, Vizár 2015): its nonce is the file's 15 random bytes, an 8-byte
//! piece number and a 1-byte last-piece flag. The associated data is the digest of everything before the pieces and,
//! for the last one, the footer. So pieces cannot be dropped, reordered, or taken from another file, and header and
//! footer cannot be changed without the password. The final BLAKE3 detects corruption without it.
//!
//! Invariants: a writer that is not [finished](Writer::finish) leaves a detectably incomplete file; a reader returns
//! only authenticated data; lengths are checked before memory is allocated.
//!
//! Deliberately absent: what the records mean.

use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use chacha20poly1305::aead::{Aead, Payload};
use chacha20poly1305::{KeyInit, XChaCha20Poly1305, XNonce};
use fluvial_proto::v1;
use fluvial_proto::v1::snapshot_record::Record;
use jiff::Timestamp;
use prost::Message as _;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::error::SnapshotError;
use super::key::{Derivation, KEY_BYTES};
use super::version::FORMAT;

const MAGIC: &[u8; 16] = b"fluvial-snapshot";
/// The maximum length of the header or the footer. They need only a few hundred bytes.
const MAX_TEXT: u32 = 64 * 1024;
const PIECE: usize = 1 << 20;
const TAG: usize = 16;
const NONCE_PREFIX: usize = 15;
const DIGEST: usize = 32;
/// The longest record: the store's largest transaction (2 MiB), a key, and framing.
const MAX_RECORD: u64 = 4 << 20;
/// The zstd compression level. It is fast, and shrinks catalogs about tenfold.
const LEVEL: i32 = 3;

/// The plaintext header of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Header {
    /// The version of Fluvial that wrote the snapshot.
    pub fluvial: String,
    pub created: Timestamp,
    pub trust_domain: String,
    /// The id of the fleet that the snapshot was taken from.
    pub cluster: String,
    /// The store revision that the snapshot shows.
    pub revision: u64,
    pub epoch: u64,
    pub key: Derivation,
    /// The random prefix of the pieces' nonces, in base64.
    pub nonce: String,
}

/// The plaintext footer of a snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Footer {
    /// The number of store keys.
    pub objects: u64,
    /// The number of manifest blocks.
    pub blocks: u64,
    /// The number of blocks that were not found on any hub.
    pub missing_blocks: u64,
    /// The number of Secrets that were left out because they cannot be decrypted.
    #[serde(default)]
    pub unreadable_secrets: u64,
    /// The first of those Secrets, as `NAMESPACE/NAME`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreadable_secret_names: Vec<String>,
    /// The size of the records before compression and encryption.
    pub bytes: u64,
}

/// The metadata of a snapshot verified to be complete.
#[derive(Debug, Clone)]
pub struct Contents {
    pub format: u16,
    pub header: Header,
    pub footer: Footer,
    /// The file size.
    pub bytes: u64,
    /// The BLAKE3 checksum at the end of the file.
    pub digest: blake3::Hash,
    footer_text: Vec<u8>,
}

/// Encrypts or decrypts the sequence of pieces.
struct PieceCipher {
    cipher: XChaCha20Poly1305,
    prefix: [u8; NONCE_PREFIX],
    /// The digest of everything before the pieces.
    head: blake3::Hash,
    next: u64,
}

impl PieceCipher {
    fn new(key: &Zeroizing<[u8; KEY_BYTES]>, header: &Header, head: blake3::Hash) -> Result<Self, SnapshotError> {
        let prefix = STANDARD.decode(&header.nonce).ok().and_then(|bytes| bytes.try_into().ok());
        let prefix = prefix.ok_or_else(|| SnapshotError::damaged("its nonce must be 15 bytes in base64"))?;
        Ok(Self { cipher: XChaCha20Poly1305::new(&(**key).into()), prefix, head, next: 0 })
    }

    /// Returns the nonce and associated data for the next encrypted piece, and advances the piece number. `footer` is
    /// given only for the last piece, which authenticates it.
    fn next_nonce(&mut self, footer: Option<&[u8]>) -> (XNonce, Vec<u8>) {
        // The nonce has 15 random bytes, the 8-byte piece number, and one byte that marks the last piece.
        let mut nonce = [0; 24];
        nonce[..NONCE_PREFIX].copy_from_slice(&self.prefix);
        nonce[NONCE_PREFIX..23].copy_from_slice(&self.next.to_le_bytes());
        nonce[23] = u8::from(footer.is_some());
        self.next += 1;
        let mut associated_data = self.head.as_bytes().to_vec();
        associated_data.extend_from_slice(footer.unwrap_or_default());
        (nonce.into(), associated_data)
    }

    /// Encrypts the next piece. `footer` is given only for the last piece.
    fn seal(&mut self, piece: &[u8], footer: Option<&[u8]>) -> io::Result<Vec<u8>> {
        let (nonce, aad) = self.next_nonce(footer);
        let sealed = self.cipher.encrypt(&nonce, Payload { msg: piece, aad: &aad });
        sealed.map_err(|_| io::Error::other("cannot encrypt a snapshot chunk"))
    }

    /// Decrypts the next piece, or returns `None` if it fails authentication. `footer` is given only for the last
    /// piece.
    fn open(&mut self, piece: &[u8], footer: Option<&[u8]>) -> Option<Vec<u8>> {
        let (nonce, aad) = self.next_nonce(footer);
        self.cipher.decrypt(&nonce, Payload { msg: piece, aad: &aad }).ok()
    }
}

/// A writer that hashes its output.
struct HashingWriter<W> {
    to: W,
    digest: blake3::Hasher,
}

impl<W: Write> HashingWriter<W> {
    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.digest.update(bytes);
        self.to.write_all(bytes)
    }

    fn put_with_length(&mut self, bytes: &[u8]) -> io::Result<()> {
        let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
        self.put(&length.to_le_bytes())?;
        self.put(bytes)
    }
}

/// Buffers a piece and encrypts it once more data follows.
struct EncryptingWriter<W> {
    to: HashingWriter<W>,
    seal: PieceCipher,
    piece: Vec<u8>,
}

impl<W: Write> Write for EncryptingWriter<W> {
    /// Buffers as many bytes as fit in the current piece. A full piece is encrypted only when more bytes follow,
    /// because the last piece is encrypted differently.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.piece.len() == PIECE {
            let sealed = self.seal.seal(&self.piece, None)?;
            self.to.put_with_length(&sealed)?;
            self.piece.clear();
        }
        let fits = bytes.len().min(PIECE - self.piece.len());
        self.piece.extend_from_slice(&bytes[..fits]);
        Ok(fits)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes a snapshot, record by record.
pub struct Writer<W: Write> {
    to: zstd::Encoder<'static, EncryptingWriter<W>>,
    bytes: u64,
}

impl<W: Write> Writer<W> {
    /// Writes the header.
    pub fn begin(to: W, header: &Header, key: &Zeroizing<[u8; KEY_BYTES]>) -> io::Result<Self> {
        let mut to = HashingWriter { to, digest: blake3::Hasher::new() };
        to.put(MAGIC)?;
        to.put(&FORMAT.to_le_bytes())?;
        to.put_with_length(&serde_json::to_vec(header)?)?;
        let seal = PieceCipher::new(key, header, to.digest.finalize()).map_err(io::Error::other)?;
        let sealing = EncryptingWriter { to, seal, piece: Vec::with_capacity(PIECE) };
        Ok(Self { to: zstd::Encoder::new(sealing, LEVEL)?, bytes: 0 })
    }

    /// Adds a record.
    pub fn put(&mut self, record: Record) -> io::Result<()> {
        // Zeroized because the record may contain keys.
        let bytes = Zeroizing::new(v1::SnapshotRecord { record: Some(record) }.encode_length_delimited_to_vec());
        self.bytes += bytes.len() as u64;
        self.to.write_all(&bytes)
    }

    /// Completes the snapshot: writes the last encrypted piece, the end marker, `footer` with its byte count filled in,
    /// and the checksum. Returns the underlying writer.
    pub fn finish(self, footer: Footer) -> io::Result<W> {
        let footer = serde_json::to_vec(&Footer { bytes: self.bytes, ..footer })?;
        let EncryptingWriter { mut to, mut seal, piece } = self.to.finish()?;
        let sealed = seal.seal(&piece, Some(&footer))?;
        to.put_with_length(&sealed)?;
        to.put(&0_u32.to_le_bytes())?;
        to.put_with_length(&footer)?;
        let digest = to.digest.finalize();
        to.to.write_all(digest.as_bytes())?;
        to.to.flush()?;
        Ok(to.to)
    }
}

/// The fleet that a snapshot is taken from, and the point in its history.
#[derive(Debug)]
pub struct Source {
    pub trust_domain: String,
    pub cluster: String,
    pub revision: u64,
    pub epoch: u64,
}

/// Builds the header of a new snapshot, with a fresh random nonce prefix.
pub fn header(key: Derivation, created: Timestamp, source: Source) -> Header {
    let Source { trust_domain, cluster, revision, epoch } = source;
    let nonce = STANDARD.encode(rand::random::<[u8; NONCE_PREFIX]>());
    Header {
        fluvial: env!("CARGO_PKG_VERSION").to_owned(),
        created,
        trust_domain,
        cluster,
        revision,
        epoch,
        key,
        nonce,
    }
}

/// A reader that hashes its input.
struct HashingReader<R> {
    from: R,
    digest: blake3::Hasher,
    bytes: u64,
}

impl<R: Read> HashingReader<R> {
    fn new(from: R) -> Self {
        Self { from, digest: blake3::Hasher::new(), bytes: 0 }
    }

    fn take(&mut self, bytes: usize) -> io::Result<Vec<u8>> {
        let mut taken = vec![0; bytes];
        self.from.read_exact(&mut taken)?;
        self.digest.update(&taken);
        self.bytes += bytes as u64;
        Ok(taken)
    }

    /// Reads a little-endian `u32`.
    fn number(&mut self) -> io::Result<u32> {
        let mut bytes = [0; 4];
        bytes.copy_from_slice(&self.take(4)?);
        Ok(u32::from_le_bytes(bytes))
    }

    /// Reads the length-prefixed header or footer. `what` names it in the error for an excessive length.
    fn text(&mut self, what: &str) -> io::Result<Vec<u8>> {
        let length = self.number()?;
        if length > MAX_TEXT {
            return Err(damaged(format!("its {what} cannot have {length} bytes")));
        }
        self.take(length as usize)
    }

    /// The next encrypted piece; `None` after the last.
    fn piece(&mut self) -> io::Result<Option<Vec<u8>>> {
        match self.number()? as usize {
            0 => Ok(None),
            length if length <= PIECE + TAG => self.take(length).map(Some),
            length => Err(damaged(format!("a chunk cannot have {length} bytes"))),
        }
    }

    /// Reads the magic bytes, the format version and the header.
    fn head(&mut self) -> io::Result<(u16, Header)> {
        let mut magic = [0; MAGIC.len()];
        match self.from.read_exact(&mut magic) {
            Ok(()) if magic == *MAGIC => {}
            Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => return Err(error),
            // The file is too short for the magic bytes, or begins with other bytes.
            _ => return Err(io::Error::other(SnapshotError::NotASnapshot)),
        }
        self.digest.update(&magic);
        self.bytes += magic.len() as u64;
        let format = self.take(2)?;
        let format = u16::from_le_bytes([format[0], format[1]]);
        if format > FORMAT {
            return Err(io::Error::other(SnapshotError::Newer { found: format }));
        }
        let text = self.text("header")?;
        let header = serde_json::from_slice(&text).map_err(|error| damaged(format!("its header: {error}")))?;
        Ok((format, header))
    }
}

fn damaged(what: impl Into<String>) -> io::Error {
    io::Error::other(SnapshotError::damaged(what))
}

/// Returns a function that converts an I/O error from reading the snapshot at `path`.
fn failed(path: &Path) -> impl FnOnce(io::Error) -> SnapshotError + '_ {
    |error| SnapshotError::from_io(error, |source| SnapshotError::Read { path: path.to_owned(), source })
}

/// Verifies a snapshot's checksum without decrypting it, and returns its metadata.
///
/// # Errors
/// If the file is not a snapshot, has a newer format, or is truncated or corrupt.
pub fn inspect(path: &Path) -> Result<Contents, SnapshotError> {
    let file = File::open(path).map_err(|source| SnapshotError::Read { path: path.to_owned(), source })?;
    read_all(&mut HashingReader::new(BufReader::new(file))).map_err(failed(path))
}

/// Reads only a snapshot's header, without verifying the file.
///
/// # Errors
/// If the file does not begin like a snapshot, or has a newer format.
pub fn read_header(path: &Path) -> Result<Header, SnapshotError> {
    let file = File::open(path).map_err(|source| SnapshotError::Read { path: path.to_owned(), source })?;
    HashingReader::new(BufReader::new(file)).head().map(|(_, header)| header).map_err(failed(path))
}

/// Reads the whole file without decrypting it, and checks its final checksum and that nothing follows.
fn read_all(file: &mut HashingReader<impl Read>) -> io::Result<Contents> {
    let (format, header) = file.head()?;
    while file.piece()?.is_some() {}
    let footer_text = file.text("footer")?;
    let digest = file.digest.finalize();
    let mut stored_digest = [0; DIGEST];
    file.from.read_exact(&mut stored_digest)?;
    if digest != stored_digest {
        return Err(damaged("checksum mismatch"));
    }
    if file.from.read(&mut [0])? != 0 {
        return Err(damaged("it has unexpected trailing data"));
    }
    let footer = serde_json::from_slice(&footer_text).map_err(|error| damaged(format!("its footer: {error}")))?;
    Ok(Contents { format, header, footer, bytes: file.bytes + DIGEST as u64, digest, footer_text })
}

/// A reader that decrypts pieces.
struct DecryptingReader<R> {
    from: HashingReader<R>,
    seal: PieceCipher,
    footer: Vec<u8>,
    /// The next piece, still encrypted. It is read ahead to tell whether the piece in `open` is the last.
    next: Option<Vec<u8>>,
    open: Vec<u8>,
    read: usize,
}

impl<R: Read> DecryptingReader<R> {
    /// Decrypts the next piece into `open`. Returns false after the last piece.
    fn advance(&mut self) -> io::Result<bool> {
        let Some(sealed) = self.next.take() else { return Ok(false) };
        self.next = self.from.piece()?;
        let first = self.seal.next == 0;
        let footer = self.next.is_none().then_some(self.footer.as_slice());
        // The checksum matched, so a failure on the first piece means a wrong password.
        let wrong = || {
            if first {
                SnapshotError::Password
            } else {
                SnapshotError::damaged("it contains a chunk that fails authentication")
            }
        };
        self.open = self.seal.open(&sealed, footer).ok_or_else(|| io::Error::other(wrong()))?;
        self.read = 0;
        Ok(true)
    }
}

impl<R: Read> Read for DecryptingReader<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.read == self.open.len() {
            if !self.advance()? {
                return Ok(0);
            }
        }
        let bytes = into.len().min(self.open.len() - self.read);
        into[..bytes].copy_from_slice(&self.open[self.read..self.read + bytes]);
        self.read += bytes;
        Ok(bytes)
    }
}

/// Reads the records of a snapshot that [`inspect`] has verified.
pub struct Reader {
    from: BufReader<zstd::Decoder<'static, BufReader<DecryptingReader<BufReader<File>>>>>,
    path: std::path::PathBuf,
}

impl Reader {
    /// Opens the snapshot at `path`, whose inspection returned `contents`.
    ///
    /// # Errors
    /// A wrong key or an I/O error.
    pub fn open(path: &Path, contents: &Contents, key: &Zeroizing<[u8; KEY_BYTES]>) -> Result<Self, SnapshotError> {
        let open = || {
            let mut file = HashingReader::new(BufReader::new(File::open(path)?));
            let (_, header) = file.head()?;
            if header != contents.header {
                return Err(damaged("it was changed while it was read"));
            }
            let cipher = PieceCipher::new(key, &header, file.digest.finalize()).map_err(io::Error::other)?;
            let first_piece = file.piece()?;
            let footer = contents.footer_text.clone();
            let mut decrypting_reader =
                DecryptingReader { from: file, seal: cipher, footer, next: first_piece, open: Vec::new(), read: 0 };
            // Decrypt eagerly, to detect a wrong password before anything is created.
            decrypting_reader.advance()?;
            Ok(BufReader::new(zstd::Decoder::new(decrypting_reader)?))
        };
        Ok(Self { from: open().map_err(failed(path))?, path: path.to_owned() })
    }

    /// The next record; `None` at the end.
    ///
    /// # Errors
    /// A record from a newer version, corruption, or an I/O error.
    pub fn record(&mut self) -> Result<Option<Record>, SnapshotError> {
        let Some(length) = self.length().map_err(failed(&self.path))? else { return Ok(None) };
        if length > MAX_RECORD {
            return Err(SnapshotError::damaged(format!("a record cannot have {length} bytes")));
        }
        let mut bytes = Zeroizing::new(vec![0; usize::try_from(length).unwrap_or_default()]);
        self.from.read_exact(&mut bytes).map_err(failed(&self.path))?;
        let record = v1::SnapshotRecord::decode(bytes.as_slice());
        let record = record.map_err(|error| SnapshotError::damaged(format!("a record cannot be read: {error}")))?;
        let unknown = || SnapshotError::damaged("it contains an unknown record type");
        record.record.map(Some).ok_or_else(unknown)
    }

    /// Reads a protobuf varint length; `None` at the end.
    fn length(&mut self) -> io::Result<Option<u64>> {
        let mut length = 0_u64;
        for shift in (0..64).step_by(7) {
            let mut byte = [0];
            if self.from.read(&mut byte)? == 0 {
                return if shift == 0 { Ok(None) } else { Err(io::ErrorKind::UnexpectedEof.into()) };
            }
            length |= u64::from(byte[0] & 0x7f) << shift;
            if byte[0] & 0x80 == 0 {
                return Ok(Some(length));
            }
        }
        Err(damaged("the length prefix of a record is unterminated"))
    }
}

#[cfg(test)]
mod tests;
