//! What an object store keeps with an object besides its contents, and how much of that fits into another store.

use std::collections::{BTreeMap, HashSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::path::RelativePath;
use fluvial_base::storage::headers::{self, Header};
use http::HeaderMap;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};

use super::foreign_modes;

/// The content type that Fluvial writes for an object that has none, and that most stores report for such an object.
const UNTYPED: &str = "application/octet-stream";
/// The content type that S3 gives an object that was uploaded without one.
const UNTYPED_IN_S3: &str = "binary/octet-stream";
/// The prefixes of the content types of compressed formats.
const COMPRESSED_TYPES: [&str; 13] = [
    "application/gzip",
    "application/x-gzip",
    "application/zip",
    "application/x-bzip",
    "application/x-compress",
    "application/x-xz",
    "application/zstd",
    "image/gif",
    "image/jpeg",
    "image/png",
    "image/webp",
    "audio/",
    "video/",
];
/// The metadata keys that hold an object's modification time, mode and kind. They are not treated as user metadata.
const OWN_KEYS: [&str; 6] = ["mtime", "fluvial-mode", "fluvial_mode", "fluvial-kind", "fluvial_kind", "hdi_isfolder"];
/// How many bytes of a store's metadata limit are reserved for `OWN_KEYS`.
const OWN_BYTES: usize = 64;
/// The longest content header. S3 allows 8 KiB for all headers of a request.
const MAX_HEADER_BYTES: usize = 2048;
/// The most tags on one object. S3, Azure and OSS have the same limits on the number and lengths of tags.
const MAX_TAGS: usize = 10;
const MAX_TAG_KEY: usize = 128;
const MAX_TAG_VALUE: usize = 256;

/// Removes `aws-chunked` from a `Content-Encoding`. It describes only how the object was uploaded; some stores keep it,
/// and AWS refuses it in Fluvial's uploads.
fn without_framing(encoding: &str) -> Option<String> {
    let kept: Vec<_> = encoding.split(',').filter(|name| !name.trim().eq_ignore_ascii_case("aws-chunked")).collect();
    (!kept.is_empty()).then(|| kept.join(",").trim().to_owned())
}

/// Whether an object's metadata has a mode; `None` if that is not known. It is carried in [`Attributes`] but describes
/// the object's entry, so comparisons of attributes ignore it.
#[derive(Debug, Clone, Copy, Default, Eq, Serialize, Deserialize)]
pub struct HasMode(pub Option<bool>);

impl PartialEq for HasMode {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// An object's content headers, user metadata and tags.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Attributes {
    /// `Content-Type`; `None` also for `application/octet-stream`, which is written in its place.
    pub content_type: Option<String>,
    /// `Content-Encoding`. Contents are always read and written as they are stored.
    pub content_encoding: Option<String>,
    /// `Cache-Control`.
    pub cache_control: Option<String>,
    /// `Content-Disposition`.
    pub content_disposition: Option<String>,
    /// `Content-Language`.
    pub content_language: Option<String>,
    /// User metadata, without Fluvial's own keys.
    pub metadata: BTreeMap<String, String>,
    /// Object tags.
    pub tags: BTreeMap<String, String>,
    /// The storage class, unless it is the standard one. Only a location that keeps classes reads and writes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub storage_class: Option<String>,
    /// Whether the object states its mode, or merely shows the default.
    pub has_mode: HasMode,
    /// A message about attributes that the source has, or may have, but that could not be read.
    pub unread: Option<String>,
}

impl Attributes {
    /// The content type of a path's extension.
    pub fn type_of(path: &RelativePath) -> Option<String> {
        mime_guess::from_path(path.as_str()).first_raw().filter(|kind| *kind != UNTYPED).map(str::to_owned)
    }

    /// Parses the option `headers` of a location.
    pub(super) fn from_option(text: &str) -> Result<Self, String> {
        let mut attributes = Self::default();
        for (header, value) in headers::parse(text.lines())? {
            match header {
                Header::Content(name) => {
                    if let Some((_, field)) = attributes.fields().into_iter().find(|(known, _)| *known == name) {
                        *field = Some(value.to_owned());
                    }
                }
                Header::Metadata(name) => {
                    attributes.metadata.insert(name, value.to_owned());
                }
                Header::Tags => attributes.tags.extend(url::form_urlencoded::parse(value.as_bytes()).into_owned()),
            }
        }
        Ok(attributes)
    }

    /// Sets the content headers, metadata and tags that `chosen` has, and keeps all others.
    pub(super) fn set_all(&mut self, mut chosen: Self) {
        for ((_, own), (_, value)) in self.fields().into_iter().zip(chosen.fields()) {
            if value.is_some() {
                *own = value.take();
            }
        }
        self.content_type.take_if(|kind| kind == UNTYPED);
        self.metadata.extend(chosen.metadata);
        self.tags.extend(chosen.tags);
    }

    /// Whether the user metadata marks the object as a link, as s3fs does.
    pub fn marks_link(&self) -> bool {
        self.metadata.get(foreign_modes::NAME).is_some_and(|mode| foreign_modes::is_link(mode))
    }

    /// The permission bits that rclone or s3fs has recorded in the user metadata.
    pub(super) fn foreign_mode(&self, is_directory: bool) -> Option<u32> {
        foreign_modes::permissions(self.metadata.get(foreign_modes::NAME)?, is_directory)
    }

    /// Removes another tool's record of a file's mode if it contradicts `mode`.
    pub fn forget_other_mode(&mut self, mode: u32) {
        if self.foreign_mode(false).is_some_and(|recorded| recorded != mode) {
            self.metadata.remove(foreign_modes::NAME);
        }
    }

    /// Returns the warning that a copy into a file system loses these attributes, or `None` if there are none worth
    /// mentioning.
    pub fn dropped_by_folders(&self) -> Option<String> {
        let mut significant = self.clone();
        // S3's default content type says nothing about the object, so dropping it is not worth a message.
        significant.content_type.take_if(|kind| kind == UNTYPED_IN_S3);
        (significant != Self::default())
            .then(|| "only object stores keep content headers, user metadata and tags".to_owned())
    }

    /// The names of the headers, and of the other kinds of attributes, in which `other` differs from these.
    pub fn differences(&self, other: &Self) -> Vec<&'static str> {
        let [mut own, mut other] = [self.clone(), other.clone()];
        for attributes in [&mut own, &mut other] {
            attributes.content_type.take_if(|kind| kind == UNTYPED_IN_S3);
        }
        let kinds = [
            ("user metadata", own.metadata != other.metadata),
            ("tags", own.tags != other.tags),
            ("attributes that Fluvial does not copy or cannot read", own.unread.is_some() && other.unread.is_none()),
        ];
        let headers =
            own.fields().into_iter().zip(other.fields()).map(|((name, own), (_, other))| (name, own != other));
        headers.chain(kinds).filter_map(|(name, differs)| differs.then_some(name)).collect()
    }

    /// Whether gzip is applied to a compressed format, and nothing forbids a store to remove that outer layer.
    fn is_compressed_twice(&self) -> bool {
        let lowercase = |field: &Option<String>| field.as_deref().unwrap_or_default().to_ascii_lowercase();
        lowercase(&self.content_encoding) == "gzip"
            && COMPRESSED_TYPES.iter().any(|start| lowercase(&self.content_type).starts_with(start))
            && !lowercase(&self.cache_control).contains("no-transform")
    }

    /// The content headers, each with its HTTP name.
    fn fields(&mut self) -> [(&'static str, &mut Option<String>); 5] {
        [
            ("content-type", &mut self.content_type),
            ("content-encoding", &mut self.content_encoding),
            ("cache-control", &mut self.cache_control),
            ("content-disposition", &mut self.content_disposition),
            ("content-language", &mut self.content_language),
        ]
    }

    /// Builds the attributes of an object. `header` looks up a content header by name. Fluvial's own keys are removed
    /// from `metadata`.
    pub(super) fn collect(
        header: impl Fn(&str) -> Option<String>,
        metadata: impl Iterator<Item = (String, String)>,
    ) -> Self {
        let mut attributes = Self { metadata: metadata.filter(|(name, _)| !is_own(name)).collect(), ..Self::default() };
        for (name, field) in attributes.fields() {
            *field = header(name).filter(|value| !value.is_empty());
        }
        attributes.content_encoding = attributes.content_encoding.as_deref().and_then(without_framing);
        attributes.content_type.take_if(|kind| kind == UNTYPED);
        attributes
    }

    /// Reads an object's attributes from response headers. The names of user metadata begin with `prefix` there.
    pub(super) fn from_headers(headers: &HeaderMap, prefix: &str) -> Self {
        let value = |name: &str| {
            let values = headers.get_all(name).iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
            values.collect::<Vec<_>>().join(",")
        };
        let named = |name: &str| Some((name.strip_prefix(prefix)?.to_owned(), value(name)));
        Self::collect(|name| Some(value(name)), headers.keys().filter_map(|name| named(name.as_str())))
    }

    /// The content headers to write. There is always a type, so that no store guesses one.
    pub fn content_headers(&self) -> Vec<(&'static str, String)> {
        let mut all = self.clone();
        all.content_type.get_or_insert_with(|| UNTYPED.to_owned());
        all.fields().into_iter().filter_map(|(name, value)| Some((name, value.take()?))).collect()
    }

    /// The headers of a request that creates an object.
    pub(super) fn to_headers(&self, names: &HeaderNames) -> Vec<(String, String)> {
        let content = self.content_headers().into_iter();
        let content = content.map(|(name, value)| (format!("{}{name}", names.content), value));
        let metadata = self.metadata.iter().map(|(name, value)| (format!("{}{name}", names.metadata), value.clone()));
        let tags = (!self.tags.is_empty()).then(|| (names.tags.to_owned(), self.encoded_tags()));
        content.chain(metadata).chain(tags).collect()
    }

    /// The tags as a URL query string, which is the form that tagging headers take.
    fn encoded_tags(&self) -> String {
        let encoded = |text| utf8_percent_encode(text, NON_ALPHANUMERIC);
        let pairs = self.tags.iter().map(|(key, value)| format!("{}={}", encoded(key), encoded(value)));
        pairs.collect::<Vec<_>>().join("&")
    }

    /// Sets the tags from `response`, which is the store's XML or the reason why the request failed. A failure is
    /// recorded in `unread`.
    pub(super) fn read_tags(&mut self, response: Result<&[u8], &str>) {
        let parse = |xml| quick_xml::de::from_reader::<_, Tagging>(xml).map_err(|_| "the response cannot be parsed");
        match response.and_then(parse) {
            Ok(tagging) => self.tags = tagging.tag_set.tag.into_iter().map(|tag| (tag.key, tag.value)).collect(),
            Err(why) => self.note_unread(&format!("its tags could not be read: {why}")),
        }
    }

    /// Adds to the message about attributes that could not be read.
    pub(super) fn note_unread(&mut self, what: &str) {
        self.unread = Some(self.unread.take().map_or_else(|| what.to_owned(), |earlier| format!("{earlier}; {what}")));
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Tagging {
    tag_set: TagSet,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct TagSet {
    tag: Vec<ObjectTag>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ObjectTag {
    key: String,
    value: String,
}

/// Whether a metadata key holds the object's time, mode or kind, and so is not user metadata.
fn is_own(name: &str) -> bool {
    OWN_KEYS.iter().any(|own| own.eq_ignore_ascii_case(name))
}

/// How a store names attributes in requests.
pub(super) struct HeaderNames {
    /// The prefix of content headers.
    pub(super) content: &'static str,
    /// The prefix of user metadata.
    pub(super) metadata: &'static str,
    /// The header that holds the tags.
    pub(super) tags: &'static str,
}

/// The documented limits that one kind of store puts on an object's headers, user metadata and tags.
pub(super) struct Limits {
    pub(super) headers: HeaderNames,
    /// The characters that a metadata name may have besides letters and digits. Any other character is replaced with
    /// the first of these.
    pub(super) name_punctuation: &'static str,
    pub(super) names_begin_with_digits: bool,
    /// The size limit for all names and values of user metadata together.
    pub(super) metadata_bytes: usize,
    /// What a tag may hold besides letters and digits; `None` if the store has no tags.
    pub(super) tag_punctuation: Option<&'static str>,
    /// Whether content headers and tags may hold more than ASCII.
    pub(super) unicode: bool,
    /// Whether the store removes `Content-Encoding: gzip` from a compressed format even for a reader that accepts gzip.
    pub(super) unpacks_compressed_types: bool,
}

/// The punctuation that HTTP allows in the name of a header.
pub(super) const HEADER_PUNCTUATION: &str = "-_.!#$%&'*+^`|~";

impl Limits {
    /// Converts a metadata name to a form that the store accepts: in lowercase, with forbidden characters replaced, and
    /// with a prefix before a forbidden leading digit.
    fn metadata_name(&self, name: &str) -> String {
        let filler = &self.name_punctuation[..1];
        let name = name.replace(|c: char| !c.is_ascii_alphanumeric() && !self.name_punctuation.contains(c), filler);
        let begins_well = name.starts_with(|c: char| self.names_begin_with_digits || !c.is_ascii_digit());
        format!("{}{}", if begins_well { "" } else { filler }, name.to_ascii_lowercase())
    }

    /// Whether the store accepts a tag's length and characters. Keys that begin with `aws:` are reserved.
    fn takes_tag(&self, key: &str, value: &str) -> bool {
        let punctuation = self.tag_punctuation.unwrap_or_default();
        let allowed = |c: char| (c.is_alphanumeric() && (self.unicode || c.is_ascii())) || punctuation.contains(c);
        (1..=MAX_TAG_KEY).contains(&key.chars().count())
            && value.chars().count() <= MAX_TAG_VALUE
            && !key.starts_with("aws:")
            && key.chars().chain(value.chars()).all(allowed)
    }

    /// Returns the user metadata as the store can hold it. Each entry that is renamed, encoded or left out adds a note.
    fn fit_metadata(&self, metadata: &BTreeMap<String, String>, notes: &mut Vec<String>) -> BTreeMap<String, String> {
        let mut fitted_metadata = BTreeMap::new();
        let mut bytes_left = self.metadata_bytes - OWN_BYTES;
        for (name, value) in metadata {
            let stored_name = self.metadata_name(name);
            let is_plain = value.trim() == value && value.bytes().all(|byte| (b' '..=b'~').contains(&byte));
            let value = if is_plain { value.clone() } else { format!("=?UTF-8?B?{}?=", BASE64_STANDARD.encode(value)) };
            let is_renamed = stored_name != *name;
            let is_name_taken = is_own(&stored_name)
                || fitted_metadata.contains_key(&stored_name)
                || (is_renamed && metadata.contains_key(&stored_name));
            if is_name_taken {
                notes.push(format!("metadata {name:?} is left out, because the name {stored_name:?} is taken"));
                continue;
            }
            // The prefix of the header's name is included, because MinIO counts it against the limit.
            let Some(bytes_left_after) =
                bytes_left.checked_sub(self.headers.metadata.len() + stored_name.len() + value.len())
            else {
                notes.push(format!("metadata {name:?} is left out: the store allows {} bytes", self.metadata_bytes));
                continue;
            };
            bytes_left = bytes_left_after;
            notes.extend(is_renamed.then(|| format!("metadata {name:?} is renamed to {stored_name:?}")));
            notes.extend((!is_plain).then(|| format!("the value of metadata {name:?} is encoded as in RFC 2047")));
            fitted_metadata.insert(stored_name, value);
        }
        fitted_metadata
    }
}

/// The attributes that one store accepts: its documented limits, and the tags and storage classes that it has refused.
pub(super) struct AttributeSupport {
    pub(super) limits: &'static Limits,
    without_tags: AtomicBool,
    invalid_tags: Mutex<HashSet<blake3::Hash>>,
    refused_classes: Mutex<HashSet<String>>,
}

impl AttributeSupport {
    pub(super) fn new(limits: &'static Limits) -> Self {
        Self {
            limits,
            without_tags: AtomicBool::new(false),
            invalid_tags: Mutex::default(),
            refused_classes: Mutex::default(),
        }
    }

    /// Records that a write succeeded only without this storage class.
    pub(super) fn class_refused(&self, class: &str) {
        self.refused_classes.locked().insert(class.to_owned());
    }

    fn has_refused_class(&self, class: &str) -> bool {
        self.refused_classes.locked().contains(class)
    }

    /// Records that a write of `sent` succeeded only without tags. If `error` says that the tags are invalid, only that
    /// set of tags is left out from now on; otherwise all tags are.
    pub(super) fn tags_refused(&self, sent: &Attributes, error: &str) {
        if error.contains("InvalidTag") {
            let tags = blake3::hash(sent.encoded_tags().as_bytes());
            self.invalid_tags.locked().insert(tags);
        } else {
            self.without_tags.store(true, Ordering::Relaxed);
        }
    }

    /// Whether the store has refused all tags, or exactly the tags in `kept`.
    fn has_refused_tags(&self, kept: &Attributes) -> bool {
        let tags = blake3::hash(kept.encoded_tags().as_bytes());
        self.without_tags.load(Ordering::Relaxed) || self.invalid_tags.locked().contains(&tags)
    }

    /// The part of `given` that is written to this store.
    pub(super) fn kept(&self, given: &Attributes) -> Attributes {
        let (kept, _) = self.fit(given);
        kept
    }

    /// Returns a message on how the written attributes differ from `given`, or `None` if they do not. It quotes no
    /// values, because they may be confidential.
    pub(super) fn dropped(&self, given: &Attributes) -> Option<String> {
        let (_, notes) = self.fit(given);
        Some(notes.join("; ")).filter(|message| !message.is_empty())
    }

    /// Reduces attributes to what this store accepts. Returns them with a note on each difference from `requested`.
    fn fit(&self, requested: &Attributes) -> (Attributes, Vec<String>) {
        let limits = self.limits;
        let mut fitted = requested.clone();
        let mut notes: Vec<String> = fitted.unread.take().into_iter().collect();

        // Drop the content headers and the storage class that the store does not accept.
        let is_forbidden = |c: char| c.is_control() || !(limits.unicode || c.is_ascii());
        for (name, field) in fitted.fields() {
            if field.take_if(|value| value.len() > MAX_HEADER_BYTES || value.contains(is_forbidden)).is_some() {
                notes.push(format!("{name} is left out: it is too long or has characters that the store forbids"));
            }
        }
        if let Some(class) = fitted.storage_class.take_if(|class| self.has_refused_class(class)) {
            notes.push(format!("its copy does not have the storage class {class}: the store refused that class"));
        }
        if limits.unpacks_compressed_types && fitted.is_compressed_twice() {
            notes.push(
                "the store may decompress its copy for every reader, because gzip is applied to a compressed content type; \
                 add `no-transform` to its Cache-Control"
                    .to_owned(),
            );
        }
        fitted.metadata = limits.fit_metadata(&requested.metadata, &mut notes);

        // Keep the tags that are within the limits, unless the store has refused them before.
        fitted.tags.clear();
        if limits.tag_punctuation.is_none() && !requested.tags.is_empty() {
            notes.push("its tags are left out: the store has none".to_owned());
            return (fitted, notes);
        }
        for (key, value) in &requested.tags {
            if fitted.tags.len() < MAX_TAGS && limits.takes_tag(key, value) {
                fitted.tags.insert(key.clone(), value.clone());
            } else {
                notes.push(format!(
                    "tag {key:?} is left out: the store limits the number, length and characters of tags"
                ));
            }
        }
        if !fitted.tags.is_empty() && self.has_refused_tags(&fitted) {
            fitted.tags.clear();
            notes.push(
                "its tags are left out: the store refused them, or the credentials may not write tags".to_owned(),
            );
        }
        (fitted, notes)
    }
}
