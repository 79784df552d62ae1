//! Trust domains and the identities in certificates.
//!
//! An identity is exactly one SPIFFE URI in a leaf's subject alternative names, repeated in the subject:
//!
//! | identity | URI | subject |
//! |---|---|---|
//! | hub 7 | `spiffe://TRUST/hub/7` | `CN=hub-7` |
//! | cluster a | `spiffe://TRUST/cluster/a` | `CN=cluster-a` |
//! | node n of cluster a | `spiffe://TRUST/cluster/a/node/n` | `CN=node-n` |
//! | a pod of cluster a that reads the dataset with uid u | `spiffe://TRUST/cluster/a/reader/u` | `CN=reader-u` |
//! | a PVC exporter pod of cluster a in namespace n | `spiffe://TRUST/cluster/a/claims/n` | `CN=claims-n` |
//! | user ann | `spiffe://TRUST/user/ann` | `CN=ann`, one `O` per group, as in Kubernetes |
//!
//! Invariant: parsing is strict. Identities and URIs map one to one, so comparing either gives the same result. Any
//! deviation (case, domain, an extra segment) is an error.
//!
//! Deliberately absent: checks of signatures and validity. [`Identity::from_leaf`] reads a leaf that TLS has already
//! verified.

use std::fmt;
use std::str::FromStr;

use jiff::Timestamp;
use sha2::{Digest, Sha256};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate, X509Name};

use crate::pin::SpkiPin;

/// Longest trust domain, as SPIFFE limits it.
const TRUST_DOMAIN_MAX: usize = 255;
/// Longest cluster or user name: a DNS label. `CN` is limited to 64 characters, so a long name is written without its
/// prefix (see [`Identity::common_name`]).
const NAME_MAX: usize = 63;
/// X.509's upper bound for a common name.
const COMMON_NAME_MAX: usize = 64;
/// Longest group name: X.509's upper bound for an organization.
const GROUP_MAX: usize = 64;
/// Maximum groups per user. 32 groups of 64 bytes add 2 KiB to a certificate, well under one TLS record.
pub const GROUPS_MAX: usize = 32;
/// Serial numbers are 8 bytes of issue time (Unix nanoseconds) and 8 random bytes.
pub(crate) const SERIAL_BYTES: usize = 16;

/// Why a trust domain, an identity or a leaf was refused.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum Error {
    #[error("parse trust domain {value:?}: expected 1 to {TRUST_DOMAIN_MAX} of a-z, 0-9, '.', '-' and '_'")]
    TrustDomain { value: String },
    #[error(
        "parse identity {uri:?}: expected a URI of the form spiffe://TRUST/hub/ID, /cluster/NAME, /cluster/NAME/node/NODE, /cluster/NAME/reader/UID, /cluster/NAME/claims/NAMESPACE or /user/NAME"
    )]
    Form { uri: String },
    #[error("parse identity {uri:?}: expected trust domain {expected:?}")]
    OtherTrustDomain { uri: String, expected: String },
    #[error("check hub id {value:?}: expected a decimal number below 2^64 without leading zeros")]
    HubId { value: String },
    #[error(
        "check cluster name {value:?}: expected 1 to {NAME_MAX} of a-z, 0-9 and '-', starting with a letter and \
         ending with a letter or a digit"
    )]
    ClusterName { value: String },
    #[error(
        "check node name {value:?}: expected 1 to {NAME_MAX} of a-z, 0-9, '.' and '-', starting and ending with a letter \
         or a digit"
    )]
    NodeName { value: String },
    #[error("check uid of a dataset {value:?}: expected 1 to {NAME_MAX} of a-z, 0-9 and '-'")]
    DatasetUid { value: String },
    #[error("check namespace {value:?}: expected 1 to {NAME_MAX} of a-z, 0-9 and '-'")]
    Namespace { value: String },
    #[error(
        "check user name {value:?}: expected 1 to {NAME_MAX} of a-z, 0-9, '.', '-' and '_', starting and ending with \
         a letter or a digit"
    )]
    UserName { value: String },
    #[error("check group {value:?}: expected 1 to {GROUP_MAX} visible ASCII characters")]
    Group { value: String },
    #[error("check groups: {count} given, expected at most {GROUPS_MAX}")]
    TooManyGroups { count: usize },
    #[error("read leaf: not one X.509 certificate in DER")]
    Malformed,
    #[error("read leaf: it is a certificate authority, expected an end entity")]
    IsAuthority,
    #[error("read leaf: expected exactly one URI among the subject alternative names, found {found}")]
    UriCount { found: usize },
    #[error("read leaf: subject does not match the identity {uri:?}")]
    Subject { uri: String },
    #[error("read leaf: serial {serial} was not issued by a Fluvial CA")]
    Serial { serial: String },
    #[error("read leaf: validity is outside the range of representable times")]
    Validity,
}

/// The name of a trust domain, the scope of one CA, for example `fluvial.example`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TrustDomain(String);

impl TrustDomain {
    /// Checks and wraps a name.
    ///
    /// # Errors
    /// [`Error::TrustDomain`] unless it is 1 to 255 characters of `a-z 0-9 . - _`.
    pub fn new(name: impl Into<String>) -> Result<Self, Error> {
        let name = name.into();
        let is_valid = (1..=TRUST_DOMAIN_MAX).contains(&name.len())
            && name.bytes().all(|b| matches!(b, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'-' | b'_'));
        if is_valid { Ok(Self(name)) } else { Err(Error::TrustDomain { value: name }) }
    }

    /// The name without a scheme.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The URI of the domain itself, which its authority carries: `spiffe://TRUST`.
    pub fn uri(&self) -> String {
        format!("spiffe://{}", self.0)
    }
}

impl fmt::Display for TrustDomain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for TrustDomain {
    type Err = Error;
    fn from_str(text: &str) -> Result<Self, Error> {
        Self::new(text)
    }
}

/// The identity that a certificate authenticates.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Identity {
    /// One hub replica.
    Hub {
        /// The replica's number in the consensus group.
        id: u64,
    },
    /// The member agents of one cluster.
    Cluster {
        /// The Cluster object's name.
        name: String,
    },
    /// An additional machine of a cluster, besides the one that runs the cluster's agent.
    Node {
        /// The Cluster object's name.
        cluster: String,
        /// The machine's name within the cluster.
        name: String,
    },
    /// A sidecar, which may only read one dataset in its cluster.
    Reader {
        /// The Cluster object's name.
        cluster: String,
        /// The dataset's uid.
        dataset: String,
    },
    /// A PVC exporter: a pod that serves its namespace's PVCs to the cluster's nodes, and may do nothing else.
    Claims {
        /// The Cluster object's name.
        cluster: String,
        /// The namespace.
        namespace: String,
    },
    /// A person or a program that uses the API.
    User {
        /// The user's name.
        name: String,
        /// The groups certified by the CA; not part of the URI.
        groups: Vec<String>,
    },
}

impl Identity {
    /// Checks that every part can be written into a certificate and read back unchanged.
    ///
    /// # Errors
    /// An error that names the first invalid part.
    pub fn check(&self) -> Result<(), Error> {
        match self {
            Self::Hub { .. } => Ok(()),
            Self::Cluster { name } => check_cluster_name(name),
            Self::Node { cluster, name } => check_cluster_name(cluster).and_then(|()| check_node_name(name)),
            Self::Reader { cluster, dataset } => check_cluster_name(cluster).and_then(|()| check_dataset_uid(dataset)),
            Self::Claims { cluster, namespace } => {
                check_cluster_name(cluster).and_then(|()| check_namespace(namespace))
            }
            Self::User { name, groups } => {
                check_user_name(name)?;
                if groups.len() > GROUPS_MAX {
                    return Err(Error::TooManyGroups { count: groups.len() });
                }
                groups.iter().try_for_each(|group| check_group(group))
            }
        }
    }

    /// The identity without groups: `hub/7`, `cluster/a`, `cluster/a/node/n`, `cluster/a/reader/u`,
    /// `cluster/a/claims/n`, `user/ann`. Unique within a trust domain.
    pub fn path(&self) -> String {
        match self {
            Self::Hub { id } => format!("hub/{id}"),
            Self::Cluster { name } => format!("cluster/{name}"),
            Self::Node { cluster, name } => format!("cluster/{cluster}/node/{name}"),
            Self::Reader { cluster, dataset } => format!("cluster/{cluster}/reader/{dataset}"),
            Self::Claims { cluster, namespace } => format!("cluster/{cluster}/claims/{namespace}"),
            Self::User { name, .. } => format!("user/{name}"),
        }
    }

    /// The SPIFFE URI in `trust_domain`.
    pub fn uri(&self, trust_domain: &TrustDomain) -> String {
        format!("{}/{}", trust_domain.uri(), self.path())
    }

    /// The common name of the subject. X.509 limits it to 64 characters, so the prefix is left out if the name would be
    /// too long with it. The identity is determined by the URI, not by this name.
    pub fn common_name(&self) -> String {
        let prefixed = |prefix: &str, name: &str| match prefix.len() + name.len() {
            ..=COMMON_NAME_MAX => format!("{prefix}{name}"),
            _ => name.to_owned(),
        };
        match self {
            Self::Hub { id } => format!("hub-{id}"),
            Self::Cluster { name } => prefixed("cluster-", name),
            Self::Node { name, .. } => prefixed("node-", name),
            Self::Reader { dataset, .. } => prefixed("reader-", dataset),
            Self::Claims { namespace, .. } => prefixed("claims-", namespace),
            Self::User { name, .. } => name.clone(),
        }
    }

    /// The name of the cluster that this identity is or belongs to.
    pub fn cluster(&self) -> Option<&str> {
        match self {
            Self::Cluster { name: cluster }
            | Self::Node { cluster, .. }
            | Self::Reader { cluster, .. }
            | Self::Claims { cluster, .. } => Some(cluster),
            Self::Hub { .. } | Self::User { .. } => None,
        }
    }

    /// Whether a hub renews this identity's certificate even after it has expired, as it does for clusters and nodes.
    ///
    /// The other identities need no grace period: hubs issue their own certificates, pods join again, and a user's
    /// certificate is meant to expire.
    pub fn has_grace_period(&self) -> bool {
        matches!(self, Self::Cluster { .. } | Self::Node { .. })
    }

    /// A user's groups. Empty for all other identities.
    pub fn groups(&self) -> &[String] {
        match self {
            Self::User { groups, .. } => groups,
            _ => &[],
        }
    }

    /// Parses a SPIFFE URI; a parsed user has no groups.
    ///
    /// # Errors
    /// If the URI is not exactly one of the six forms, or names another trust domain.
    pub fn parse(uri: &str, trust_domain: &TrustDomain) -> Result<Self, Error> {
        let malformed = || Error::Form { uri: shorten(uri) };
        let rest = uri.strip_prefix("spiffe://").ok_or_else(malformed)?;
        let (domain, path) = rest.split_once('/').ok_or_else(malformed)?;
        if domain != trust_domain.as_str() {
            return Err(Error::OtherTrustDomain { uri: shorten(uri), expected: trust_domain.to_string() });
        }
        let (kind, name) = path.split_once('/').ok_or_else(malformed)?;
        // Nodes, readers and PVC exporters have a path of the form `cluster/NAME/PART/NAME`.
        type Constructor = fn(String, String) -> Identity;
        let cluster_parts: [(&str, Constructor); 3] = [
            ("/node/", |cluster, name| Self::Node { cluster, name }),
            ("/reader/", |cluster, dataset| Self::Reader { cluster, dataset }),
            ("/claims/", |cluster, namespace| Self::Claims { cluster, namespace }),
        ];
        for (separator, build) in cluster_parts {
            if kind == "cluster"
                && let Some((cluster, part_name)) = name.split_once(separator)
            {
                let identity = build(cluster.to_owned(), part_name.to_owned());
                return identity.check().map(|()| identity);
            }
        }

        // Hubs, clusters and users have a path of the form `KIND/NAME`.
        if name.contains('/') {
            return Err(malformed());
        }
        match kind {
            "hub" => Ok(Self::Hub { id: parse_hub_id(name)? }),
            "cluster" => check_cluster_name(name).map(|()| Self::Cluster { name: name.to_owned() }),
            "user" => check_user_name(name).map(|()| Self::User { name: name.to_owned(), groups: Vec::new() }),
            _ => Err(malformed()),
        }
    }

    /// Extracts the identity from a leaf. The caller must have verified its signature, purpose and validity in a
    /// handshake.
    ///
    /// # Errors
    /// If this trust domain's CA would not have issued the leaf. Never panics on any input.
    pub fn from_leaf(der: &[u8], trust_domain: &TrustDomain) -> Result<Verified, Error> {
        let (rest, leaf) = X509Certificate::from_der(der).map_err(|_| Error::Malformed)?;
        if !rest.is_empty() {
            return Err(Error::Malformed);
        }
        if leaf.is_ca() {
            return Err(Error::IsAuthority);
        }

        // The URI determines the identity, and the subject must agree with it. A user's groups come from the subject's
        // organizations; other identities must have none.
        let mut identity = Self::parse(only_uri(&leaf)?, trust_domain)?;
        let (common_name, organizations) =
            subject_parts(leaf.subject()).ok_or_else(|| Error::Subject { uri: identity.uri(trust_domain) })?;
        if let Self::User { groups, .. } = &mut identity {
            groups.clone_from(&organizations);
        }
        if common_name != identity.common_name() || identity.groups() != organizations {
            return Err(Error::Subject { uri: identity.uri(trust_domain) });
        }
        identity.check()?;

        let serial = hex::encode(leaf.raw_serial());
        let issued_at = issued_at(leaf.raw_serial()).ok_or_else(|| Error::Serial { serial: shorten(&serial) })?;
        let to_timestamp =
            |time: x509_parser::time::ASN1Time| Timestamp::from_second(time.timestamp()).map_err(|_| Error::Validity);
        Ok(Verified {
            identity,
            serial,
            issued_at,
            not_before: to_timestamp(leaf.validity().not_before)?,
            not_after: to_timestamp(leaf.validity().not_after)?,
            fingerprint: hex::encode(Sha256::digest(der)),
            authority: None,
        })
    }
}

/// The contents of a verified leaf.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified {
    /// The authenticated identity.
    pub identity: Identity,
    /// The serial number, lower-case hex.
    pub serial: String,
    /// When the CA issued the certificate, to the nanosecond. `not_before` is a little earlier, to allow for slow
    /// clocks.
    pub issued_at: Timestamp,
    /// Start of validity.
    pub not_before: Timestamp,
    /// The end of validity. A long-lived stream must be closed at this time, because TLS checks expiry only at the
    /// handshake.
    pub not_after: Timestamp,
    /// SHA-256 of the certificate, lower-case hex.
    pub fingerprint: String,
    /// The public key pin of the root that issued the certificate. It is `None` until the caller has looked the root
    /// up.
    pub authority: Option<SpkiPin>,
}

impl Verified {
    /// The time from which the certificate's lifetime counts: its time of issue, but at most 61 seconds after
    /// `not_before`.
    ///
    /// The cap matters when the time of issue lies in the future. A certificate is dated like that to escape a
    /// revocation by a hub whose clock was ahead.
    pub fn lifetime_start(&self) -> Timestamp {
        // `not_before` is the real time of issue, backdated by a minute and truncated to whole seconds. The real time
        // of issue is therefore at most 61 seconds later.
        let latest = self.not_before.checked_add(jiff::SignedDuration::from_secs(61));
        latest.map_or(self.issued_at, |latest| latest.min(self.issued_at))
    }

    /// Whether `now` is within the certificate's validity.
    pub fn is_valid_at(&self, now: Timestamp) -> bool {
        (self.not_before..=self.not_after).contains(&now)
    }
}

/// The serial number for a certificate issued at `now`. Returns `None` before 1972 and after 2262: the first byte would
/// then be zero or negative, and DER would store a different number of bytes.
pub(crate) fn serial_for(now: Timestamp, random: [u8; 8]) -> Option<[u8; SERIAL_BYTES]> {
    let nanos = u64::try_from(now.as_nanosecond()).ok()?.to_be_bytes();
    if !(0x01..0x80).contains(&nanos[0]) {
        return None;
    }
    let mut serial = [0; SERIAL_BYTES];
    serial[..8].copy_from_slice(&nanos);
    serial[8..].copy_from_slice(&random);
    Some(serial)
}

/// Reads the time of issue from the first 8 bytes of a serial number. Returns `None` unless [`serial_for`] could have
/// made the serial number.
fn issued_at(serial: &[u8]) -> Option<Timestamp> {
    let serial: [u8; SERIAL_BYTES] = serial.try_into().ok()?;
    let (nanos, _) = serial.split_first_chunk::<8>()?;
    if !(0x01..0x80).contains(&nanos[0]) {
        return None;
    }
    Timestamp::from_nanosecond(i128::from(u64::from_be_bytes(*nanos))).ok()
}

/// The single URI among the subject alternative names.
fn only_uri<'a>(leaf: &'a X509Certificate<'_>) -> Result<&'a str, Error> {
    let names = leaf.subject_alternative_name().map_err(|_| Error::Malformed)?;
    let mut uris = Vec::new();
    for name in names.iter().flat_map(|extension| &extension.value.general_names) {
        match name {
            GeneralName::URI(uri) => uris.push(*uri),
            GeneralName::Invalid(..) => return Err(Error::Malformed),
            _ => {}
        }
    }
    match uris[..] {
        [uri] => Ok(uri),
        _ => Err(Error::UriCount { found: uris.len() }),
    }
}

/// Returns a subject's common name and its organizations.
///
/// Returns `None` if the subject lacks a common name or has several, if it has any other attribute, or if a value is
/// not text.
fn subject_parts(subject: &X509Name<'_>) -> Option<(String, Vec<String>)> {
    let texts = |attributes: Vec<&x509_parser::x509::AttributeTypeAndValue<'_>>| {
        attributes.into_iter().map(|a| a.as_str().ok().map(str::to_owned)).collect::<Option<Vec<_>>>()
    };
    let names = texts(subject.iter_common_name().collect())?;
    let organizations = texts(subject.iter_organization().collect())?;
    let [name] = <[String; 1]>::try_from(names).ok()?;
    (subject.iter_attributes().count() == 1 + organizations.len()).then_some((name, organizations))
}

/// Parses a hub id in its canonical decimal form: without a sign or leading zeros.
fn parse_hub_id(text: &str) -> Result<u64, Error> {
    let id = text.parse::<u64>().ok().filter(|id| id.to_string() == text);
    id.ok_or_else(|| Error::HubId { value: shorten(text) })
}

/// Checks that `name` is a DNS label that starts with a letter.
pub(crate) fn check_cluster_name(name: &str) -> Result<(), Error> {
    let is_valid = (1..=NAME_MAX).contains(&name.len())
        && name.bytes().all(|b| matches!(b, b'a'..=b'z' | b'0'..=b'9' | b'-'))
        && name.starts_with(|c: char| c.is_ascii_lowercase())
        && !name.ends_with('-');
    if is_valid { Ok(()) } else { Err(Error::ClusterName { value: shorten(name) }) }
}

/// Checks that `name` has 1 to 63 lower-case letters, digits, dots and hyphens, and starts and ends with a letter or a
/// digit.
fn check_node_name(name: &str) -> Result<(), Error> {
    let is_letter_or_digit = |b: Option<&u8>| b.is_some_and(|b| b.is_ascii_lowercase() || b.is_ascii_digit());
    let is_valid = name.len() <= NAME_MAX
        && is_letter_or_digit(name.as_bytes().first())
        && is_letter_or_digit(name.as_bytes().last())
        && name.bytes().all(|b| matches!(b, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'-'));
    if is_valid { Ok(()) } else { Err(Error::NodeName { value: shorten(name) }) }
}

/// Whether `name` consists of 1 to 63 lower-case letters, digits and hyphens.
fn is_plain_name(name: &str) -> bool {
    (1..=NAME_MAX).contains(&name.len()) && name.bytes().all(|b| matches!(b, b'a'..=b'z' | b'0'..=b'9' | b'-'))
}

fn check_dataset_uid(uid: &str) -> Result<(), Error> {
    if is_plain_name(uid) { Ok(()) } else { Err(Error::DatasetUid { value: shorten(uid) }) }
}

fn check_namespace(name: &str) -> Result<(), Error> {
    if is_plain_name(name) { Ok(()) } else { Err(Error::Namespace { value: shorten(name) }) }
}

/// Checks that `name` has 1 to 63 lower-case letters, digits, dots, hyphens and underscores, and starts and ends with a
/// letter or a digit.
fn check_user_name(name: &str) -> Result<(), Error> {
    let is_letter_or_digit = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_valid = (1..=NAME_MAX).contains(&name.len())
        && name.bytes().all(|b| matches!(b, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'-' | b'_'))
        && name.starts_with(is_letter_or_digit)
        && name.ends_with(is_letter_or_digit);
    if is_valid { Ok(()) } else { Err(Error::UserName { value: shorten(name) }) }
}

fn check_group(group: &str) -> Result<(), Error> {
    let is_valid = (1..=GROUP_MAX).contains(&group.len()) && group.bytes().all(|b| b.is_ascii_graphic());
    if is_valid { Ok(()) } else { Err(Error::Group { value: shorten(group) }) }
}

/// Truncates untrusted input so that it cannot flood a log.
fn shorten(text: &str) -> String {
    const KEPT: usize = 120;
    text.chars().take(KEPT).collect()
}

#[cfg(test)]
#[path = "identity_tests.rs"]
mod tests;
