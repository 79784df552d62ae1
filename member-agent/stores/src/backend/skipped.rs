//! Entries that a listing left out, or that it shows to be unreadable.

use std::fmt::Display;
use std::sync::{Arc, Mutex};

pub(super) use fluvial_base::copies::file_report::without_data::{DEVICE, FIFO, SOCKET, SPECIAL};
use fluvial_base::copies::file_report::{FileReason, ReportedFile};
use fluvial_base::helpers::poison::Locked as _;

pub(super) const LINK_NOT_UTF8: &str = "the target of the link is not UTF-8";
/// The reason for an entry other than a directory whose name is not UTF-8. The report has that name escaped as ASCII.
pub const NOT_UTF8: &str = "its name is not UTF-8";
const DIRECTORY_NOT_UTF8: &str = "its name is not UTF-8, so its contents were not listed";

/// Why an entry whose name is not UTF-8 is left out.
pub(super) const fn not_utf8(is_directory: bool) -> &'static str {
    if is_directory { DIRECTORY_NOT_UTF8 } else { NOT_UTF8 }
}

/// Whether an entry was skipped for being a special file, such as a socket, or a link whose target is not UTF-8. Its
/// reported path is then exact, and is not a directory.
pub fn is_special_file(entry: &ReportedFile) -> bool {
    [FIFO, SOCKET, DEVICE, SPECIAL, LINK_NOT_UTF8].contains(&entry.message.as_str())
}

/// Splits a skipped entry's path into its directory and the original bytes of its name, undoing the escapes of a name
/// that is not UTF-8.
pub(super) fn directory_and_name(entry: &ReportedFile) -> (&str, Vec<u8>) {
    let (directory, name) = entry.path.rsplit_once('/').unwrap_or(("", &entry.path));
    (directory, if entry.message == NOT_UTF8 { unescaped(name) } else { name.into() })
}

/// Returns the path of a skipped entry as include and exclude patterns see it: with replacement characters, instead of
/// escapes, for bytes that are not UTF-8.
pub fn name_for_filters(entry: &ReportedFile) -> String {
    match directory_and_name(entry) {
        _ if entry.message != NOT_UTF8 => entry.path.clone(),
        ("", name) => String::from_utf8_lossy(&name).into_owned(),
        (directory, name) => format!("{directory}/{}", String::from_utf8_lossy(&name)),
    }
}

/// Decodes text that `escape_ascii` has produced, back into the original bytes.
fn unescaped(name: &str) -> Vec<u8> {
    let mut rest = name.bytes();
    let mut next_byte = || match rest.next()? {
        b'\\' => match rest.next()? {
            b'n' => Some(b'\n'),
            b'r' => Some(b'\r'),
            b't' => Some(b'\t'),
            b'x' => u8::from_str_radix(str::from_utf8(&[rest.next()?, rest.next()?]).ok()?, 16).ok(),
            quoted => Some(quoted),
        },
        plain => Some(plain),
    };
    std::iter::from_fn(&mut next_byte).collect()
}

/// Collects skipped and unreadable entries. The receiver of a listing takes them while the listing runs. Clones share
/// one collection.
#[derive(Debug, Clone, Default)]
pub struct SkipLog(Arc<Mutex<Vec<ReportedFile>>>);

impl SkipLog {
    /// Records an entry that a dataset cannot hold.
    pub fn record(&self, name: impl Display, why: impl Display) {
        self.extend([ReportedFile::new(name, FileReason::Unsupported, why)]);
    }

    /// Records an object that the store must restore before it can be read.
    pub(super) fn record_archived(&self, path: impl Display, class: &str) {
        let message = format!(
            "the object is archived in {class}; restore it in the store first, or copy with --restore-archived"
        );
        self.extend([ReportedFile::new(path, FileReason::Archived, message)]);
    }

    /// Records entries with any reason.
    pub fn extend(&self, files: impl IntoIterator<Item = ReportedFile>) {
        self.0.locked().extend(files);
    }

    /// Removes and returns the entries that were recorded since the last call.
    pub fn take(&self) -> Vec<ReportedFile> {
        std::mem::take(&mut self.0.locked())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_escaped_name_gives_back_every_byte() {
        let name: Vec<u8> = (1..=u8::MAX).filter(|byte| *byte != b'/').chain(*br"\x41").collect();
        let entry = ReportedFile::new(format!("a\\n/é/{}", name.escape_ascii()), FileReason::Unsupported, NOT_UTF8);
        assert_eq!(directory_and_name(&entry), ("a\\n/é", name));
    }
}
