//! ① Verifies the signature of a JSON web token (RFC 7518, section 3, and RFC 8037).
//!
//! `ring` verifies elliptic-curve signatures. RSA is left to the crate `rsa`, because `ring` refuses keys of fewer than
//! 2048 bits.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, DecodingKeyKind};
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ED25519, UnparsedPublicKey, VerificationAlgorithm,
};
use rsa::sha2::{Digest as _, Sha256, Sha384, Sha512};
use rsa::{BigUint, Pkcs1v15Sign, Pss, RsaPublicKey};

/// Whether `key` signed the token with `algorithm`. Always false for a symmetric algorithm, and for a key that does not
/// fit the algorithm.
pub(super) fn is_valid(token: &str, key: &DecodingKey, algorithm: Algorithm) -> bool {
    let Some((message, signature)) = token.rsplit_once('.') else { return false };
    let Ok(signature) = URL_SAFE_NO_PAD.decode(signature) else { return false };
    let on_curve = |curve: &'static dyn VerificationAlgorithm, point: &[u8]| {
        UnparsedPublicKey::new(curve, point).verify(message.as_bytes(), &signature).is_ok()
    };
    match (key.family(), key.kind(), algorithm) {
        (AlgorithmFamily::Rsa, DecodingKeyKind::RsaModulusExponent { n, e }, _) => {
            RsaPublicKey::new(BigUint::from_bytes_be(n), BigUint::from_bytes_be(e))
                .and_then(|key| verify_rsa(&key, algorithm, message, &signature))
                .is_ok()
        }
        (AlgorithmFamily::Ec, DecodingKeyKind::SecretOrDer(point), Algorithm::ES256) => {
            on_curve(&ECDSA_P256_SHA256_FIXED, point)
        }
        (AlgorithmFamily::Ec, DecodingKeyKind::SecretOrDer(point), Algorithm::ES384) => {
            on_curve(&ECDSA_P384_SHA384_FIXED, point)
        }
        (AlgorithmFamily::Ed, DecodingKeyKind::SecretOrDer(point), Algorithm::EdDSA) => on_curve(&ED25519, point),
        _ => false,
    }
}

fn verify_rsa(key: &RsaPublicKey, algorithm: Algorithm, message: &str, signature: &[u8]) -> rsa::Result<()> {
    match algorithm {
        Algorithm::RS256 => key.verify(Pkcs1v15Sign::new::<Sha256>(), &Sha256::digest(message), signature),
        Algorithm::RS384 => key.verify(Pkcs1v15Sign::new::<Sha384>(), &Sha384::digest(message), signature),
        Algorithm::RS512 => key.verify(Pkcs1v15Sign::new::<Sha512>(), &Sha512::digest(message), signature),
        Algorithm::PS256 => key.verify(Pss::new::<Sha256>(), &Sha256::digest(message), signature),
        Algorithm::PS384 => key.verify(Pss::new::<Sha384>(), &Sha384::digest(message), signature),
        Algorithm::PS512 => key.verify(Pss::new::<Sha512>(), &Sha512::digest(message), signature),
        _ => Err(rsa::Error::Verification),
    }
}

#[cfg(test)]
mod tests {
    use jsonwebtoken::jwk::Jwk;
    use serde::Deserialize;

    use super::*;
    use crate::oidc::ALGORITHMS;

    /// A token that OpenSSL signed, and its public key.
    #[derive(Deserialize)]
    struct Sample {
        algorithm: Algorithm,
        key: Jwk,
        token: String,
    }

    #[test]
    fn a_token_is_valid_only_unchanged_and_with_its_key_and_algorithm() {
        let samples: Vec<Sample> = serde_json::from_str(include_str!("signed_tokens.json")).unwrap();
        assert!(ALGORITHMS.iter().all(|accepted| samples.iter().any(|sample| sample.algorithm == *accepted)));
        for Sample { algorithm, key, token } in &samples {
            for other in &samples {
                let other_key = DecodingKey::from_jwk(&other.key).unwrap();
                for tried in ALGORITHMS.iter().chain([&Algorithm::HS256]) {
                    let expected = other.key == *key && tried == algorithm;
                    assert_eq!(is_valid(token, &other_key, *tried), expected, "{algorithm:?} as {tried:?}");
                }
            }
            let key = DecodingKey::from_jwk(key).unwrap();
            let (message, _) = token.rsplit_once('.').unwrap();
            for changed in
                [token.replacen('.', ".e30", 1), format!("{message}."), message.to_owned(), format!("{token}AAAA")]
            {
                assert!(!is_valid(&changed, &key, *algorithm), "{changed}");
            }
        }
    }
}
