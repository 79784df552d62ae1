//! The table formats that scans and mirrors know. They are recognised by file names alone.
//!
//! A commit is a file that makes other files visible to readers. Everything else below a table's directory is the
//! table's data.

pub mod metadata;
pub(crate) mod order;

use std::cmp::Reverse;

use fluvial_base::manifest::path::RelativePath;

/// The role of a commit file for readers of its table, in the usual order of writing. The numbers are versions of the
/// table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    /// Describes the whole table. The newest snapshot sorts first, because the data of older snapshots may have been
    /// vacuumed.
    Snapshot(Reverse<u64>),
    /// Describes one change. Readers also need all changes since the last snapshot.
    Log(u128),
    /// Repeats information from the log, as the checksum files and compacted logs of Delta Lake do.
    Summary,
    /// Names the current version, and is overwritten when that changes.
    Pointer,
    /// Says that whatever is in its directory is complete.
    Marker,
}

impl Role {
    pub(crate) fn version(self) -> Option<u128> {
        match self {
            Self::Snapshot(Reverse(version)) => Some(version.into()),
            Self::Log(version) => Some(version),
            Self::Summary | Self::Pointer | Self::Marker => None,
        }
    }
}

pub(crate) struct Format {
    pub(crate) name: &'static str,
    /// The directories below the table that hold commits. `*` matches any name.
    directories: &'static [&'static [&'static str]],
    role: fn(&str) -> Option<Role>,
    /// A directory that the table must have, for formats whose commit names are not distinctive enough.
    pub(crate) requires: Option<&'static str>,
}

pub(crate) const DELTA: &str = "Delta Lake";
pub(crate) const ICEBERG: &str = "Iceberg";
pub(crate) const HUDI: &str = "Hudi";
pub(crate) const LANCE: &str = "Lance";
pub(crate) const MARKED: &str = "marked directory";

static FORMATS: [Format; 9] = [
    Format { name: DELTA, directories: &[&["_delta_log"]], role: delta, requires: None },
    Format { name: ICEBERG, directories: &[&["metadata"]], role: iceberg, requires: None },
    // Iceberg's property `write.metadata.path` can put the metadata anywhere. Its directory is then treated as the
    // table.
    Format { name: ICEBERG, directories: &[&[]], role: iceberg_elsewhere, requires: None },
    Format { name: HUDI, directories: &[&[".hoodie"], &[".hoodie", "timeline"]], role: hudi, requires: None },
    Format { name: LANCE, directories: &[&["_versions"]], role: lance, requires: None },
    Format {
        name: LANCE,
        directories: &[&["_refs", "*"]],
        role: |name| name.ends_with(".json").then_some(Role::Pointer),
        requires: Some("_versions"),
    },
    Format {
        name: "Icechunk 1",
        directories: &[&["refs", "*"]],
        role: |name| (name == "ref.json").then_some(Role::Pointer),
        requires: Some("snapshots"),
    },
    Format {
        name: "Icechunk 2",
        directories: &[&[]],
        role: |name| (name == "repo").then_some(Role::Pointer),
        requires: Some("snapshots"),
    },
    Format {
        name: MARKED,
        directories: &[&[]],
        role: |name| matches!(name, "_SUCCESS" | ".metadata").then_some(Role::Marker),
        requires: None,
    },
];

/// The role of a file in a Delta Lake log, judged by its name; `None` if it is no commit.
fn delta(name: &str) -> Option<Role> {
    if name == "_last_checkpoint" {
        return Some(Role::Pointer);
    }
    let (version, rest) = name.split_once('.')?;
    let version: u64 = version.parse().ok()?;
    match rest.split('.').collect::<Vec<_>>()[..] {
        ["json"] => Some(Role::Log(version.into())),
        ["checkpoint", .., "parquet" | "json"] => Some(Role::Snapshot(Reverse(version))),
        ["crc"] | [_, "compacted", "json"] => Some(Role::Summary),
        _ => None,
    }
}

/// The role of a file in Iceberg's metadata directory, judged by its name. A name that is only a UUID counts as version
/// 0.
fn iceberg(name: &str) -> Option<Role> {
    if name == "version-hint.text" {
        return Some(Role::Pointer);
    }
    let stem = iceberg_stem(name)?;
    let version = if is_uuid(stem) { "0" } else { stem.trim_start_matches('v').split(['-', '.']).next()? };
    Some(Role::Snapshot(Reverse(version.parse().ok()?)))
}

/// Strips `.metadata.json` from a file name, with a `.gz` before or after it. `None` for other names.
fn iceberg_stem(name: &str) -> Option<&str> {
    Some(name.trim_end_matches(".gz").strip_suffix(".metadata.json")?.trim_end_matches(".gz"))
}

fn is_uuid(text: &str) -> bool {
    text.len() == 36 && text.split('-').map(str::len).eq([8, 4, 4, 4, 12])
}

/// Recognises Iceberg metadata outside a `metadata` directory. Only the names that Iceberg's own writers choose count,
/// because other programs name files `*.metadata.json` too.
fn iceberg_elsewhere(name: &str) -> Option<Role> {
    let stem = iceberg_stem(name)?;
    let is_usual =
        is_uuid(stem) || stem.split_once('-').is_some_and(|(_, rest)| is_uuid(rest)) || stem.starts_with('v');
    if is_usual { iceberg(name) } else { None }
}

/// The role of a file in Hudi's timeline, judged by its name. Only completed actions (instants) are commits.
///
/// The version is the last time in the name. From Hudi 1.0 on, that is the time of completion, which follows the time
/// of the request.
fn hudi(name: &str) -> Option<Role> {
    const DIGITS: usize = 36;
    let (times, action) = name.split_once('.')?;
    let time = times.rsplit('_').next().filter(|time| (1..=DIGITS).contains(&time.len()))?;
    // Hudi compares instants as text, and appends digits to form the instants of compactions. Padding with zeros at the
    // end keeps that order.
    let time = format!("{time:0<DIGITS$}").parse().ok()?;
    (action != "inflight" && action.bytes().all(|byte| byte.is_ascii_lowercase())).then_some(Role::Log(time))
}

/// The directory and the request time of a file in Hudi's timeline. A completed instant shares both with its
/// `.requested` and `.inflight` files.
pub(crate) fn hudi_request(path: &RelativePath) -> (&str, &str) {
    let (directory, name) = split_last(path.as_str());
    (directory, name.split(['.', '_']).next().unwrap_or(name))
}

/// The role of a file in a Lance table's `_versions` directory, judged by its name.
fn lance(name: &str) -> Option<Role> {
    if name == "latest_version_hint.json" {
        return Some(Role::Pointer);
    }
    let digits = name.strip_suffix(".manifest")?;
    let number: u64 = digits.parse().ok()?;
    // In Lance's newer naming scheme, which has 20 digits, the number counts down from `u64::MAX`.
    Some(Role::Snapshot(Reverse(if digits.len() == 20 { u64::MAX - number } else { number })))
}

pub(crate) struct Commit {
    /// The directory of its table.
    pub(crate) table: RelativePath,
    pub(crate) format: &'static Format,
    pub(crate) role: Role,
}

impl Commit {
    /// Recognises a table's commit file by its path, trying each known format. Returns `None` for other files. It must
    /// be cheap, because it runs for every listed file.
    pub(crate) fn at(path: &RelativePath) -> Option<Self> {
        let (directory, name) = split_last(path.as_str());
        let (above, parent) = split_last(directory);
        let (top, grandparent) = split_last(above);
        for format in &FORMATS {
            for pattern in format.directories {
                let table = match **pattern {
                    [] => directory,
                    [only] if only == parent => above,
                    [outer, inner] if outer == grandparent && (inner == "*" || inner == parent) => top,
                    _ => continue,
                };
                if let Some(role) = (format.role)(name) {
                    return Some(Self { table: table_path(table), format, role });
                }
            }
        }
        None
    }
}

fn split_last(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

/// The directory of the table, if the path is a commit that creates a version.
pub fn table_of_commit(path: &RelativePath) -> Option<RelativePath> {
    Commit::at(path).filter(|commit| commit.role.version().is_some()).map(|commit| commit.table)
}

/// Parses a table's directory, which was cut from a valid path. The empty string yields the root.
pub(crate) fn table_path(directory: &str) -> RelativePath {
    RelativePath::parse(directory).unwrap_or_else(|_| RelativePath::root())
}

/// Whether a path below a table is a temporary file that a writer will rename. No commit names such a file.
pub(crate) fn is_temporary(below: &str) -> bool {
    below.split('/').any(|name| name == "_temporary" || name.starts_with(".tmp"))
        || below.ends_with(".tmp")
        || below.rsplit_once('#').is_some_and(|(_, number)| number.parse::<u32>().is_ok())
}
