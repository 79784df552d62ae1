//! Validators, preconditions and ranges of RFC 9110, shared by the hub and the agents' S3 endpoints.

use std::ops::Range;

use fluvial_base::manifest::File;
use jiff::Timestamp;
use jiff::fmt::rfc2822::{DateTimeParser, DateTimePrinter};

/// How to answer a GET or HEAD of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// Send the whole file, with status 200.
    Whole,
    /// Send this range of bytes, with status 206.
    Part(Range<u64>),
    /// The client's copy is current: status 304.
    NotModified,
    /// `If-Match` or `If-Unmodified-Since` does not hold: status 412.
    PreconditionFailed,
    /// The requested range has no byte of the file: status 416.
    Unsatisfiable,
}

/// A file's entity tag, without quotes, in a version with this count of `rewrites`. The tag does not depend on the
/// digest, because a file gets its digest only when it is first copied. The dash tells S3 clients that the tag is not
/// an MD5 hash.
pub fn etag(file: &File, rewrites: Option<u32>) -> String {
    let rewrites = rewrites.map(|count| format!("-{count:x}")).unwrap_or_default();
    format!("{:x}-{:x}{rewrites}", file.mtime_ns, file.size)
}

/// A file's modification time, in whole seconds as HTTP has it.
pub fn modified(file: &File) -> Timestamp {
    Timestamp::from_second(file.mtime_ns.div_euclid(1_000_000_000)).unwrap_or_default()
}

impl Answer {
    /// Decides the response from the request's conditional and range headers. `tag` is the file's entity tag, and
    /// `header` looks up a request header by its lower-case name.
    pub fn decide<'a>(file: &File, tag: &str, header: impl Fn(&'static str) -> Option<&'a str>) -> Self {
        let modified = modified(file);
        let is_tag = |text: &str| text.trim_matches('"') == tag;
        // Whether the header `name` lists the file's tag; `None` if the request lacks that header.
        let lists_tag = |name, accepts_weak: bool| {
            let matches = |text: &str| {
                let listed = if accepts_weak { text.strip_prefix("W/").unwrap_or(text) } else { text };
                text == "*" || is_tag(listed)
            };
            Some(header(name)?.split(',').map(str::trim).any(matches))
        };
        let date_in = |name| DateTimeParser::new().parse_timestamp(header(name)?).ok();
        let unmodified_since = |name| Some(modified <= date_in(name)?);

        // A condition on the tag takes precedence over one on the date. Only `If-None-Match` accepts weak tags.
        if lists_tag("if-match", false).or_else(|| unmodified_since("if-unmodified-since")) == Some(false) {
            return Self::PreconditionFailed;
        }
        if lists_tag("if-none-match", true).or_else(|| unmodified_since("if-modified-since")) == Some(true) {
            return Self::NotModified;
        }

        // The range is ignored if `If-Range` names another version of the file.
        let range_applies = header("if-range").is_none_or(|text| is_tag(text) || date_in("if-range") == Some(modified));
        if !range_applies {
            return Self::Whole;
        }
        match header("range").and_then(|text| range(text, file.size)) {
            None => Self::Whole,
            Some(range) if range.is_empty() => Self::Unsatisfiable,
            Some(range) => Self::Part(range),
        }
    }

    /// The response's headers, by lower-case name.
    pub fn headers(&self, file: &File, tag: &str) -> Vec<(&'static str, String)> {
        let modified = DateTimePrinter::new().timestamp_to_rfc9110_string(&modified(file)).unwrap_or_default();
        let mut headers =
            vec![("etag", format!("\"{tag}\"")), ("last-modified", modified), ("accept-ranges", "bytes".to_owned())];
        if let Some(range) = self.body(file) {
            headers.push(("content-type", "application/octet-stream".to_owned()));
            headers.push(("content-length", (range.end - range.start).to_string()));
        }
        headers.extend(self.content_range(file).map(|text| ("content-range", text)));
        headers
    }

    /// The `Content-Range` header.
    pub fn content_range(&self, file: &File) -> Option<String> {
        match self {
            Self::Part(range) => Some(format!("bytes {}-{}/{}", range.start, range.end - 1, file.size)),
            Self::Unsatisfiable => Some(format!("bytes */{}", file.size)),
            Self::Whole | Self::NotModified | Self::PreconditionFailed => None,
        }
    }

    /// The bytes to send, if the request succeeds.
    pub fn body(&self, file: &File) -> Option<Range<u64>> {
        match self {
            Self::Whole => Some(0..file.size),
            Self::Part(range) => Some(range.clone()),
            Self::NotModified | Self::PreconditionFailed | Self::Unsatisfiable => None,
        }
    }
}

/// Parses a `Range` header with one byte range, and clamps it to a file of `size` bytes. Returns `None` for malformed
/// and multiple ranges, which a server may ignore.
fn range(text: &str, size: u64) -> Option<Range<u64>> {
    match text.strip_prefix("bytes=")?.split_once('-')? {
        ("", suffix) => Some(size.saturating_sub(suffix.parse().ok()?)..size),
        (first, "") => Some(first.parse().ok()?..size),
        (first, last) => {
            let first: u64 = first.parse().ok()?;
            let last: u64 = last.parse().ok()?;
            (first <= last).then(|| first..last.saturating_add(1).min(size))
        }
    }
}
