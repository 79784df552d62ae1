//! JSON files that carry their own checksum.
//!
//! The last line holds the CRC-32C of the lines before it, with a space for each 0 and a tab for each 1. JSON allows
//! white space after any value, so earlier releases and tools such as `jq` read the file as before, and drop the
//! checksum when they rewrite it. A field or a second file would outlive such a change, and then look like damage.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// How a JSON file is damaged.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("it does not match its checksum; if you have edited it, delete its last line, which looks blank")]
    Changed,
    #[error("it does not hold the expected JSON")]
    Malformed(#[source] serde_json::Error),
}

/// The contents of a JSON file.
#[derive(Debug)]
pub struct Decoded<T> {
    pub value: T,
    /// False for a file that an earlier release or a person has written.
    pub has_checksum: bool,
}

/// The length of the checksum's line, with its line break.
const LINE_BYTES: usize = u32::BITS as usize + 1;

/// The CRC-32C of `text` as a line of white space: a space for each 0 and a tab for each 1, lowest bit first.
fn checksum_line(text: &[u8]) -> String {
    let checksum = crc32c::crc32c(text);
    (0..u32::BITS).map(|bit| if checksum & (1 << bit) == 0 { ' ' } else { '\t' }).chain(['\n']).collect()
}

/// Serializes `value` as pretty JSON, followed by a line of white space that encodes its checksum.
///
/// # Errors
/// If the value has no JSON form.
pub fn encode(value: &impl Serialize) -> serde_json::Result<String> {
    let text = serde_json::to_string_pretty(value)? + "\n";
    let line = checksum_line(text.as_bytes());
    Ok(text + &line)
}

/// Parses the contents of a file, and verifies its checksum if it has one.
///
/// # Errors
/// [`Error::Changed`] or [`Error::Malformed`].
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<Decoded<T>, Error> {
    let (text, line) = bytes.split_at(bytes.len().saturating_sub(LINE_BYTES));
    // A checksum is a whole line of its own, with only spaces and tabs.
    let digits = line.strip_suffix(b"\n");
    let has_checksum =
        text.ends_with(b"\n") && digits.is_some_and(|digits| digits.iter().all(|digit| matches!(digit, b' ' | b'\t')));
    if has_checksum && line != checksum_line(text).as_bytes() {
        return Err(Error::Changed);
    }
    Ok(Decoded { value: serde_json::from_slice(bytes).map_err(Error::Malformed)?, has_checksum })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn no_flipped_bit_and_no_truncation_gives_another_value() {
        let value = json!({ "hubs": ["hub.test:7461"], "id": 3 });
        let text = encode(&value).unwrap().into_bytes();
        assert!(decode::<Value>(&text).unwrap().has_checksum);
        for bit in 0..text.len() * 8 {
            let mut flipped = text.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            for damaged in [&flipped[..], &text[..bit / 8]] {
                assert!(decode::<Value>(damaged).ok().is_none_or(|decoded| decoded.value == value), "bit {bit}");
            }
        }
    }

    #[test]
    fn another_program_can_read_and_rewrite_the_file() {
        let mut list: Vec<u8> = serde_json::from_str(&encode(&[1]).unwrap()).unwrap();
        list.push(2);
        let decoded = decode::<Vec<u8>>(&serde_json::to_vec(&list).unwrap()).unwrap();
        assert_eq!(decoded.value, [1, 2]);
        assert!(!decoded.has_checksum);
    }
}
