//! The kernel's table of mounts.

use std::io;
use std::path::{Path, PathBuf};

/// A line of the mount table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountLine {
    /// The device number, as `major:minor`.
    pub device: String,
    /// The directory of the file system that is mounted; `/` unless it is a bind mount.
    pub root: String,
    /// The mount point.
    pub directory: PathBuf,
    /// Type of the file system.
    pub fs_type: String,
    /// What is mounted, such as a device or a network share.
    pub source: String,
}

/// The mounts at or below a directory, the oldest first.
pub fn mounted_below(directory: &Path) -> io::Result<Vec<MountLine>> {
    let table = std::fs::read("/proc/self/mountinfo")?;
    // The kernel does not escape bytes that are not UTF-8. One such mount point must not hide all the others.
    Ok(listed_below(&String::from_utf8_lossy(&table), directory))
}

/// Returns the mounts at or below a directory, the oldest first. `table` is the text of a `mountinfo` file.
pub fn listed_below(table: &str, directory: &Path) -> Vec<MountLine> {
    let mut mounts = Vec::new();
    for mount in table.lines().filter_map(|line| mount_line(line, directory)) {
        // A container lists a mount once for each of its volumes that contains it.
        mounts.retain(|earlier| *earlier != mount);
        mounts.push(mount);
    }
    mounts
}

/// Parses a line of the form `36 35 98:0 /root /directory options - type source options`. Returns `None` if it is
/// malformed, or if the mount is outside `directory`.
fn mount_line(line: &str, directory: &Path) -> Option<MountLine> {
    let (front, back) = line.split_once(" - ")?;
    let mut front = front.split(' ').skip(2);
    let device = front.next()?.to_owned();
    let root = unescape(front.next()?);
    let mount_point = PathBuf::from(unescape(front.next()?));
    let mut back = back.split(' ');
    let fs_type = back.next()?.to_owned();
    let source = unescape(back.next()?);
    mount_point.starts_with(directory).then_some(MountLine { device, root, directory: mount_point, fs_type, source })
}

/// Decodes a field, in which spaces and similar characters are written as a backslash and three octal digits.
fn unescape(text: &str) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((first, after_first)) = rest.split_first() {
        let next_three = after_first.get(..3).and_then(|digits| std::str::from_utf8(digits).ok());
        match next_three.and_then(|digits| u8::from_str_radix(digits, 8).ok()) {
            Some(escaped_byte) if *first == b'\\' => {
                bytes.push(escaped_byte);
                rest = &after_first[3..];
            }
            _ => {
                bytes.push(*first);
                rest = after_first;
            }
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mountinfo_line_is_parsed() {
        let line =
            r"141 29 0:52 / /mnt/a\040b ro,nosuid,nodev,noatime shared:77 - fuse.fluvial default/set ro,user_id=0";
        let expected = MountLine {
            device: "0:52".to_owned(),
            root: "/".to_owned(),
            directory: "/mnt/a b".into(),
            fs_type: "fuse.fluvial".to_owned(),
            source: "default/set".to_owned(),
        };
        assert_eq!(mount_line(line, Path::new("/mnt/a b")), Some(expected));
        assert_eq!(mount_line(line, Path::new("/mnt/a")), None);
    }
}
