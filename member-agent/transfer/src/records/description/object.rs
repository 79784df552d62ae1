//! The encoding of one object of a description, and the decoding of untrusted ones.
//!
//! ```text
//! object = "fluvial-description 1 " parts "\n" text "\n" block… checksum
//! block  = length (4 bytes, big-endian), a manifest block
//! ```
//! `parts` is decimal, `text` is empty in a part, and `checksum` is the BLAKE3 hash of all that precedes it.

use bytes::Bytes;
use fluvial_base::manifest::block::decode;

const FORMAT: &str = "fluvial-description 1 ";
/// When the collected blocks reach this many bytes, they are written as one part and a new object is started.
pub(super) const PART_BYTES: usize = 4 << 20;
/// The longest description. It must fit into a reply to the hub.
const MAX_TEXT_BYTES: usize = 1 << 20;
pub(super) const MAX_OBJECT_BYTES: u64 = 6 << 20;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Object {
    pub(super) text: String,
    /// How many further objects hold blocks of this object's entry.
    pub(super) parts: u32,
    pub(super) blocks: Vec<Bytes>,
}

impl Object {
    /// Returns the reason if the object is too large to be read back.
    pub(super) fn excess(&self) -> Option<String> {
        let bytes = self.text.len();
        (bytes > MAX_TEXT_BYTES).then(|| format!("its text has {bytes} bytes; at most {MAX_TEXT_BYTES} are allowed"))
    }

    pub(super) fn encode(&self) -> Bytes {
        let mut data = format!("{FORMAT}{}\n{}\n", self.parts, self.text).into_bytes();
        for block in &self.blocks {
            data.extend(u32::try_from(block.len()).unwrap_or(u32::MAX).to_be_bytes());
            data.extend_from_slice(block);
        }
        let checksum = blake3::hash(&data);
        data.extend(checksum.as_bytes());
        data.into()
    }

    /// Parses and checks an object. The error is worded to follow the object's name, as in "is cut off".
    pub(super) fn decode(data: &Bytes) -> Result<Self, String> {
        const MALFORMED: &str = "is malformed";
        let (body, checksum) = data.split_last_chunk::<32>().ok_or("is cut off")?;
        if blake3::hash(body) != *checksum {
            return Err("does not match its checksum".to_owned());
        }
        let body = body.strip_prefix(FORMAT.as_bytes()).ok_or("has a format that this release does not read")?;
        let mut lines = body.splitn(3, |byte| *byte == b'\n');
        let mut line = || lines.next().and_then(|line| std::str::from_utf8(line).ok()).ok_or(MALFORMED);
        let parts = line()?.parse().map_err(|_| MALFORMED)?;
        let mut object = Self { text: line()?.to_owned(), parts, blocks: Vec::new() };
        let mut rest = lines.next().ok_or(MALFORMED)?;
        while !rest.is_empty() {
            let (length, remainder) = rest.split_first_chunk::<4>().ok_or(MALFORMED)?;
            let (block, remainder) =
                remainder.split_at_checked(u32::from_be_bytes(*length) as usize).ok_or(MALFORMED)?;
            decode(block).map_err(|error| format!("has an invalid manifest block: {error}"))?;
            object.blocks.push(data.slice_ref(block));
            rest = remainder;
        }
        object.excess().map_or(Ok(object), |why| Err(format!("is too large: {why}")))
    }
}

#[cfg(test)]
mod tests {
    use fluvial_base::manifest::block::Node;

    use super::*;

    #[test]
    fn object_is_read_back_and_any_damage_is_noticed() {
        let object = Object { text: "{}".into(), parts: 3, blocks: vec![Node::Page(Vec::new()).encode().into(); 2] };
        let data = object.encode();
        assert_eq!(Object::decode(&data), Ok(object));
        for at in 0..data.len() {
            let mut changed = data.to_vec();
            changed[at] ^= 1;
            assert!(Object::decode(&changed.into()).is_err() && Object::decode(&data.slice(..at)).is_err(), "{at}");
        }
        let invalid = Object { blocks: vec![Bytes::from_static(b"no block")], ..Object::default() };
        assert!(Object::decode(&invalid.encode()).unwrap_err().contains("invalid manifest block"));
    }
}
