//! The TLS credentials of one side of a connection: certificate chain, key and trusted roots.
//!
//! Invariant: the chain is the leaf followed by its CAs. It includes the root, which TLS does not need, because a
//! joining peer has only the root's pin. During a rotation there are two roots and a cross-signed certificate, and the
//! chain verifies against either root.

use std::fmt;

use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::prelude::{FromDer, X509Certificate};
use zeroize::Zeroize;

use crate::identity::{self, Identity, TrustDomain, Verified};
use crate::keys::KeyPair;
use crate::pin::SpkiPin;

/// Why credentials do not fit together.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum Error {
    #[error("read roots: expected one or more certificate authority certificates in PEM and nothing else")]
    Roots,
    #[error("read leaf: expected one certificate in PEM")]
    Leaf,
    #[error("combine credentials: the key does not belong to the leaf")]
    KeyMismatch,
    #[error("combine credentials: none of the roots issued the leaf")]
    Issuer,
}

/// Certificates and key of one process.
pub struct Bundle {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    roots: Vec<CertificateDer<'static>>,
}

impl Bundle {
    /// Combines a leaf, its key and the CA certificates in PEM: one root or, during a rotation, several roots and their
    /// cross-signed certificates.
    ///
    /// # Errors
    /// If a part cannot be parsed, or the parts do not match.
    pub fn new(leaf_pem: &str, key: &KeyPair, roots_pem: &str) -> Result<Self, Error> {
        let authorities = parse_roots(roots_pem)?;
        let leaf = CertificateDer::from_pem_slice(leaf_pem.as_bytes()).map_err(|_| Error::Leaf)?;
        let (_, parsed) = X509Certificate::from_der(&leaf).map_err(|_| Error::Leaf)?;
        if parsed.public_key().raw != key.spki() {
            return Err(Error::KeyMismatch);
        }
        let mut chain = vec![leaf.clone()];
        // Append the signers of each certificate in the chain, breadth first, until no new ones are found.
        let mut visited = 0;
        while let Some(certificate) = chain.get(visited).cloned() {
            let signers = authorities.iter().filter(|authority| is_signer_of(authority, &certificate));
            let new_signers: Vec<_> = signers.filter(|authority| !chain.contains(authority)).cloned().collect();
            chain.extend(new_signers);
            visited += 1;
        }
        if chain.len() == 1 {
            return Err(Error::Issuer);
        }
        let roots = authorities.into_iter().filter(|der| is_self_signed(der)).collect();
        Ok(Self { chain, key: key.to_der(), roots })
    }

    /// The certificate chain: the leaf, followed by its CAs.
    pub fn chain(&self) -> &[CertificateDer<'static>] {
        &self.chain
    }

    /// The roots that this side trusts.
    pub fn roots(&self) -> &[CertificateDer<'static>] {
        &self.roots
    }

    /// The leaf's private key.
    pub fn key(&self) -> PrivateKeyDer<'static> {
        self.key.clone_key()
    }

    /// The public key pin of the trusted root that issued `leaf`, or `None` if there is no such root.
    ///
    /// Only names are compared, so the TLS handshake must already have verified the leaf.
    pub fn root_of(&self, leaf: &[u8]) -> Option<SpkiPin> {
        let (_, leaf) = X509Certificate::from_der(leaf).ok()?;
        let is_issuer = |root: &&CertificateDer<'_>| {
            X509Certificate::from_der(root).is_ok_and(|(_, c)| c.subject() == leaf.issuer())
        };
        self.roots.iter().find(is_issuer).and_then(|root| SpkiPin::of_certificate(root))
    }

    /// The public key pin of the root that issued this bundle's leaf.
    pub fn issuer(&self) -> Option<SpkiPin> {
        self.root_of(&self.chain[0])
    }

    /// Reads the identity, serial number and validity from this bundle's own leaf certificate.
    pub fn verified(&self, trust_domain: &TrustDomain) -> Result<Verified, identity::Error> {
        Identity::from_leaf(&self.chain[0], trust_domain)
    }
}

impl fmt::Debug for Bundle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bundle").field("roots", &self.roots.len()).finish_non_exhaustive()
    }
}

impl Drop for Bundle {
    fn drop(&mut self) {
        self.key.zeroize();
    }
}

/// Reads one or more certificate authorities from PEM.
///
/// # Errors
/// [`Error::Roots`] unless there is at least one and each is an authority.
pub fn parse_roots(pem: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    let roots: Vec<_> =
        CertificateDer::pem_slice_iter(pem.as_bytes()).collect::<Result<_, _>>().map_err(|_| Error::Roots)?;
    let is_authority = |der: &CertificateDer<'_>| X509Certificate::from_der(der).is_ok_and(|(_, c)| c.is_ca());
    if roots.is_empty() || !roots.iter().all(is_authority) { Err(Error::Roots) } else { Ok(roots) }
}

/// Checks that CA certificates in PEM are undamaged.
///
/// # Errors
/// [`Error::Roots`] unless each is signed by itself or by one of the others.
pub fn verify_roots(pem: &str) -> Result<(), Error> {
    let all = parse_roots(pem)?;
    let is_intact = all.iter().all(|certificate| all.iter().any(|authority| is_signer_of(authority, certificate)));
    if is_intact { Ok(()) } else { Err(Error::Roots) }
}

/// Whether `certificate` was signed with the key of `authority`.
fn is_signer_of(authority: &[u8], certificate: &[u8]) -> bool {
    let (Ok((_, authority)), Ok((_, certificate))) =
        (X509Certificate::from_der(authority), X509Certificate::from_der(certificate))
    else {
        return false;
    };
    certificate.issuer() == authority.subject() && certificate.verify_signature(Some(authority.public_key())).is_ok()
}

/// Whether a certificate is a self-signed root, as opposed to a cross-signed one.
pub(crate) fn is_self_signed(der: &[u8]) -> bool {
    is_signer_of(der, der)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{self, Site};

    #[test]
    fn the_chain_is_the_leaf_and_the_root_that_issued_it() {
        let old = Site::new();
        let new = Site::new();
        let key = KeyPair::generate().unwrap();
        let leaf = new.leaf(&key, &testing::hub(1));
        let roots = format!("{}{}", old.authority.cert_pem(), new.authority.cert_pem());
        let bundle = Bundle::new(&leaf.cert_pem, &key, &roots).unwrap();
        assert_eq!(bundle.chain()[1..], [new.authority.certificate().clone()]);
        assert_eq!(bundle.roots(), [old.authority.certificate().clone(), new.authority.certificate().clone()]);
        assert_eq!(bundle.verified(new.authority.trust_domain()).unwrap().identity, testing::hub(1));
    }

    #[test]
    fn chain_verifies_against_either_root_during_rotation() {
        let old = Site::new();
        let new = Site::new();
        let key = KeyPair::generate().unwrap();
        let vouched = old.authority.cross_sign(&new.authority, old.now).unwrap();
        let all = format!("{}{vouched}{}", new.authority.cert_pem(), old.authority.cert_pem());
        let parsed = parse_roots(&all).unwrap();
        let of_new = Bundle::new(&new.leaf(&key, &testing::hub(1)).cert_pem, &key, &all).unwrap();
        assert_eq!(of_new.chain()[1..], parsed[..]);
        assert_eq!(of_new.roots(), [parsed[0].clone(), parsed[2].clone()]);
        assert_eq!(of_new.issuer(), Some(new.authority.spki_pin()));
        let of_old = Bundle::new(&old.leaf(&key, &testing::hub(1)).cert_pem, &key, &all).unwrap();
        assert_eq!(of_old.chain()[1..], parsed[2..]);
        assert_eq!(of_old.issuer(), Some(old.authority.spki_pin()));
        // Once the old root is removed, a leaf from an earlier handshake has no trusted root.
        let after = new.bundle(&testing::hub(1));
        assert_eq!(after.root_of(&of_new.chain()[0]), Some(new.authority.spki_pin()));
        assert_eq!(after.root_of(&of_old.chain()[0]), None);
    }

    #[test]
    fn parts_that_do_not_belong_together_are_refused() {
        let site = Site::new();
        let other = Site::new();
        let key = KeyPair::generate().unwrap();
        let leaf = site.leaf(&key, &testing::hub(1)).cert_pem;
        let root = site.authority.cert_pem();
        let refuse = |leaf: &str, key: &KeyPair, roots: &str| Bundle::new(leaf, key, roots).unwrap_err();
        assert_eq!(refuse(&leaf, &KeyPair::generate().unwrap(), &root), Error::KeyMismatch);
        assert_eq!(refuse(&leaf, &key, &other.authority.cert_pem()), Error::Issuer);
        assert_eq!(refuse(&leaf, &key, &leaf), Error::Roots);
        assert_eq!(refuse(&leaf, &key, ""), Error::Roots);
        assert_eq!(refuse("", &key, &root), Error::Leaf);
    }
}
