//! Compares two directories byte for byte: the demo's independent check, which does not rely on Fluvial's digests.

use std::fs::File;
use std::io::{BufReader, Read};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};

/// The read buffer size for each side.
const CHUNK: usize = 256 * 1024;

/// Files and bytes that were found to be the same.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Same {
    pub files: u64,
    pub bytes: u64,
}

/// Checks that `one` and `other` contain the same files with the same contents.
///
/// Ignored are symbolic links in `one` and the files that represent them in `other`, empty directories, and names that
/// are not UTF-8.
///
/// # Errors
/// At the first difference, with the path.
pub(super) fn folders(one: &Path, other: &Path) -> Result<Same> {
    let ours = files(one)?;
    let theirs = files(other)?;
    let missing = ours.iter().find(|path| theirs.binary_search(path).is_err());
    if let Some(path) = missing {
        bail!("{} did not arrive", path.display());
    }
    if let Some(path) = theirs.iter().find(|path| ours.binary_search(path).is_err() && !one.join(path).is_symlink()) {
        bail!("{} is in the target but not in the source", path.display());
    }
    let mut same = Same::default();
    for path in &ours {
        same.bytes += compare_files(&one.join(path), &other.join(path))?;
        same.files += 1;
    }
    Ok(same)
}

/// The sorted, relative paths of all regular files below `root`. Paths that are not UTF-8 are skipped.
fn files(root: &Path) -> Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    let mut folders = vec![PathBuf::new()];
    while let Some(folder) = folders.pop() {
        let at = root.join(&folder);
        let shown = || format!("listing {}", at.display());
        for entry in std::fs::read_dir(&at).with_context(shown)? {
            let entry = entry.with_context(shown)?;
            let kind = entry.file_type().with_context(shown)?;
            let path = folder.join(entry.file_name());
            if path.to_str().is_none() {
                continue;
            }
            if kind.is_dir() {
                folders.push(path);
            } else if kind.is_file() {
                found.push(path);
            }
        }
    }
    found.sort();
    Ok(found)
}

/// Checks that two files are equal, and returns their size.
fn compare_files(one: &Path, other: &Path) -> Result<u64> {
    let open = |path: &Path| File::open(path).with_context(|| format!("opening {}", path.display()));
    let mut left = BufReader::with_capacity(CHUNK, open(one)?);
    let mut right = open(other)?;
    let mut left_chunk = vec![0; CHUNK];
    let mut right_chunk = vec![0; CHUNK];
    let mut length = 0;
    loop {
        let read = left.read(&mut left_chunk).with_context(|| format!("reading {}", one.display()))?;
        if read == 0 {
            let more = right.read(&mut right_chunk).with_context(|| format!("reading {}", other.display()))?;
            ensure!(more == 0, "{} is longer than {}", other.display(), one.display());
            return Ok(length);
        }
        let filled = right_chunk.get_mut(..read).context("a read is never longer than its buffer")?;
        right.read_exact(filled).with_context(|| format!("reading {}", other.display()))?;
        ensure!(left_chunk.get(..read) == Some(&*filled), "{} and {} differ", one.display(), other.display());
        length += read as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differences_are_reported_with_their_path() {
        let folder = tempfile::tempdir().unwrap();
        let one = folder.path().join("one");
        let other = folder.path().join("other");
        for root in [&one, &other] {
            std::fs::create_dir_all(root.join("sub")).unwrap();
            std::fs::write(root.join("sub/a"), vec![7; CHUNK + 1]).unwrap();
            std::fs::write(root.join("empty"), "").unwrap();
        }
        let whole = Same { files: 2, bytes: CHUNK as u64 + 1 };
        assert_eq!(folders(&one, &other).unwrap(), whole);
        let wrong = || folders(&one, &other).unwrap_err().to_string();

        std::fs::write(other.join("more"), "").unwrap();
        assert_eq!(wrong(), "more is in the target but not in the source");
        std::os::unix::fs::symlink("empty", one.join("more")).unwrap();
        assert_eq!(folders(&one, &other).unwrap(), whole, "a store has an object for each link");
        std::fs::write(one.join("less"), "").unwrap();
        assert_eq!(wrong(), "less did not arrive");
        std::fs::remove_file(one.join("less")).unwrap();
        for (content, expected) in [(vec![7; CHUNK + 2], "is longer than"), (vec![8; CHUNK + 1], "differ")] {
            std::fs::write(other.join("sub/a"), content).unwrap();
            assert!(wrong().contains(expected), "{}", wrong());
        }
        std::fs::write(other.join("sub/a"), vec![7; CHUNK]).unwrap();
        assert!(wrong().starts_with("reading "), "{}", wrong());
    }
}
