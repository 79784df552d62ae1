//! The table of dialects: every way in which the kinds of object stores differ, with one row for each kind.
//!
//! No field has a default, so a new store must state each. The row for S3 also covers the many stores that imitate it.

use fluvial_base::storage::backends::{self, Capabilities, Store};

use super::checksum::{CRC_HEADER, Crc, parse_crc};
use super::names::{refused_by_azure, refused_by_oss_and_gcs};
use crate::access::credentials::Cloud;
use crate::backend::attributes::{HEADER_PUNCTUATION, HeaderNames, Limits};
use crate::backend::types::PartLimits;
use crate::backend::uploads::MAX_COPY_WITHOUT_PARTS;

/// The largest object that one request copies (Amazon S3 API reference, CopyObject).
pub const MAX_SERVER_SIDE_COPY_BYTES: u64 = 5 << 30;
/// The namespace attribute of the root element of S3's XML documents.
pub(super) const S3_NAMESPACE: &str = " xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"";

/// The conventions and limits in which one kind of object store differs from the others.
pub(super) struct Dialect {
    /// Chooses the credentials and the signature of requests. Every other difference gets a field of its own.
    pub(super) cloud: Cloud,
    pub(super) addressing: Addressing,
    /// The name and value of a header with the API's version, if every request needs one.
    pub(super) api_version: Option<(&'static str, &'static str)>,
    pub(super) customer_key: CustomerKey,
    /// Whether a key with `.` or `..` as a component can be deleted, because the request has the key as one escaped
    /// segment.
    pub(super) deletes_dot_segments: bool,
    /// The prefix of the store's own headers.
    pub(super) vendor: &'static str,
    /// The header with an object's storage class.
    pub(super) class: &'static str,
    /// The query that asks for an object's tags.
    pub(super) tagging: &'static str,
    pub(super) capabilities: Capabilities,
    pub(super) store: Store,
    /// The checksum that the store computes of whole objects.
    pub(super) crc: Option<Crc>,
    /// The metadata key that holds a file's permission bits in octal.
    pub(super) mode: &'static str,
    /// The metadata key that has the value `symlink` on an object that holds the target of a link.
    pub(super) kind: &'static str,
    pub(super) limits: Limits,
    pub(super) parts: PartLimits,
    /// Maximum listing page size.
    pub(super) page: usize,
    /// Whether a listing can begin at any key.
    pub(super) lists_from_key: bool,
    /// Returns why the store cannot hold a key, or `None` if it can.
    pub(super) refuses: fn(&str) -> Option<&'static str>,
    /// Whether a key may begin or end with white space.
    pub(super) has_padded_keys: bool,
    /// Whether a directory's marker object stores the directory's mode. Any key that ends with exactly one `/` is then
    /// a marker.
    pub(super) has_directory_modes: bool,
    /// Whether the request chooses the CRC algorithm, with S3's headers `x-amz-checksum-*`. The store may then refuse
    /// or ignore the CRC, so a write is verified only if the store echoes the CRC and has rejected a wrong one.
    pub(super) negotiates_crc: bool,
    /// Whether a store may unpack an object with `Content-Encoding: gzip` unless the request accepts that.
    pub(super) may_unpack: bool,
    /// The name and value of a header that makes the store honour ranges strictly. Without it, a range beyond the end
    /// returns the whole object.
    pub(super) strict_ranges: Option<(&'static str, &'static str)>,
    /// Whether a refusal can name the region or the style of address to use instead.
    pub(super) redirects: bool,
    /// Whether errors follow S3's conventions: a single code for a missing permission, and no code in the answer to a
    /// HEAD.
    pub(super) has_s3_errors: bool,
    /// Whether the answer to a copy or to the completion of an upload may be cut off, or lack the ETag.
    pub(super) has_partial_results: bool,
    /// Whether the check for write access also tries a listing, because a policy can allow one without the other.
    pub(super) probes_listing: bool,
    /// Whether writable mounts and conditional writes are implemented for this store. Those calls use Amazon's own
    /// `x-amz-` headers, whatever `vendor` is.
    pub(super) has_live_calls: bool,
    pub(super) uploads: Uploads,
    /// `None` unless the store has S3's API.
    pub(super) s3_api: Option<S3Api>,
}

/// What decides whether the bucket goes into the host name or into the path of a request.
#[derive(Clone, Copy)]
pub(super) enum Addressing {
    /// The options `enable_virtual_host_style` and `force_path_style`, or else the endpoint's vendor.
    ByS3Options,
    /// The option `addressing_style`, which also allows a custom domain for the bucket.
    ByStyleOption,
    AlwaysPath,
}

/// How a request carries the key of the option `sse_customer_key`.
#[derive(Clone, Copy)]
pub(super) enum CustomerKey {
    /// In the headers `server-side-encryption-customer-*`, with the key's MD5.
    WithMd5,
    /// In the headers `encryption-*`, with the key's SHA-256.
    WithSha256,
}

/// How S3's multipart uploads differ between the stores that have them.
pub(super) struct Uploads {
    /// The namespace attribute of the root element of an XML request.
    pub(super) namespace: &'static str,
    /// Whether listing an upload's parts needs the customer's key.
    pub(super) lists_with_key: bool,
    /// Whether the store may refuse to list the parts of an upload that can still continue, and answers an unknown
    /// upload id with status 400.
    pub(super) has_unsure_listing: bool,
}

/// How the other calls of S3's API differ between the stores that have it.
pub(super) struct S3Api {
    /// Whether listings ask for URL-encoded keys, and send the prefix even if it is empty, which policies with a
    /// condition on the prefix require.
    pub(super) encodes_listings: bool,
    /// Whether a store may know only version 1 of ListObjects.
    pub(super) may_list_by_markers: bool,
    /// Whether listings omit the state of restores unless asked for it, and always omit the tier within
    /// Intelligent-Tiering.
    pub(super) hides_restores: bool,
    /// Whether a store other than AWS itself may list the metadata of objects on request, as MinIO does.
    pub(super) may_list_metadata: bool,
    /// Whether a store other than AWS itself may give the number of an object's tags for a GET, but not for a HEAD.
    pub(super) may_omit_tag_count: bool,
    /// Whether an ETag is the MD5 of the object or, after a multipart upload, the MD5 of its parts' MD5s. Equal ETags
    /// then prove a server-side copy. Set it only if the store documents this.
    pub(super) has_md5_etags: bool,
    /// The header of a response that has the value of [`Dialect::crc`].
    pub(super) crc_header: &'static str,
    /// Parses the value of `crc_header`.
    pub(super) parse_crc: fn(&str) -> Option<u64>,
    /// The query that reads the bucket's object lock, and the element of the answer that shows that the lock is on.
    pub(super) lock: (&'static str, &'static str),
    /// The largest object that one request copies.
    pub(super) max_copy_bytes: u64,
    /// The text before the bucket's name in the header that names the source of a server-side copy.
    pub(super) copy_source_prefix: &'static str,
    /// Whether a copy keeps the attributes of its source unless it is given others.
    pub(super) copies_attributes: bool,
    /// The name and value of the header that gives a copy the request's tags instead of those of its source.
    pub(super) tagging_directive: (&'static str, &'static str),
    /// Whether `tagging_directive` is sent even if neither the source nor the copy is known to have tags.
    pub(super) always_replaces_tags: bool,
}

impl Dialect {
    /// The details of the store's S3 API, for the requests of [`super::s3`].
    pub(super) fn s3_api(&self) -> &S3Api {
        self.s3_api.as_ref().expect("only a dialect with S3's API is opened with its service")
    }

    /// Whether this store's ETags are derived from MD5s ([`S3Api::has_md5_etags`]). False for a store without S3's API.
    pub(super) fn has_md5_etags(&self) -> bool {
        self.s3_api.as_ref().is_some_and(|api| api.has_md5_etags)
    }
}

pub(super) static S3: Dialect = Dialect {
    cloud: Cloud::Aws,
    addressing: Addressing::ByS3Options,
    api_version: None,
    customer_key: CustomerKey::WithMd5,
    deletes_dot_segments: false,
    vendor: "x-amz-",
    class: "x-amz-storage-class",
    tagging: "tagging",
    capabilities: backends::S3.capabilities,
    store: backends::S3.store.expect("it is an object store"),
    crc: Some(Crc::Crc64Nvme),
    mode: "fluvial-mode",
    kind: "fluvial-kind",
    limits: Limits {
        headers: HeaderNames { content: "", metadata: "x-amz-meta-", tags: "x-amz-tagging" },
        name_punctuation: HEADER_PUNCTUATION,
        names_begin_with_digits: true,
        metadata_bytes: 2048,
        tag_punctuation: Some(" +-=._:/@"),
        unicode: true,
        unpacks_compressed_types: false,
    },
    parts: PartLimits { smallest: 5 << 20, most: 10_000, in_order: false },
    page: 1000,
    lists_from_key: true,
    refuses: |key| (key.len() > 1024).then_some("with its prefix its key is longer than the 1,024 bytes of S3"),
    has_padded_keys: true,
    has_directory_modes: true,
    negotiates_crc: true,
    may_unpack: true,
    strict_ranges: None,
    redirects: true,
    has_s3_errors: true,
    has_partial_results: true,
    probes_listing: true,
    has_live_calls: true,
    uploads: Uploads { namespace: S3_NAMESPACE, lists_with_key: true, has_unsure_listing: false },
    s3_api: Some(S3Api {
        encodes_listings: true,
        may_list_by_markers: true,
        hides_restores: true,
        may_list_metadata: true,
        may_omit_tag_count: true,
        has_md5_etags: true,
        crc_header: CRC_HEADER,
        parse_crc,
        lock: ("object-lock", "ObjectLockEnabled"),
        max_copy_bytes: MAX_SERVER_SIDE_COPY_BYTES,
        copy_source_prefix: "",
        copies_attributes: true,
        tagging_directive: ("x-amz-tagging-directive", "REPLACE"),
        always_replaces_tags: false,
    }),
};

pub(super) static OSS: Dialect = Dialect {
    cloud: Cloud::Alibaba,
    addressing: Addressing::ByStyleOption,
    api_version: None,
    customer_key: CustomerKey::WithSha256,
    deletes_dot_segments: false,
    vendor: "x-oss-",
    class: "x-oss-storage-class",
    tagging: "tagging",
    capabilities: backends::OSS.capabilities,
    store: backends::OSS.store.expect("it is an object store"),
    crc: Some(Crc::Crc64Xz),
    mode: "fluvial-mode",
    kind: "fluvial-kind",
    limits: Limits {
        headers: HeaderNames { content: "", metadata: "x-oss-meta-", tags: "x-oss-tagging" },
        name_punctuation: "-",
        names_begin_with_digits: true,
        metadata_bytes: 8192,
        tag_punctuation: Some(" +-=._:/"),
        unicode: false,
        unpacks_compressed_types: false,
    },
    parts: PartLimits { smallest: 1 << 20, most: 10_000, in_order: false },
    page: 1000,
    lists_from_key: true,
    refuses: refused_by_oss_and_gcs,
    has_padded_keys: false,
    has_directory_modes: false,
    negotiates_crc: false,
    may_unpack: false,
    strict_ranges: Some(("x-oss-range-behavior", "standard")),
    redirects: false,
    has_s3_errors: false,
    has_partial_results: false,
    probes_listing: false,
    has_live_calls: false,
    uploads: Uploads { namespace: "", lists_with_key: false, has_unsure_listing: true },
    s3_api: Some(S3Api {
        encodes_listings: false,
        may_list_by_markers: false,
        hides_restores: false,
        may_list_metadata: false,
        may_omit_tag_count: false,
        has_md5_etags: false,
        crc_header: "x-oss-hash-crc64ecma",
        parse_crc: |text| text.parse().ok(),
        lock: ("worm", "WormId"),
        max_copy_bytes: MAX_COPY_WITHOUT_PARTS,
        copy_source_prefix: "/",
        copies_attributes: false,
        tagging_directive: ("x-oss-tagging-directive", "Replace"),
        always_replaces_tags: true,
    }),
};

pub(super) static GCS: Dialect = Dialect {
    cloud: Cloud::Google,
    addressing: Addressing::AlwaysPath,
    api_version: None,
    customer_key: CustomerKey::WithSha256,
    deletes_dot_segments: true,
    vendor: "x-goog-",
    class: "x-goog-storage-class",
    tagging: "",
    capabilities: backends::GS.capabilities,
    store: backends::GS.store.expect("it is an object store"),
    crc: Some(Crc::Crc32Iscsi),
    mode: "fluvial-mode",
    kind: "fluvial-kind",
    limits: Limits {
        headers: HeaderNames { content: "", metadata: "x-goog-meta-", tags: "" },
        name_punctuation: HEADER_PUNCTUATION,
        names_begin_with_digits: true,
        metadata_bytes: 8192,
        tag_punctuation: None,
        unicode: false,
        unpacks_compressed_types: true,
    },
    parts: PartLimits { smallest: 5 << 20, most: 10_000, in_order: false },
    page: 1000,
    lists_from_key: true,
    refuses: refused_by_oss_and_gcs,
    has_padded_keys: false,
    has_directory_modes: false,
    negotiates_crc: false,
    may_unpack: false,
    strict_ranges: None,
    redirects: false,
    has_s3_errors: false,
    has_partial_results: false,
    probes_listing: false,
    has_live_calls: false,
    uploads: Uploads { namespace: "", lists_with_key: false, has_unsure_listing: true },
    s3_api: None,
};

/// The dialect of Azure Blob Storage. Its ETag changes on every write, including metadata updates, and its metadata
/// names cannot contain `-`.
pub(super) static AZURE: Dialect = Dialect {
    cloud: Cloud::Azure,
    addressing: Addressing::AlwaysPath,
    api_version: Some(("x-ms-version", "2022-11-02")),
    customer_key: CustomerKey::WithSha256,
    deletes_dot_segments: false,
    vendor: "x-ms-",
    class: "x-ms-access-tier",
    tagging: "comp=tags",
    capabilities: backends::AZBLOB.capabilities,
    store: backends::AZBLOB.store.expect("it is an object store"),
    crc: None,
    mode: "fluvial_mode",
    kind: "fluvial_kind",
    limits: Limits {
        headers: HeaderNames { content: "x-ms-blob-", metadata: "x-ms-meta-", tags: "x-ms-tags" },
        name_punctuation: "_",
        names_begin_with_digits: false,
        metadata_bytes: 8192,
        tag_punctuation: Some(" +-=._:/"),
        unicode: false,
        unpacks_compressed_types: false,
    },
    parts: PartLimits { smallest: 1 << 20, most: 50_000, in_order: false },
    page: 5000,
    lists_from_key: false,
    refuses: refused_by_azure,
    has_padded_keys: false,
    has_directory_modes: false,
    negotiates_crc: false,
    may_unpack: false,
    strict_ranges: None,
    redirects: false,
    has_s3_errors: false,
    has_partial_results: false,
    probes_listing: false,
    has_live_calls: false,
    uploads: Uploads { namespace: "", lists_with_key: false, has_unsure_listing: true },
    s3_api: None,
};
