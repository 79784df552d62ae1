//! The host machine: its name, cache tiers and free space.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use fluvial_engine::nodecache::{Tier, Watermarks};
use nix::sys::statvfs::statvfs;

/// The upper limit, in bytes, of a cache tier's default quota.
const MAX_DEFAULT_QUOTA: u64 = 20 << 30;
/// A cache tier's default quota is the available space divided by this.
const DEFAULT_QUOTA_DIVISOR: u64 = 2;

/// The configuration of one cache tier: a directory on one kind of storage medium.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TierConfig {
    /// `MEM`, `SSD` or `HDD`.
    pub medium: String,
    /// Its directory; a MEM tier's is on a memory file system.
    pub dir: PathBuf,
    /// The tier's capacity in bytes. The default is half of its available space (free space plus the tier's own files),
    /// and at most 20 GiB.
    pub quota_bytes: Option<u64>,
    /// Eviction watermarks.
    pub watermarks: Watermarks,
}

/// Why the platform cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("prepare tier {dir}: unknown medium \"{medium}\"; use MEM, SSD or HDD")]
    Medium { dir: String, medium: String },
    #[error("prepare tier {dir}: two tiers use this directory")]
    DuplicateDirectory { dir: String },
    #[error("prepare tier {dir}")]
    Directory {
        dir: String,
        #[source]
        source: io::Error,
    },
    #[error("read host name; give the node a name")]
    HostName(#[source] io::Error),
}

/// The tiers to use: those configured, or one SSD tier in the data directory.
///
/// # Errors
/// When a directory cannot be used or the configuration contradicts itself.
pub fn tiers(configured: &[TierConfig], data_dir: &Path) -> Result<Vec<Tier>, Error> {
    let default = [TierConfig {
        medium: "SSD".to_owned(),
        dir: data_dir.join("cache"),
        quota_bytes: None,
        watermarks: Watermarks::default(),
    }];
    let configs = if configured.is_empty() { &default } else { configured };
    let mut tiers: Vec<Tier> = Vec::new();
    for TierConfig { medium, dir, quota_bytes, watermarks } in configs {
        let dir_text = || dir.display().to_string();
        if !["MEM", "SSD", "HDD"].contains(&medium.as_str()) {
            return Err(Error::Medium { dir: dir_text(), medium: medium.clone() });
        }
        let directory_error = |source| Error::Directory { dir: dir_text(), source };
        std::fs::create_dir_all(dir).map_err(directory_error)?;
        let dir = dir.canonicalize().map_err(directory_error)?;
        if tiers.iter().any(|tier| tier.dir == dir) {
            return Err(Error::DuplicateDirectory { dir: dir_text() });
        }
        let quota_bytes = match quota_bytes {
            Some(bytes) => *bytes,
            None => default_quota(&dir, free(&dir).map_err(directory_error)?),
        };
        tiers.push(Tier { medium: medium.clone(), dir, quota_bytes, watermarks: *watermarks });
    }
    Ok(tiers)
}

/// The quota of a tier for which none is configured. The tier's own files count as free space, or the quota would
/// shrink with every restart. Their sizes are added up only until the maximum quota is reached.
fn default_quota(dir: &Path, free: u64) -> u64 {
    let mut usable = free;
    let mut folders = vec![dir.to_owned()];
    while usable / DEFAULT_QUOTA_DIVISOR < MAX_DEFAULT_QUOTA
        && let Some(folder) = folders.pop()
    {
        for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
            match entry.metadata() {
                Ok(metadata) if metadata.is_dir() => folders.push(entry.path()),
                // A sparse file counts only with its allocated 512-byte blocks.
                Ok(metadata) => usable += metadata.len().min(metadata.blocks() * 512),
                Err(_) => {}
            }
        }
    }
    (usable / DEFAULT_QUOTA_DIVISOR).min(MAX_DEFAULT_QUOTA)
}

/// The bytes that an unprivileged user can still write to the directory's file system.
fn free(dir: &Path) -> io::Result<u64> {
    let found = statvfs(dir).map_err(io::Error::from)?;
    Ok(found.blocks_available().saturating_mul(found.fragment_size()))
}

/// The name of this machine.
pub fn node_name() -> Result<String, Error> {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").map_err(Error::HostName)?;
    let name = name.trim();
    if name.is_empty() { Err(Error::HostName(io::ErrorKind::NotFound.into())) } else { Ok(name.to_owned()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_quota_does_not_shrink_as_the_cache_fills() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("objects")).unwrap();
        let empty = default_quota(dir.path(), 1 << 20);
        std::fs::write(dir.path().join("objects/file"), [1; 8192]).unwrap();
        assert_eq!(default_quota(dir.path(), (1 << 20) - 8192), empty);
    }

    #[test]
    fn default_tier_is_half_the_free_space_up_to_20_gib() {
        let dir = tempfile::tempdir().unwrap();
        let found = tiers(&[], dir.path()).unwrap();
        let cache = dir.path().join("cache").canonicalize().unwrap();
        let quota = found[0].quota_bytes;
        assert_eq!(
            found,
            [Tier {
                medium: "SSD".to_owned(),
                dir: cache.clone(),
                quota_bytes: quota,
                watermarks: Watermarks::default()
            }]
        );
        assert!(quota > 0 && quota <= 20 << 30 && quota <= free(&cache).unwrap(), "{quota}");
    }

    #[test]
    fn unknown_medium_and_duplicate_directory_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let tier = |medium: &str| TierConfig {
            medium: medium.into(),
            dir: dir.path().into(),
            quota_bytes: Some(1),
            watermarks: Watermarks::default(),
        };
        assert!(matches!(tiers(&[tier("TAPE")], dir.path()), Err(Error::Medium { .. })));
        assert!(matches!(tiers(&[tier("MEM"), tier("SSD")], dir.path()), Err(Error::DuplicateDirectory { .. })));
    }
}
