//! Searches a file of any format for references to a dataset's old folders or bucket prefixes, in the spellings that
//! programs use for them.

use std::borrow::Cow;
use std::io::Read as _;

use flate2::read::MultiGzDecoder;
use percent_encoding::percent_decode;
use regex::bytes::Regex;
use regex::escape;

/// The maximum number of decompressed bytes that are searched in a gzip file.
const MAX_UNPACKED_BYTES: u64 = 256 << 20;
/// The magic bytes of Avro, Parquet, ORC and Zstandard files, in which text may be compressed.
const COMPRESSED: [&[u8]; 4] = [b"Obj\x01", b"PAR1", b"ORC", b"\x28\xb5\x2f\xfd"];
/// A pattern for the end of a name: a character that cannot be part of the name, or the end of the data.
const END: &str = r"(?:[^\w.-]|$)";

/// A directory on a machine, or a prefix in a bucket. A path is either empty or begins with a slash, and has no
/// trailing slash.
#[derive(Debug, Clone, Copy)]
pub enum Place<'a> {
    Folder { path: &'a str },
    Bucket { name: &'a str, path: &'a str },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Found {
    Yes,
    No,
    /// The old location is not in the file's plain text, but the file may have compressed parts that were not searched.
    Compressed,
}

/// A search pattern for all spellings of the folders and bucket prefixes where a dataset used to be.
#[derive(Debug, Clone)]
pub struct OldPlace(Regex);

/// A regular expression for the ways in which files spell a folder or a bucket prefix.
fn pattern(place: Place<'_>) -> String {
    match place {
        // A path of several components matches after any byte, as binary formats need. A path of one component needs a
        // boundary before it, because it is often the end of another path.
        Place::Folder { path } if path.matches('/').count() > 1 => format!("{}{END}", escape(path)),
        Place::Folder { path } => format!(r"(?:^|[^\w.-]){}{END}", escape(path)),
        // Match the forms `s3a://BUCKET`, `https://HOST/BUCKET`, `https://BUCKET.s3.HOST` and `abfss://CONTAINER@HOST`,
        // each followed by the path.
        Place::Bucket { name, path } => format!(
            r#"(?:://|https?://[^/\s"]+/){}(?:(?:@|\.s3[.-]|\.oss-|\.cos\.|\.obs\.|\.storage\.)[\w.:-]+)?{}{END}"#,
            escape(name),
            escape(path)
        ),
    }
}

impl OldPlace {
    /// Builds the search pattern for these folders and bucket prefixes. Returns `None` if there are none, or their
    /// names are too long to search for.
    pub fn new<'a>(places: impl IntoIterator<Item = Place<'a>>) -> Option<Self> {
        // Byte-wise matching lets binary data surround a name.
        let patterns: Vec<_> = places.into_iter().map(|place| bytewise(&pattern(place))).collect();
        if patterns.is_empty() { None } else { Regex::new(&format!("(?-u){}", patterns.join("|"))).ok().map(Self) }
    }

    /// Searches the contents of a file for a reference to the dataset's old location. A gzip file is decompressed
    /// first.
    pub fn search(&self, data: &[u8]) -> Found {
        let mut unpacked = Vec::new();
        let is_unpacked = data.starts_with(&[0x1f, 0x8b])
            && MultiGzDecoder::new(data).take(MAX_UNPACKED_BYTES).read_to_end(&mut unpacked).is_ok();
        let data = if is_unpacked { &unpacked } else { data };
        // Also search an unescaped copy, because some JSON writers write `/` as `\/`, and URIs are percent-encoded.
        let escapes_slash = |index: usize| data[index] == b'\\' && data.get(index + 1) == Some(&b'/');
        let unescaped: Vec<u8> =
            (0..data.len()).filter(|index| !escapes_slash(*index)).map(|index| data[index]).collect();
        if self.0.is_match(data) || self.0.is_match(&Cow::from(percent_decode(&unescaped))) {
            Found::Yes
        } else if COMPRESSED.iter().any(|magic| data.starts_with(magic)) {
            Found::Compressed
        } else {
            Found::No
        }
    }
}

/// Rewrites the non-ASCII characters of a pattern as their UTF-8 bytes.
fn bytewise(pattern: &str) -> String {
    pattern
        .bytes()
        .map(|byte| if byte.is_ascii() { char::from(byte).to_string() } else { format!(r"\x{byte:02x}") })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    // A cutover refuses Lance's branches, and other metadata files that contain the URI of the old source. Its dry run
    // says so.
    #[test]
    fn the_old_place_is_found_in_its_usual_spellings_and_no_other_is() {
        let places = [Place::Bucket { name: "old", path: "/my läke" }, Place::Bucket { name: "all", path: "" }];
        let old = OldPlace::new(places.into_iter().chain([Place::Folder { path: "/data" }])).unwrap();
        for (text, expected) in [
            ("s3a://old/my läke/t", Found::Yes),
            (r#"{"path":"s3:\/\/old\/my%20l%C3%A4ke\/t"}"#, Found::Yes),
            ("https://old.s3.eu-west-1.amazonaws.com/my läke", Found::Yes),
            ("http://127.0.0.1:9000/old/my läke/t", Found::Yes),
            ("abfss://all@acme.dfs.core.windows.net/t", Found::Yes),
            ("\u{12}\u{9}gs://all\u{1a}", Found::Yes),
            ("file:/data/t", Found::Yes),
            ("s3://old/my läke2/t s3://all-2/t s3://new/all/t https://all.example.com/ t/data/1 /database", Found::No),
            ("PAR1", Found::Compressed),
        ] {
            assert_eq!(old.search(text.as_bytes()), expected, "{text}");
        }
    }
}
