//! The option `host_key`: the keys by which a server is trusted. There is no trust on first use.

use russh::keys::ssh_key::Fingerprint;
use russh::keys::{Algorithm, HashAlg, PublicKey, parse_public_key_base64};

/// The longest key that an error quotes. For a longer key, the error gives only its type and fingerprint.
const MAX_QUOTED: usize = 200;

#[derive(Clone, Default)]
pub(super) struct HostKeys {
    keys: Vec<PublicKey>,
    fingerprints: Vec<Fingerprint>,
}

impl HostKeys {
    /// Reads fingerprints, public keys and lines of `ssh-keyscan`, separated by commas or line breaks.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let invalid = || {
            "option `host_key` must hold fingerprints (SHA256:…) or public keys (ssh-ed25519 AAAA…), without markers \
             such as @cert-authority"
                .to_owned()
        };
        let mut trusted_keys = Self::default();
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let count_before_line = trusted_keys.len();
            for word in line.split([' ', '\t', ',']) {
                if word.starts_with("SHA256:") {
                    trusted_keys.fingerprints.push(word.trim_end_matches('=').parse().map_err(|_| invalid())?);
                } else if word.starts_with("AAAA") {
                    trusted_keys.keys.push(parse_public_key_base64(word).map_err(|_| invalid())?);
                }
            }
            if trusted_keys.len() == count_before_line || line.starts_with('@') {
                return Err(invalid());
            }
        }
        Ok(trusted_keys)
    }

    fn len(&self) -> usize {
        self.keys.len() + self.fingerprints.len()
    }

    pub(super) fn trusts(&self, key: &PublicKey) -> bool {
        self.keys.iter().any(|known| known.key_data() == key.key_data())
            || self.fingerprints.contains(&key.fingerprint(HashAlg::Sha256))
    }

    /// Whether a trusted key may sign with this algorithm. A fingerprint does not reveal its key's type, so it allows
    /// any.
    pub(super) fn may_use(&self, algorithm: &Algorithm) -> bool {
        !self.fingerprints.is_empty() || self.keys.iter().any(|key| signs_with(key, algorithm))
    }

    /// Returns the error message for an untrusted host key. It shows the key, and the option that would trust it.
    pub(super) fn refusal(&self, key: &PublicKey) -> String {
        let full_key = key.to_openssh().ok().filter(|text| text.len() <= MAX_QUOTED);
        let key_text = full_key.unwrap_or_else(|| key.algorithm().to_string());
        let problem = match self.len() {
            0 => "is not known",
            _ => "differs from the option `host_key`: it was replaced, or somebody intercepts the connection",
        };
        format!(
            "the server's host key ({key_text}) {problem}; if its administrator confirms the key, trust it with the \
             option host_key={}",
            key.fingerprint(HashAlg::Sha256)
        )
    }
}

/// Whether `key` can sign with `algorithm`. An RSA key can do so with any of the RSA hashes.
pub(super) fn signs_with(key: &PublicKey, algorithm: &Algorithm) -> bool {
    key.algorithm() == *algorithm
        || matches!((key.algorithm(), algorithm), (Algorithm::Rsa { .. }, Algorithm::Rsa { .. }))
}
