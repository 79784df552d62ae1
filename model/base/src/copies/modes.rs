//! Chooses the permission bits of copied entries in the cases where the source does not determine them.

/// The mode that a version records for a file whose source states none.
pub const FILE_MODE: u32 = 0o644;
/// The umask that leaves [`FILE_MODE`] and the default mode of a directory as they are.
pub const USUAL_UMASK: u32 = 0o022;

/// The bits that let other users than the owner create entries in a directory.
const WRITABLE_BY_OTHERS: u32 = 0o022;
/// Setuid, setgid, the sticky bit and the owner's rights.
const SPECIAL_AND_OWNER: u32 = 0o7700;

/// The mode for an entry whose source states no mode. An existing entry keeps its mode, and a new one gets `default`
/// less the umask.
pub fn unstated(default: u32, existing: Option<u32>, umask: u32) -> u32 {
    existing.unwrap_or(default & !umask)
}

/// Returns the mode for a copy's existing top directory, without the read and search rights that group and others lack
/// at the source.
///
/// Returns `None` if rights would be removed although group or others may write there. The directory must then stay as
/// it is.
pub fn narrowed_top(existing: u32, source: u32) -> Option<u32> {
    let narrowed = existing & (source | SPECIAL_AND_OWNER | WRITABLE_BY_OTHERS);
    (narrowed == existing || existing & WRITABLE_BY_OTHERS == 0).then_some(narrowed)
}

/// Returns the mode for a copy that cannot have its source's group. Group and others get only the rights that both have
/// in `mode`, so it does not matter who is in the group.
pub const fn for_any_group(mode: u32) -> u32 {
    let common = (mode >> 3) & mode & 0o7;
    (mode & SPECIAL_AND_OWNER) | (common << 3) | common
}

/// Parses a umask in octal.
pub fn parse_umask(text: &str) -> Option<u32> {
    u32::from_str_radix(text.trim(), 8).ok().filter(|umask| *umask <= 0o777)
}

/// The umask in the text of Linux's `/proc/PID/status`.
pub fn umask_in_status(status: &str) -> Option<u32> {
    parse_umask(status.lines().find_map(|line| line.strip_prefix("Umask:"))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_top_directory_is_narrowed_unless_it_is_shared() {
        for (existing, source, expected) in [
            (0o755, 0o700, Some(0o700)),
            (0o2755, 0o750, Some(0o2750)),
            (0o700, 0o755, Some(0o700)),
            (0o775, 0o755, Some(0o775)),
            (0o775, 0o700, None),
            (0o1777, 0o700, None),
        ] {
            assert_eq!(narrowed_top(existing, source), expected, "{existing:o} from {source:o}");
        }
    }

    #[test]
    fn another_group_gives_nobody_more_rights() {
        assert_eq!([0o640, 0o664, 0o604, 0o2751, 0o755].map(for_any_group), [0o600, 0o644, 0o600, 0o2711, 0o755]);
    }

    #[test]
    fn a_umask_has_only_permission_bits() {
        assert_eq!(umask_in_status("Name:\tsh\nUmask:\t0027\nState:\tR\n"), Some(0o027));
        assert_eq!(["", "8", "1000"].map(parse_umask), [None; 3]);
    }
}
