//! What a store's responses say about objects.

use fluvial_base::manifest::{DIRECTORY_MODE, File};
use jiff::Timestamp;

use super::dialects::Dialect;
use crate::backend::attributes::Attributes;
use crate::backend::foreign_modes;
use crate::backend::key_ranges::{self, Keyed};
use crate::backend::transport::exchange::Reply;
use crate::backend::types::{DEFAULT_MODE, Detail, Tag};

/// The value of the kind metadata on an object that stands for a symbolic link. The object's contents are the link's
/// target.
pub(super) const SYMLINK: &str = "symlink";
/// The metadata key that holds a file's modification time, in decimal seconds since the epoch.
pub(super) const MTIME: &str = "mtime";
/// Headers that a copy reports as left out instead of sending them. Some stores keep them with an object, but others
/// would silently drop them.
const UNCOPIED_HEADERS: [&str; 2] = ["expires", "x-amz-website-redirect-location"];

/// One version of an object, as far as a response describes it.
#[derive(Default)]
pub(super) struct Object {
    pub(super) key: String,
    /// The ETag without quotes or, on GCS, the generation number.
    pub(super) version: String,
    pub(super) size: u64,
    /// When the store wrote the object.
    pub(super) modified_ns: i64,
    /// The CRC of the contents, computed with the store's algorithm ([`Dialect::crc`]).
    pub(super) crc: Option<u64>,
    /// Whether this is a directory of a hierarchical namespace, whose key has no final slash.
    pub(super) is_directory: bool,
    /// The archive class or tier from which the object must be restored; `None` if it is known to be readable.
    pub(super) archive: Option<String>,
    pub(super) is_restoring: bool,
    /// Whether its storage class has a fee for reading. Only listings say so.
    pub(super) has_retrieval_fee: bool,
    /// The storage class that a listing of S3 names, unless it is the standard one.
    pub(super) listed_class: Option<String>,
    /// The id of the version, in a listing of versions.
    pub(super) version_id: String,
    pub(super) has_tags: bool,
    /// Whether the answer to a HEAD gave no number of tags. Some stores give that number only with the contents.
    pub(super) may_have_tags: bool,
    /// Whether the object is encrypted with a KMS key or a customer's key, so that its ETag is not the MD5 of its
    /// contents.
    pub(super) has_opaque_etag: bool,
    /// Whether `mtime`, `mode` and `kind` are known from a listing, so that `None` there means that the object has no
    /// such metadata.
    pub(super) is_described: bool,
    /// The unparsed metadata value in which Fluvial stores a file's modification time, in decimal seconds.
    pub(super) mtime: Option<String>,
    /// The unparsed metadata value in which Fluvial stores the permission bits, in octal.
    pub(super) mode: Option<String>,
    /// The unparsed metadata value in which rclone and s3fs store a mode. It also stays among the attributes.
    pub(super) foreign_mode: Option<String>,
    /// The metadata value that marks a special kind of object, such as a symbolic link.
    pub(super) kind: Option<String>,
    /// The object's attributes, without its tags.
    pub(super) attributes: Attributes,
}

impl Object {
    /// The object in a response to HEAD, or to a GET without a range.
    pub(super) fn from_headers(key: &str, reply: &Reply, dialect: &Dialect) -> Self {
        let prefix = dialect.limits.headers.metadata;
        let user_metadata = |name| reply.header(&format!("{prefix}{name}")).map(str::to_owned);
        let mut object = Self {
            key: key.to_owned(),
            version: unquoted(&reply.etag()),
            size: reply.header("content-length").and_then(|size| size.parse().ok()).unwrap_or(reply.body.len() as u64),
            modified_ns: reply.modified_ns().unwrap_or(0),
            archive: reply.header(dialect.class).filter(|class| is_archive(class)).map(str::to_owned),
            mtime: user_metadata(MTIME),
            mode: user_metadata(dialect.mode),
            foreign_mode: user_metadata(foreign_modes::NAME),
            kind: user_metadata(dialect.kind),
            attributes: Attributes::from_headers(&reply.headers, prefix),
            ..Self::default()
        };
        // GCS adds `Expires` to every answer, so there the header does not show that the object has one.
        let belongs_to_object = |name: &str| name != "expires" || reply.header("x-goog-generation").is_none();
        for name in UNCOPIED_HEADERS.into_iter().filter(|name| reply.header(name).is_some() && belongs_to_object(name))
        {
            object.attributes.note_unread(&format!("its header {name} is left out"));
        }
        object.noting_foreign_mtime()
    }

    /// Adds a note if another tool wrote `mtime` in a different format, because a copy replaces that value with
    /// Fluvial's own.
    pub(super) fn noting_foreign_mtime(mut self) -> Self {
        if self.mtime.as_deref().is_some_and(|text| parse_seconds(text).is_none()) {
            self.attributes.note_unread("metadata \"mtime\" is replaced, because it is not a number of seconds");
        }
        self
    }

    /// Sets `mtime`, `mode` and `kind` from the user metadata in a listing. `value_of` looks up a value by its name.
    pub(super) fn describe(&mut self, dialect: &Dialect, value_of: impl Fn(&str) -> Option<String>) {
        self.mtime = value_of(MTIME);
        self.mode = value_of(dialect.mode);
        self.foreign_mode = value_of(foreign_modes::NAME);
        self.kind = value_of(dialect.kind);
        self.is_described = true;
    }

    pub(super) fn is_file(&self) -> bool {
        let is_foreign_link = (1..4096).contains(&self.size)
            && self.foreign_mode.as_deref().is_some_and(foreign_modes::is_link)
            // A file that Fluvial has written over a link may have inherited the link's metadata.
            && self.own_permissions().is_none();
        !self.is_directory && self.kind.as_deref() != Some(SYMLINK) && !is_foreign_link
    }

    /// The permission bits in the object's metadata, if it has valid ones. If both Fluvial and another tool have
    /// recorded some, either may be outdated, so only the bits that both grant count.
    pub(super) fn permissions(&self) -> Option<u32> {
        let foreign =
            self.foreign_mode.as_ref().and_then(|text| foreign_modes::permissions(text, self.key.ends_with('/')));
        self.own_permissions().into_iter().chain(foreign).reduce(|own, foreign| own & foreign)
    }

    fn own_permissions(&self) -> Option<u32> {
        u32::from_str_radix(self.mode.as_ref()?, 8).ok().filter(|mode| *mode <= 0o7777)
    }

    /// The object as a file entry. Without a stored time and mode, it gets its upload time and the default mode.
    pub(super) fn file(&self) -> File {
        let mtime_ns = self.mtime.as_deref().and_then(parse_seconds).unwrap_or(self.modified_ns);
        // A key that ends with a slash marks a directory, and so defaults to a directory's mode.
        let default_mode = if self.key.ends_with('/') { DIRECTORY_MODE } else { DEFAULT_MODE };
        File { size: self.size, mtime_ns, mode: self.permissions().unwrap_or(default_mode), digest: None }
    }

    pub(super) fn tag(&self) -> Tag {
        tag(&self.version, self.size)
    }
}

pub(super) fn tag(version: &str, size: u64) -> Tag {
    Tag(format!("{version}-{size}"))
}

pub(super) fn unquoted(etag: &str) -> String {
    etag.trim_matches('"').to_owned()
}

/// Parses an RFC 3339 or RFC 2822 time into nanoseconds since the epoch. Returns 0 for anything else.
pub(super) fn nanoseconds(time: &str) -> i64 {
    let time = time.parse::<Timestamp>().or_else(|_| jiff::fmt::rfc2822::parse(time).map(|time| time.timestamp()));
    time.ok().and_then(|time| i64::try_from(time.as_nanosecond()).ok()).unwrap_or(0)
}

/// What the response to a write says about the new object. The version is empty if it says nothing.
#[derive(Default)]
pub(super) struct Created {
    pub(super) version: String,
    pub(super) crc: Option<u64>,
}

pub(super) type Page = key_ranges::Page<Object>;

impl Keyed for Object {
    fn key(&self) -> &str {
        &self.key
    }
}

/// Whether objects of this storage class must be restored before they are read. GCS's `ARCHIVE` is readable.
pub(super) fn is_archive(class: &str) -> bool {
    matches!(class, "GLACIER" | "DEEP_ARCHIVE") || class.ends_with("Archive")
}

/// Whether objects of this class can be read immediately, but for a fee by volume: in S3, OSS, GCS and Azure.
pub(super) fn has_retrieval_fee(class: &str) -> bool {
    matches!(
        class,
        "STANDARD_IA" | "ONEZONE_IA" | "GLACIER_IR" | "IA" | "NEARLINE" | "COLDLINE" | "ARCHIVE" | "Cool" | "Cold"
    )
}

/// Parses decimal seconds, such as `-1.5`, into nanoseconds. Returns `None` for other text, and on overflow.
pub(super) fn parse_seconds(text: &str) -> Option<i64> {
    let (negative, text) = text.strip_prefix('-').map_or((false, text), |rest| (true, rest));
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if !digits(seconds) || !digits(fraction) {
        return None;
    }
    let fraction: String = fraction.chars().chain("000000000".chars()).take(9).collect();
    let total = seconds.parse::<i128>().ok()?.checked_mul(1_000_000_000)?.checked_add(fraction.parse().ok()?)?;
    i64::try_from(if negative { -total } else { total }).ok()
}

/// Formats nanoseconds since the epoch as decimal seconds, the form of the metadata `mtime`.
pub(super) fn show_seconds(mtime_ns: i64) -> String {
    let distance = mtime_ns.unsigned_abs();
    let sign = if mtime_ns < 0 { "-" } else { "" };
    format!("{sign}{}.{:09}", distance / 1_000_000_000, distance % 1_000_000_000)
}

/// How much detail a listing should return for each object.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    Only(Detail),
    /// The object's tag, and its full entry if the store lists the metadata too.
    WhateverIsListed,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mtimes_round_trip_through_text() {
        for mtime in [0, 1, -1, 1_700_000_000_123_456_789, -5_000_000_001, i64::MAX, i64::MIN] {
            assert_eq!(parse_seconds(&show_seconds(mtime)), Some(mtime));
        }
        assert_eq!(parse_seconds("1354823593"), Some(1_354_823_593_000_000_000));
        assert_eq!(parse_seconds("soon"), None);
    }
}
