//! The encryption of a repository's files and blobs, as restic's design document describes it.

use aes256ctr_poly1305aes::Aes256CtrPoly1305Aes;
use aes256ctr_poly1305aes::aead::generic_array::GenericArray;
use aes256ctr_poly1305aes::aead::{Aead as _, AeadInPlace as _};
use rustic_core::repofile::MasterKey;
use serde::Serialize;
use serde::de::DeserializeOwned;
use sha2::{Digest as _, Sha256};

const NONCE_BYTES: usize = 16;
const MAC_BYTES: usize = 16;
/// In format 2, this first byte marks a compressed file.
const COMPRESSED: u8 = 2;

#[derive(Clone)]
pub(crate) struct Cipher(Aes256CtrPoly1305Aes);

impl Cipher {
    /// Creates the cipher from a repository's master key. Returns `None` if the key's parts do not add up to 64 bytes.
    pub(crate) fn new(key: &MasterKey) -> Option<Self> {
        let bytes: [u8; 64] = [key.encrypt.as_slice(), &key.mac.k, &key.mac.r].concat().try_into().ok()?;
        Some(Self(Aes256CtrPoly1305Aes::new(&bytes.into())))
    }

    /// Encrypts `plain` with a random nonce. Returns the nonce, the ciphertext and the MAC, concatenated in that order.
    pub(crate) fn encrypt(&self, plain: &[u8]) -> Vec<u8> {
        let nonce: [u8; NONCE_BYTES] = rand::random();
        let mut encrypted = Vec::with_capacity(NONCE_BYTES + plain.len() + MAC_BYTES);
        encrypted.extend_from_slice(&nonce);
        encrypted.extend_from_slice(plain);
        let mac = self.0.encrypt_in_place_detached(&nonce.into(), &[], &mut encrypted[NONCE_BYTES..]);
        encrypted.extend_from_slice(&mac.expect("a counter of 128 bits is enough for anything in memory"));
        encrypted
    }

    /// Decrypts the output of `encrypt`. Returns `None` if it is too short or its MAC is wrong.
    pub(crate) fn decrypt(&self, encrypted: &[u8]) -> Option<Vec<u8>> {
        let (nonce, rest) = encrypted.split_at_checked(NONCE_BYTES)?;
        self.0.decrypt(GenericArray::from_slice(nonce), rest).ok()
    }

    /// Serializes a lock, an index or a snapshot as JSON and encrypts it. If `compression` has a zstd level, the JSON
    /// is compressed first.
    pub(crate) fn encrypt_json(&self, value: &impl Serialize, compression: Option<i32>) -> Vec<u8> {
        let json = serde_json::to_vec(value).expect("the files of a repository have only strings as keys");
        match compression.and_then(|level| zstd::bulk::compress(&json, level).ok()) {
            Some(compressed) => self.encrypt(&[&[COMPRESSED], compressed.as_slice()].concat()),
            None => self.encrypt(&json),
        }
    }

    /// Reverses `encrypt_json`. Returns `None` if decryption, decompression or parsing fails.
    pub(crate) fn decrypt_json<T: DeserializeOwned>(&self, encrypted: &[u8]) -> Option<T> {
        let plain = self.decrypt(encrypted)?;
        let json = match plain.split_first() {
            Some((&COMPRESSED, compressed)) => zstd::decode_all(compressed).ok()?,
            _ => plain,
        };
        serde_json::from_slice(&json).ok()
    }
}

/// The name of a repository's file, which is the SHA-256 of what it holds.
pub(crate) fn file_name(encrypted: &[u8]) -> String {
    hex::encode(Sha256::digest(encrypted))
}
