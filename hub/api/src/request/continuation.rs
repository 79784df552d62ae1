//! ① Continue tokens: the position and revision of a list's next page.
//!
//! A token is encrypted with the hubs' data key and bound to its collection, so it is valid on every hub, tamper-proof,
//! and useless for other collections.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use fluvial_base::store::Revision;
use fluvial_hub_core::status::ApiError;
use fluvial_hub_core::vault::Vault;
use serde::{Deserialize, Serialize};

/// Maximum token length: a 1,024-byte key plus encryption overhead, base64-encoded twice, with headroom.
const MAX_TOKEN: usize = 8 * 1024;

/// Where the next page begins.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Continuation {
    /// The list's revision: every page shows the same state.
    pub revision: Revision,
    /// The last key scanned.
    pub after: String,
}

/// The context under which a token is encrypted. It binds the token to the collection under `prefix`.
fn context(prefix: &str) -> String {
    format!("continue {prefix}")
}

impl Continuation {
    /// Encrypts this position into a continue token that is valid only for the collection under `prefix`.
    pub fn seal(&self, vault: &Vault, prefix: &str) -> Result<String, ApiError> {
        let failed = |why: String| ApiError::Internal { message: format!("encrypting a continue token: {why}") };
        let plain = serde_json::to_vec(self).map_err(|error| failed(error.to_string()))?;
        let sealed = vault.seal(&context(prefix), &plain).map_err(|error| failed(error.to_string()))?;
        Ok(URL_SAFE_NO_PAD.encode(sealed))
    }

    /// Decrypts a continue token of the collection under `prefix`.
    ///
    /// # Errors
    /// 400 unless a hub of this fleet issued the token for this collection.
    pub fn open(text: &str, vault: &Vault, prefix: &str) -> Result<Self, ApiError> {
        let refused = || {
            ApiError::BadRequest(
                "continue token is not valid: it was altered, or belongs to another list or hub".into(),
            )
        };
        if text.len() > MAX_TOKEN {
            return Err(refused());
        }
        let sealed = URL_SAFE_NO_PAD.decode(text).map_err(|_| refused())?;
        let plain = vault.open(&context(prefix), &sealed).map_err(|_| refused())?;
        serde_json::from_slice(&plain).map_err(|_| refused())
    }
}

#[cfg(test)]
mod tests {
    use fluvial_hub_core::vault::KEY_BYTES;
    use zeroize::Zeroizing;

    use super::*;

    #[test]
    fn token_is_rejected_if_altered_or_for_another_collection() {
        let vault = Vault::new(&Zeroizing::new([3; KEY_BYTES]));
        let continuation = Continuation { revision: Revision(7), after: "/registry/x/y/z".into() };
        let token = continuation.seal(&vault, "/registry/x/y/").unwrap();
        assert_eq!(Continuation::open(&token, &vault, "/registry/x/y/").unwrap(), continuation);
        assert!(Continuation::open(&token, &vault, "/registry/core/secrets/").is_err());
        let other = Vault::new(&Zeroizing::new([4; KEY_BYTES]));
        assert!(Continuation::open(&token, &other, "/registry/x/y/").is_err());
        for position in 0..token.len() {
            let mut altered = token.clone().into_bytes();
            altered[position] = if altered[position] == b'A' { b'B' } else { b'A' };
            let altered = String::from_utf8(altered).unwrap();
            let opened = Continuation::open(&altered, &vault, "/registry/x/y/");
            assert!(opened.is_err() || altered == token, "{position}");
        }
    }
}
