//! The certificate authority (CA) of one trust domain.
//!
//! The CA sets every field of a leaf: identity, names, key usages, validity, serial. It takes only the public key from
//! a CSR. Invariants: a leaf never outlives its CA; a leaf has exactly one SPIFFE URI; only hubs get DNS names or IP
//! addresses, so a member's certificate cannot impersonate a server. During a rotation, [`Authority::cross_sign`]
//! cross-signs the new CA, so that peers that trust only the old one accept its leaves.
//!
//! Deliberately absent: authorization of requests (tokens, renewal with an existing certificate) and key storage.

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyUsagePurpose, PublicKeyData, SanType, SerialNumber,
};
use rustls_pki_types::CertificateDer;
use secrecy::SecretString;
use time::OffsetDateTime;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use crate::bundle::{is_self_signed, parse_roots};
use crate::csr::Csr;
use crate::identity::{self, Identity, TrustDomain};
use crate::keys::{self, KeyPair};
use crate::pin::SpkiPin;
use crate::subject;

/// The lifetime of a CA: ten years of 365 days. CAs are replaced by rotation, not by expiry.
pub const AUTHORITY_LIFETIME: SignedDuration = SignedDuration::from_hours(10 * 365 * 24);
/// How far before the present a certificate starts to be valid, for peers whose clock is behind.
pub const BACKDATE: SignedDuration = SignedDuration::from_secs(60);
/// Default lifetime of hub and cluster leaves.
pub const LEAF_LIFETIME: Duration = Duration::from_secs(24 * 3600);
/// Maximum extra SANs in a hub's certificate: listen addresses, host names and a few aliases.
pub const EXTRA_NAMES_MAX: usize = 64;

/// Why generating or loading a CA, or issuing a certificate, failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    #[error("prepare authority key")]
    Key(#[source] keys::Error),
    #[error("check certificate identity")]
    Identity(#[source] identity::Error),
    #[error("sign certificate")]
    Sign(#[source] rcgen::Error),
    #[error("sign certificate: subject could not be written")]
    Subject,
    #[error("read authority certificate: expected one X.509 certificate authority in PEM")]
    Malformed,
    #[error("read authority certificate: expected exactly one URI spiffe://TRUST among its alternative names")]
    TrustDomain,
    #[error("load authority: the key does not belong to the certificate")]
    KeyMismatch,
    #[error("issue for {identity}: only a hub may have extra names")]
    ExtraNames { identity: String },
    #[error("issue: {count} extra names, expected at most {EXTRA_NAMES_MAX}")]
    TooManyNames { count: usize },
    #[error("issue: extra name {name:?}, expected a lower-case DNS name or an IP address")]
    ExtraName { name: String },
    #[error("issue: lifetime of {lifetime:?}, expected at least one second")]
    Lifetime { lifetime: Duration },
    #[error("issue at {now}: the authority is valid from {not_before} to {not_after}")]
    OutsideValidity { now: Timestamp, not_before: Timestamp, not_after: Timestamp },
    #[error("cross-sign another authority: it is part of a different trust domain")]
    OtherTrustDomain,
    #[error("issue at {now}: time out of range")]
    Time { now: Timestamp },
}

/// A DNS name or IP address of a hub, in addition to its identity.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum SubjectAltName {
    /// A host name, lower case.
    Dns(String),
    /// An IPv4 or IPv6 address.
    Ip(IpAddr),
}

impl SubjectAltName {
    /// Parses the host part of an address: an IP address if it is one (with or without brackets), else a DNS name.
    pub fn from_host(host: &str) -> Self {
        let bare = host.strip_prefix('[').and_then(|h| h.strip_suffix(']')).unwrap_or(host);
        bare.parse().map_or_else(|_| Self::Dns(host.to_ascii_lowercase()), Self::Ip)
    }

    /// Converts the name to the type that `rcgen` writes into a certificate. Fails for an invalid DNS name.
    fn to_san(&self) -> Result<SanType, Error> {
        match self {
            Self::Ip(address) => Ok(SanType::IpAddress(*address)),
            Self::Dns(name) => {
                let invalid_name = || Error::ExtraName { name: name.chars().take(120).collect() };
                // Accept only lower-case DNS names that are valid by the rules that TLS will apply.
                rustls_pki_types::DnsName::try_from(name.as_str()).map_err(|_| invalid_name())?;
                if name.bytes().any(|b| b.is_ascii_uppercase()) {
                    return Err(invalid_name());
                }
                Ok(SanType::DnsName(Ia5String::try_from(name.as_str()).map_err(|_| invalid_name())?))
            }
        }
    }
}

/// An issued certificate and what the hub records about it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leaf {
    /// The leaf certificate without its chain. A server presents the CA's certificate after it (see [`crate::bundle`]).
    pub cert_pem: String,
    /// Serial number, lower-case hex.
    pub serial: String,
    /// Start of validity: [`BACKDATE`] before issue.
    pub not_before: Timestamp,
    /// End of validity.
    pub not_after: Timestamp,
}

/// A certificate authority with its key.
pub struct Authority {
    trust_domain: TrustDomain,
    der: CertificateDer<'static>,
    not_before: Timestamp,
    not_after: Timestamp,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Makes a new authority, valid for ten years from `now`.
    ///
    /// # Errors
    /// [`Error::Key`], [`Error::Sign`] or [`Error::Time`].
    pub fn generate(trust_domain: TrustDomain, now: Timestamp) -> Result<Self, Error> {
        let key = KeyPair::generate().map_err(Error::Key)?;
        let end = now.checked_add(AUTHORITY_LIFETIME).map_err(|_| Error::Time { now })?;

        let mut params = CertificateParams::default();
        params.serial_number = Some(new_serial(now)?);
        params.not_before = to_offset_date_time(backdated(now)?)?;
        params.not_after = to_offset_date_time(end)?;
        // Path length 1 allows cross-signing the successor CA.
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
        set_ca_fields(&mut params, &key, &trust_domain)?;

        let certificate = params.self_signed(&key).map_err(Error::Sign)?;
        Self::assemble(certificate.der().clone(), key)
    }

    /// Cross-signs `other` and returns the certificate in PEM. With it in the chain, peers that trust only this CA
    /// accept leaves of `other`. It expires with the earlier of the two CAs.
    ///
    /// # Errors
    /// [`Error::OtherTrustDomain`], [`Error::OutsideValidity`], [`Error::Sign`] or [`Error::Time`].
    pub fn cross_sign(&self, other: &Self, now: Timestamp) -> Result<String, Error> {
        if other.trust_domain != self.trust_domain {
            return Err(Error::OtherTrustDomain);
        }
        self.check_valid(now)?;
        let mut params = CertificateParams::default();
        params.serial_number = Some(new_serial(now)?);
        params.not_before = to_offset_date_time(backdated(now)?)?;
        params.not_after = to_offset_date_time(self.not_after.min(other.not_after))?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.use_authority_key_identifier_extension = true;
        set_ca_fields(&mut params, other.issuer.key(), &other.trust_domain)?;
        let certificate = params.signed_by(other.issuer.key(), &self.issuer).map_err(Error::Sign)?;
        Ok(certificate_pem(certificate.der()))
    }

    /// Loads a CA written with [`Authority::cert_pem`] and [`Authority::key_pem`]. Of several certificates, it uses the
    /// self-signed one that matches the key.
    ///
    /// # Errors
    /// If any certificate is not a CA, none matches the key, or the matching one does not name exactly one trust
    /// domain.
    pub fn from_pem(certs_pem: &str, key_pem: &SecretString) -> Result<Self, Error> {
        let key = KeyPair::from_pem(key_pem).map_err(Error::Key)?;
        let mut roots = parse_roots(certs_pem).map_err(|_| Error::Malformed)?;
        roots.retain(|der| is_self_signed(der));
        let own_certificate = key.pin().find_in(&roots).ok_or(Error::KeyMismatch)?;
        Self::assemble(own_certificate, key)
    }

    /// Builds the authority from its certificate and key, after checking that the certificate is a CA for that key.
    fn assemble(der: CertificateDer<'static>, key: KeyPair) -> Result<Self, Error> {
        let (_, certificate) = X509Certificate::from_der(&der).map_err(|_| Error::Malformed)?;
        if !certificate.is_ca() {
            return Err(Error::Malformed);
        }
        if certificate.public_key().raw != key.spki() {
            return Err(Error::KeyMismatch);
        }
        let trust_domain = trust_domain_of(&certificate)?;
        let to_timestamp = |seconds| Timestamp::from_second(seconds).map_err(|_| Error::Malformed);
        let not_before = to_timestamp(certificate.validity().not_before.timestamp())?;
        let not_after = to_timestamp(certificate.validity().not_after.timestamp())?;
        let issuer = Issuer::from_ca_cert_der(&der, key).map_err(Error::Sign)?;
        Ok(Self { trust_domain, not_before, not_after, issuer, der })
    }

    /// The CA's trust domain.
    pub fn trust_domain(&self) -> &TrustDomain {
        &self.trust_domain
    }

    /// The certificate in DER.
    pub fn certificate(&self) -> &CertificateDer<'static> {
        &self.der
    }

    /// The CA's certificate in PEM. It is not secret.
    pub fn cert_pem(&self) -> String {
        certificate_pem(&self.der)
    }

    /// The key in PEM.
    pub fn key_pem(&self) -> SecretString {
        self.issuer.key().to_pem()
    }

    /// The hash of the CA's public key. Join tokens carry it, so that a joining peer can recognize the CA.
    pub fn spki_pin(&self) -> SpkiPin {
        self.issuer.key().pin()
    }

    /// Issues a leaf for the key of a verified CSR. All other fields are set here.
    ///
    /// `lifetime` counts from `now` and is capped at the CA's expiry.
    ///
    /// # Errors
    /// If the identity is invalid, extra names are invalid or not allowed, the lifetime is under one second, or `now`
    /// is outside the CA's validity.
    pub fn issue(
        &self,
        csr: &Csr,
        identity: &Identity,
        extra: &[SubjectAltName],
        now: Timestamp,
        lifetime: Duration,
    ) -> Result<Leaf, Error> {
        self.issue_dated(csr, identity, extra, now, now, lifetime)
    }

    /// As [`Authority::issue`], but records `issued_at` as the leaf's time of issue, which revocations are compared
    /// with.
    ///
    /// A hub with a wrong clock may have dated a revocation in the future. The caller can then pass a later
    /// `issued_at`, so that the revocation does not cover the new leaf. The leaf's validity still begins `now`.
    pub fn issue_dated(
        &self,
        csr: &Csr,
        identity: &Identity,
        extra: &[SubjectAltName],
        now: Timestamp,
        issued_at: Timestamp,
        lifetime: Duration,
    ) -> Result<Leaf, Error> {
        self.issue_for(csr.public_key(), identity, extra, now, issued_at, lifetime)
    }

    /// As [`Authority::issue`], for a key that this process made itself.
    pub fn issue_for_key(
        &self,
        key: &KeyPair,
        identity: &Identity,
        extra: &[SubjectAltName],
        now: Timestamp,
        lifetime: Duration,
    ) -> Result<Leaf, Error> {
        self.issue_for(key, identity, extra, now, now, lifetime)
    }

    /// Fails unless the CA's own certificate is valid at `now`.
    fn check_valid(&self, now: Timestamp) -> Result<(), Error> {
        let Self { not_before, not_after, .. } = *self;
        if now < not_before || now >= not_after {
            return Err(Error::OutsideValidity { now, not_before, not_after });
        }
        Ok(())
    }

    /// Checks the request and signs a leaf for `public_key`. Its validity counts from `now`; `issued_at` goes into its
    /// serial number, where the deny list reads it.
    fn issue_for(
        &self,
        public_key: &impl PublicKeyData,
        identity: &Identity,
        extra_names: &[SubjectAltName],
        now: Timestamp,
        issued_at: Timestamp,
        lifetime: Duration,
    ) -> Result<Leaf, Error> {
        identity.check().map_err(Error::Identity)?;
        if !extra_names.is_empty() && !matches!(identity, Identity::Hub { .. }) {
            return Err(Error::ExtraNames { identity: identity.path() });
        }
        if extra_names.len() > EXTRA_NAMES_MAX {
            return Err(Error::TooManyNames { count: extra_names.len() });
        }
        if lifetime < Duration::from_secs(1) {
            return Err(Error::Lifetime { lifetime });
        }
        self.check_valid(now)?;

        let not_before = backdated(now)?;
        // The leaf is valid for the requested lifetime, but never beyond the CA's expiry. If the addition overflows,
        // the CA's expiry applies.
        let requested_end = SignedDuration::try_from(lifetime).ok().and_then(|life| now.checked_add(life).ok());
        let not_after = whole_second(requested_end.map_or(self.not_after, |end| end.min(self.not_after)))
            .ok_or(Error::Time { now })?;

        let serial = new_serial(issued_at)?;
        let mut params = CertificateParams::default();
        params.not_before = to_offset_date_time(not_before)?;
        params.not_after = to_offset_date_time(not_after)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = extended_key_usages(identity);
        params.subject_alt_names = vec![uri_san(&identity.uri(&self.trust_domain))?];
        for name in extra_names {
            params.subject_alt_names.push(name.to_san()?);
        }
        let serial_hex = hex::encode(serial.to_bytes());
        params.serial_number = Some(serial);
        // The library can write only one organization into a subject, so the `subject` module replaces this draft's
        // subject.
        let draft = params.signed_by(public_key, &self.issuer).map_err(Error::Sign)?;
        let der = subject::with_subject(draft.der(), identity, self.issuer.key()).ok_or(Error::Subject)?;
        Ok(Leaf { cert_pem: certificate_pem(&der), serial: serial_hex, not_before, not_after })
    }
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority")
            .field("trust_domain", &self.trust_domain)
            .field("pin", &self.spki_pin().to_string())
            .field("not_after", &self.not_after)
            .finish_non_exhaustive()
    }
}

/// Sets the fields common to self-signed and cross-signed CA certificates.
fn set_ca_fields(params: &mut CertificateParams, key: &KeyPair, trust_domain: &TrustDomain) -> Result<(), Error> {
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.distinguished_name = DistinguishedName::new();
    // The name includes the key's pin, so that the old and the new CA have different names during a rotation.
    let name = format!("Fluvial authority {}", &key.pin().to_hex()[..16]);
    params.distinguished_name.push(DnType::CommonName, name);
    params.subject_alt_names = vec![uri_san(&trust_domain.uri())?];
    Ok(())
}

/// The extended key usages of a leaf. Hubs, clusters, nodes and PVC exporters are clients and servers; the others are
/// only clients.
fn extended_key_usages(identity: &Identity) -> Vec<ExtendedKeyUsagePurpose> {
    match identity {
        Identity::Hub { .. } | Identity::Cluster { .. } | Identity::Node { .. } | Identity::Claims { .. } => {
            vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth]
        }
        Identity::Reader { .. } | Identity::User { .. } => vec![ExtendedKeyUsagePurpose::ClientAuth],
    }
}

/// Reads the trust domain from a CA certificate, whose only URI must be `spiffe://TRUST`.
fn trust_domain_of(certificate: &X509Certificate<'_>) -> Result<TrustDomain, Error> {
    let names = certificate.subject_alternative_name().map_err(|_| Error::TrustDomain)?;
    let uris: Vec<&str> = names
        .iter()
        .flat_map(|extension| &extension.value.general_names)
        .filter_map(|name| if let GeneralName::URI(uri) = name { Some(*uri) } else { None })
        .collect();
    let [uri] = uris[..] else { return Err(Error::TrustDomain) };
    let name = uri.strip_prefix("spiffe://").ok_or(Error::TrustDomain)?;
    TrustDomain::new(name).map_err(|_| Error::TrustDomain)
}

/// Wraps `uri` as a subject alternative name (SAN). Fails unless it is ASCII.
fn uri_san(uri: &str) -> Result<SanType, Error> {
    Ia5String::try_from(uri).map(SanType::URI).map_err(Error::Sign)
}

/// A new serial number: the time of issue, followed by random bytes.
fn new_serial(now: Timestamp) -> Result<SerialNumber, Error> {
    let mut random = [0u8; 8];
    rand::fill(&mut random);
    let serial = identity::serial_for(now, random).ok_or(Error::Time { now })?;
    Ok(SerialNumber::from_slice(&serial))
}

/// The start of validity of a certificate that is issued at `now`.
fn backdated(now: Timestamp) -> Result<Timestamp, Error> {
    now.checked_sub(BACKDATE).ok().and_then(whole_second).ok_or(Error::Time { now })
}

/// Truncates `time` to whole seconds, which is the precision of the times in a certificate.
fn whole_second(time: Timestamp) -> Option<Timestamp> {
    Timestamp::from_second(time.as_second()).ok()
}

fn to_offset_date_time(at: Timestamp) -> Result<OffsetDateTime, Error> {
    OffsetDateTime::from_unix_timestamp(at.as_second()).map_err(|_| Error::Time { now: at })
}

/// Encodes a DER certificate as PEM, in lines of 64 characters.
pub(crate) fn certificate_pem(der: &[u8]) -> String {
    use base64::Engine as _;
    let body = base64::engine::general_purpose::STANDARD.encode(der);
    let mut pem = String::from("-----BEGIN CERTIFICATE-----\n");
    for line in body.as_bytes().chunks(64) {
        pem.extend(line.iter().map(|&b| char::from(b)));
        pem.push('\n');
    }
    pem.push_str("-----END CERTIFICATE-----\n");
    pem
}

#[cfg(test)]
#[path = "authority_tests.rs"]
mod tests;
