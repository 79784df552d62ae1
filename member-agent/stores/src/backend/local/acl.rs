//! Reads POSIX access ACLs. If a file has an ACL, the group bits of its mode are the ACL's mask: the most that *any*
//! named user or group may do. A copy has no ACL, so it would give those rights to the owning group.

use std::io;
use std::path::Path;

const ATTRIBUTE: &str = "system.posix_acl_access";
/// The size of the version number that starts an ACL attribute. Entries of tag, rights and id follow it, in little
/// endian (`linux/posix_acl_xattr.h`).
const HEADER_BYTES: usize = 4;
const ENTRY_BYTES: usize = 8;
const OWNING_GROUP: [u8; 2] = [4, 0];
const GROUP_BITS: u32 = 0o070;

/// Returns `mode` with its group bits reduced to what the file's ACL grants the owning group. Without an ACL, `mode` is
/// unchanged.
pub(super) fn narrowed(path: &Path, mode: u32) -> io::Result<u32> {
    if mode & GROUP_BITS == 0 {
        return Ok(mode);
    }
    let acl = match xattr::get_deref(path, ATTRIBUTE) {
        Ok(Some(acl)) => acl,
        Ok(None) => return Ok(mode),
        Err(error) if error.kind() == io::ErrorKind::Unsupported => return Ok(mode),
        Err(error) => return Err(error),
    };
    let (entries, _) = acl.get(HEADER_BYTES..).unwrap_or_default().as_chunks::<ENTRY_BYTES>();
    // The rights follow the two bytes of the tag, and fit in one byte.
    let rights = entries.iter().find(|entry| entry.starts_with(&OWNING_GROUP)).map_or(0, |entry| entry[2]);
    Ok(mode & (!GROUP_BITS | (u32::from(rights) << 3)))
}
