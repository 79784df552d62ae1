//! The protocol number, which hubs, agents, mount processes and clients compare before they work together.
//!
//! Programs with different numbers do not work together, so no program has code for the messages of another. Stored
//! data is different: it has format numbers, and is migrated.

use std::cmp::Ordering;
use std::fmt::Display;

/// The number of this build. Raise it with every change that a program of the last release would misunderstand. The
/// Python SDK has it too.
pub const PROTOCOL: u32 = 2;

/// The HTTP header, or key of gRPC metadata, that carries the number.
pub const HEADER: &str = "fluvial-protocol";

/// The number of a program that states none.
pub const UNSTATED: u32 = 1;

/// The number in a value of [`HEADER`].
pub fn from_header(value: Option<&str>) -> u32 {
    value.and_then(|value| value.trim().parse().ok()).unwrap_or(UNSTATED)
}

/// If `other` uses a different protocol `number` than this program, which is called `own`, says which of the two to
/// upgrade. 0 is the value of a field that is not set.
pub fn mismatch(own: impl Display, other: impl Display, number: u32) -> Option<String> {
    let number = number.max(UNSTATED);
    let older = match number.cmp(&PROTOCOL) {
        Ordering::Equal => return None,
        Ordering::Less => other.to_string(),
        Ordering::Greater => own.to_string(),
    };
    Some(format!("{other} uses protocol {number}, but {own} uses protocol {PROTOCOL}: upgrade {older}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_side_with_the_lower_number_is_to_be_upgraded() {
        let advice = |number| mismatch("the hub", "the agent", number);
        assert_eq!(advice(PROTOCOL), None);
        assert!(advice(PROTOCOL + 1).unwrap().ends_with(": upgrade the hub"));
        for unstated in [0, from_header(None), from_header(Some("two"))] {
            let expected =
                format!("the agent uses protocol 1, but the hub uses protocol {PROTOCOL}: upgrade the agent");
            assert_eq!(advice(unstated), Some(expected));
        }
    }
}
