//! Join tokens: pinned to the CA and, unless they are reusable, single-use, short-lived and for one purpose.
//!
//! The format is `fluvial.<id>.<secret>.<pin>`: a public id by which the hub finds its record, 32 secret bytes in
//! base64url, and the hex pin with which the joining peer verifies the hub *before* sending the secret. The hub stores
//! only [`JoinToken::secret_hash`]; 256 random bits need no slow hash.
//!
//! [`verdict`] is the complete, pure validation. The hub runs it when changes are applied, with the leader's timestamp
//! from the change, so that all replicas agree. Deliberately absent: rate limits and storage.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jiff::{SignedDuration, Timestamp};
use secrecy::{ExposeSecret, SecretBox, SecretString};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use crate::pin::SpkiPin;

/// How long after a join token's first use the same key may use it again, in case the reply was lost.
pub const REISSUE_WINDOW: SignedDuration = SignedDuration::from_mins(10);
/// Default lifetime of a token.
pub const TOKEN_LIFETIME: SignedDuration = SignedDuration::from_mins(15);
/// Maximum lifetime of a token.
pub const TOKEN_LIFETIME_MAX: SignedDuration = SignedDuration::from_hours(24);
/// The default lifetime of a reusable token, with which many clusters register.
pub const REUSABLE_LIFETIME: SignedDuration = SignedDuration::from_hours(24);
/// The maximum lifetime of a reusable token.
pub const REUSABLE_LIFETIME_MAX: SignedDuration = SignedDuration::from_hours(365 * 24);
/// Random bytes that [`JoinToken::mint`] takes: 8 for the id, 32 for the secret.
pub const MINT_BYTES: usize = ID_BYTES + SECRET_BYTES;

const PREFIX: &str = "fluvial";
const ID_BYTES: usize = 8;
const SECRET_BYTES: usize = 32;
/// The length of a token's text: the prefix `fluvial`, the id, the secret and the pin, with dots between them.
const TEXT_BYTES: usize = 7 + 1 + 17 + 1 + 43 + 1 + 64;

/// Why a join token could not be parsed. No variant quotes the input, which may be a real token with a typo.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum Error {
    #[error("parse join token: expected it to start with \"fluvial.\"")]
    Prefix,
    #[error(
        "parse join token: {found} parts separated by dots, expected 4: fluvial.ID.SECRET.PIN; was it copied whole?"
    )]
    Parts { found: usize },
    #[error("parse join token: {found} bytes, expected {TEXT_BYTES}; was it copied whole?")]
    Length { found: usize },
    #[error("parse join token: invalid id, expected 't' and 16 lower-case hexadecimal digits")]
    Id,
    #[error("parse join token: invalid secret, expected 43 base64url characters")]
    Secret,
    #[error("parse join token: invalid pin, expected 64 lower-case hexadecimal digits")]
    Pin,
}

/// A join token, including its secret.
pub struct JoinToken {
    id: String,
    secret: SecretBox<[u8; SECRET_BYTES]>,
    pin: SpkiPin,
}

impl JoinToken {
    /// Makes a token from random bytes, which must come from a cryptographic source and be used once.
    pub fn mint(random: &[u8; MINT_BYTES], pin: SpkiPin) -> Self {
        let (id, secret) = random.split_at(ID_BYTES);
        Self {
            // The leading letter makes the id a valid object name (DNS-1035).
            id: format!("t{}", hex::encode(id)),
            secret: SecretBox::init_with_mut(|kept: &mut [u8; SECRET_BYTES]| kept.copy_from_slice(secret)),
            pin,
        }
    }

    /// The public id: a valid object name.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The pin of the CA that the hub must present.
    pub fn pin(&self) -> SpkiPin {
        self.pin
    }

    /// The token string for the joining peer.
    pub fn text(&self) -> SecretString {
        let secret = Zeroizing::new(URL_SAFE_NO_PAD.encode(self.secret.expose_secret()));
        format!("{PREFIX}.{}.{}.{}", self.id, *secret, self.pin.to_hex()).into()
    }

    /// SHA-256 of the secret, lower-case hex: what the hub stores.
    pub fn secret_hash(&self) -> String {
        hex::encode(Sha256::digest(self.secret.expose_secret()))
    }

    /// Whether `hash` is this token's [`Self::secret_hash`], compared in constant time.
    pub fn has_secret(&self, hash: &str) -> bool {
        self.secret_hash().as_bytes().ct_eq(hash.as_bytes()).into()
    }
}

impl FromStr for JoinToken {
    type Err = Error;

    /// Parses `fluvial.<id>.<secret>.<pin>`, ignoring white space around it.
    fn from_str(text: &str) -> Result<Self, Error> {
        let text = text.trim();
        let parts: Vec<&str> = text.split('.').collect();
        if parts[0] != PREFIX {
            return Err(Error::Prefix);
        }
        let &[_, id, secret, pin] = &parts[..] else { return Err(Error::Parts { found: parts.len() }) };
        if text.len() != TEXT_BYTES {
            return Err(Error::Length { found: text.len() });
        }
        let digits = id.strip_prefix('t').ok_or(Error::Id)?;
        if digits.len() != 2 * ID_BYTES || !digits.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f')) {
            return Err(Error::Id);
        }
        let bytes = Zeroizing::new(URL_SAFE_NO_PAD.decode(secret).map_err(|_| Error::Secret)?);
        let bytes: &[u8; SECRET_BYTES] = bytes.as_slice().try_into().map_err(|_| Error::Secret)?;
        Ok(Self {
            id: id.to_owned(),
            secret: SecretBox::init_with_mut(|kept: &mut [u8; SECRET_BYTES]| kept.copy_from_slice(bytes)),
            pin: SpkiPin::from_hex(pin).map_err(|_| Error::Pin)?,
        })
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken").field("id", &self.id).field("pin", &self.pin.to_string()).finish_non_exhaustive()
    }
}

/// The identity that a token grants.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Purpose {
    /// The identity of the member cluster with this name.
    Cluster(String),
    /// A hub replica.
    Hub,
}

impl fmt::Display for Purpose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster(name) => write!(f, "cluster {name:?}"),
            Self::Hub => f.write_str("a hub"),
        }
    }
}

/// The first use of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Use {
    /// The [`crate::csr::Csr::key_hash`] of the key that used the token.
    pub key_hash: String,
    /// When the token was first used.
    pub at: Timestamp,
}

/// The hub's record of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenRecord {
    /// The hash of the token's secret ([`JoinToken::secret_hash`]), recorded when the token was created.
    pub secret_hash: String,
    /// What the token may be used for.
    pub purpose: Purpose,
    /// The first instant at which the token is expired.
    pub expires_at: Timestamp,
    /// Its first use, if any.
    pub used: Option<Use>,
}

/// The action to take for a valid token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// This is the token's first use: record the use, then issue a certificate.
    Consume,
    /// The same key has used the token again within [`REISSUE_WINDOW`], presumably because the reply was lost. Issue
    /// another certificate and record nothing.
    Reissue,
}

/// Why a token was rejected.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub enum Refusal {
    #[error("join token is not known to this hub; create a new one with `fluvial token create`")]
    WrongSecret,
    #[error("join token is for {allowed}, not for {requested}; create one with `fluvial token create` for it")]
    OtherPurpose { allowed: Purpose, requested: Purpose },
    #[error("join token was used at {at}; each works once, create a new one with `fluvial token create`")]
    Used { at: Timestamp },
    #[error("join token expired at {at}; create a new one with `fluvial token create`")]
    Expired { at: Timestamp },
}

/// Decides whether the key `csr_key_hash` may use `presented` to join as `requested`.
///
/// The secret is compared first and in constant time, so a caller without it learns nothing about the record.
///
/// # Errors
/// The rejection to return to the caller; it reveals nothing of the secret.
pub fn verdict(
    record: &TokenRecord,
    presented: &JoinToken,
    csr_key_hash: &str,
    requested: &Purpose,
    now: Timestamp,
) -> Result<Verdict, Refusal> {
    if !presented.has_secret(&record.secret_hash) {
        return Err(Refusal::WrongSecret);
    }
    if *requested != record.purpose {
        return Err(Refusal::OtherPurpose { allowed: record.purpose.clone(), requested: requested.clone() });
    }
    if let Some(first_use) = &record.used {
        // A retry after a lost reply is allowed even if the token has since expired.
        let is_retry = first_use.key_hash == csr_key_hash && now.duration_since(first_use.at) <= REISSUE_WINDOW;
        return if is_retry { Ok(Verdict::Reissue) } else { Err(Refusal::Used { at: first_use.at }) };
    }
    if now >= record.expires_at {
        return Err(Refusal::Expired { at: record.expires_at });
    }
    Ok(Verdict::Consume)
}

#[cfg(test)]
#[path = "token_tests.rs"]
mod tests;
