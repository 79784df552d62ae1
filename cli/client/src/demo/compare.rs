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

/// Checks that `source` and `target` contain the same files with the same contents.
///
/// Ignored are symbolic links in `source` and the files that represent them in `target`, empty directories, and names
/// that are not UTF-8.
///
/// # Errors
/// At the first difference, with the path.
pub(super) fn folders(source: &Path, target: &Path) -> Result<Same> {
    let source_files = files(source)?;
    let target_files = files(target)?;
    let missing = source_files.iter().find(|path| target_files.binary_search(path).is_err());
    if let Some(path) = missing {
        bail!("{} did not arrive", path.display());
    }
    if let Some(path) =
        target_files.iter().find(|path| source_files.binary_search(path).is_err() && !source.join(path).is_symlink())
    {
        bail!("{} is in the target but not in the source", path.display());
    }
    let mut totals = Same::default();
    for path in &source_files {
        totals.bytes += compare_files(&source.join(path), &target.join(path))?;
        totals.files += 1;
    }
    Ok(totals)
}

/// The sorted, relative paths of all regular files below `root`. Paths that are not UTF-8 are skipped.
fn files(root: &Path) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    let mut folders = vec![PathBuf::new()];
    while let Some(folder) = folders.pop() {
        let absolute_folder = root.join(&folder);
        let listing_context = || format!("listing {}", absolute_folder.display());
        for entry in std::fs::read_dir(&absolute_folder).with_context(listing_context)? {
            let entry = entry.with_context(listing_context)?;
            let kind = entry.file_type().with_context(listing_context)?;
            let path = folder.join(entry.file_name());
            if path.to_str().is_none() {
                continue;
            }
            if kind.is_dir() {
                folders.push(path);
            } else if kind.is_file() {
                paths.push(path);
            }
        }
    }
    paths.sort();
    Ok(paths)
}

/// Checks that two files are equal, and returns their size.
fn compare_files(left_path: &Path, right_path: &Path) -> Result<u64> {
    let open = |path: &Path| File::open(path).with_context(|| format!("opening {}", path.display()));
    let mut left = BufReader::with_capacity(CHUNK, open(left_path)?);
    let mut right = open(right_path)?;
    let mut left_chunk = vec![0; CHUNK];
    let mut right_chunk = vec![0; CHUNK];
    let mut length = 0;
    loop {
        let bytes_read = left.read(&mut left_chunk).with_context(|| format!("reading {}", left_path.display()))?;
        if bytes_read == 0 {
            let extra_bytes =
                right.read(&mut right_chunk).with_context(|| format!("reading {}", right_path.display()))?;
            ensure!(extra_bytes == 0, "{} is longer than {}", right_path.display(), left_path.display());
            return Ok(length);
        }
        let right_bytes = right_chunk.get_mut(..bytes_read).context("a read is never longer than its buffer")?;
        right.read_exact(right_bytes).with_context(|| format!("reading {}", right_path.display()))?;
        ensure!(
            left_chunk.get(..bytes_read) == Some(&*right_bytes),
            "{} and {} differ",
            left_path.display(),
            right_path.display()
        );
        length += bytes_read as u64;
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
