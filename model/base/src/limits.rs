//! The limits on requests that both hubs and clients check.

use std::time::Duration;

/// Maximum body size: etcd's default request limit, familiar to Kubernetes users.
pub const MAX_BODY: usize = 3 * 512 * 1024;

/// The maximum nesting depth of an object. JSON parsers stop at 127 levels, and lists, watch events and assignments add
/// levels around the object.
pub const MAX_OBJECT_DEPTH: usize = 120;

/// The most brackets that may be open at once in YAML. The parser checks the depth only late, and rescans all open
/// brackets for each byte: 100,000 of them take a minute.
pub const MAX_OPEN: usize = 256;

/// An agent whose upload of a manifest takes longer than this asks again which blocks the hub lacks. A hub keeps the
/// blocks of a deleted dataset for longer, so no upload loses a block that it has skipped.
pub const UPLOAD_RECHECK: Duration = Duration::from_secs(10);

/// The position at which more than `max` brackets are open. Brackets in quotes and comments count too.
pub fn bracket_beyond(bytes: &[u8], max: usize) -> Option<usize> {
    let mut open = 0_usize;
    bytes.iter().position(|byte| {
        match byte {
            b'[' | b'{' => open += 1,
            b']' | b'}' => open = open.saturating_sub(1),
            _ => {}
        }
        open > max
    })
}
