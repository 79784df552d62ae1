//! The modes that rclone and s3fs store in an object's user metadata.
//!
//! Both write `st_mode`, with the bits of the file's type: rclone in octal (`100600`), and s3fs in decimal (`33152`).
//! The type tells them apart. For s3fs, a link is an object that holds its target, as it is for Fluvial.

/// The name of the metadata.
pub(super) const NAME: &str = "mode";

const TYPE: u32 = !0o7777;
const FILE: u32 = 0o100_000;
const DIRECTORY: u32 = 0o040_000;
const LINK: u32 = 0o120_000;

/// The permission bits in the `text` of a file or a directory marker. `None` if the text is no mode of such an entry,
/// since any program may use this name for something else.
pub(super) fn permissions(text: &str, is_directory: bool) -> Option<u32> {
    // s3fs may leave out the type of a directory, but not of a file.
    let (kind, bases) = if is_directory { (DIRECTORY, [10, 8]) } else { (FILE, [8, 10]) };
    // Nobody has more rights than the owner in a real mode, so `420` is decimal.
    let is_bare = |mode: u32| (0o400..=0o777).contains(&mode) && ((mode >> 3) | mode) & 0o7 & !(mode >> 6) == 0;
    let mut readings = bases.into_iter().filter_map(|base| u32::from_str_radix(text, base).ok());
    readings.find(|mode| mode & TYPE == kind || is_bare(*mode)).map(|mode| mode & !TYPE)
}

/// Whether `text` is the mode of a link that s3fs has stored.
pub(super) fn is_link(text: &str) -> bool {
    text.parse::<u32>().is_ok_and(|mode| mode & TYPE == LINK)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn octal_and_decimal_modes_are_told_apart() {
        for (text, is_directory, expected) in [
            ("100600", false, Some(0o600)),
            ("0100664", false, Some(0o664)),
            ("104755", false, Some(0o4755)),
            ("100000", false, Some(0)),
            ("33152", false, Some(0o600)),
            ("33261", false, Some(0o755)),
            ("600", false, Some(0o600)),
            ("420", false, Some(0o644)),
            ("40700", true, Some(0o700)),
            ("16832", true, Some(0o700)),
            ("493", true, Some(0o755)),
            ("511", true, Some(0o777)),
            ("755", true, Some(0o755)),
            ("120777", false, None),
            ("41471", false, None),
            ("1", false, None),
            ("train", false, None),
        ] {
            assert_eq!(permissions(text, is_directory), expected, "{text}");
        }
        assert_eq!(["41471", "120777", "40755", "33152"].map(is_link), [true, false, false, false]);
    }
}
