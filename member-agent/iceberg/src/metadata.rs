//! Finds a table's current metadata file without asking its catalog, and writes the next metadata file, which refers to
//! the new location.

use std::collections::{BTreeSet, HashMap};
use std::io::{Read as _, Write as _};

use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;
use serde_json::{Value, json};

use crate::files::{Error, Files, Parsed, in_file, split_name};
use crate::manifests::{Kind, Rewriter};
use crate::paths::{Mapping, below};

/// The table property that names the metadata file which was relocated. Later commits inherit it, so a second run sees
/// that there is nothing to do.
const RELOCATED_FROM: &str = "fluvial.relocated-from";
const PATH_PROPERTIES: [&str; 4] =
    ["write.data.path", "write.metadata.path", "write.object-storage.path", "write.folder-storage.path"];
/// The maximum number of metadata files in a directory that are relocated when it is unclear which one is current.
const MAX_CANDIDATES: usize = 4;
const MAX_JSON_BYTES: u64 = 512 << 20;

/// The result of relocating a table: the metadata file that describes it at its new location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Relocated {
    /// The URI of the metadata file to register.
    pub metadata: String,
    /// The name of the metadata file from which the new one was made.
    pub from: String,
}

struct Metadata<'a> {
    path: &'a str,
    json: Value,
    is_compressed: bool,
}

impl<'a> Metadata<'a> {
    /// Parses a metadata file, which may be compressed with gzip. Fails if it names no table location.
    fn parse(path: &'a str, data: &[u8]) -> Parsed<Self> {
        let is_compressed = data.starts_with(&[0x1f, 0x8b]);
        let mut plain = Vec::new();
        if is_compressed {
            MultiGzDecoder::new(data).take(MAX_JSON_BYTES).read_to_end(&mut plain)?;
        }
        let json: Value = serde_json::from_slice(if is_compressed { &plain } else { data })?;
        if !json["location"].is_string() {
            return Err("it has no location".into());
        }
        Ok(Self { path, json, is_compressed })
    }

    fn encode(&self) -> Parsed<Vec<u8>> {
        let plain = serde_json::to_vec(&self.json)?;
        if !self.is_compressed {
            return Ok(plain);
        }
        let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::default());
        encoder.write_all(&plain)?;
        Ok(encoder.finish()?)
    }

    /// The URI of the directory to which this metadata file was originally written.
    fn directory(&self) -> String {
        let usual = || format!("{}/metadata", self.json["location"].as_str().unwrap_or_default());
        self.json["properties"]["write.metadata.path"].as_str().map_or_else(usual, str::to_owned)
    }
}

/// Whether a name has the form `UUID.metadata.json`, whose leading digits are not a version number.
fn is_unnumbered(name: &str) -> bool {
    name.split('.').next().is_some_and(|stem| stem.split('-').map(str::len).eq([8, 4, 4, 4, 12]))
}

/// Splits a metadata file's name into prefix, version number and rest: `v7.metadata.json` gives `("v", 7,
/// ".metadata.json")`. A name without a number has version 0.
fn split_version(name: &str) -> (&str, u64, &str) {
    if is_unnumbered(name) {
        return ("", 0, name);
    }
    let (prefix, rest) = name.split_at(usize::from(name.starts_with('v')));
    let (digits, rest) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len()));
    (prefix, digits.parse().unwrap_or(0), rest)
}

/// The version number in the name of a metadata file, or 0 if it has none.
fn version(path: &str) -> u64 {
    split_version(split_name(path).1).1
}

/// Identifies the table that a directory of metadata files belongs to. Comparing the identities of two directories
/// shows whether a table has moved its metadata from one to the other (with the property `write.metadata.path`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    uuid: String,
    /// The directory to which the newest metadata file was originally written. A plain copy of a table has the same
    /// value.
    written_to: String,
    updated_ms: i64,
}

impl Identity {
    /// Whether the same table has newer metadata in another directory, which `other` describes.
    pub fn is_superseded_by(&self, other: &Self) -> bool {
        let is_same_directory = || below(&self.written_to, &other.written_to).as_deref() == Some("");
        self.uuid == other.uuid && self.updated_ms < other.updated_ms && !is_same_directory()
    }
}

/// The identity of the table with these metadata files, or `None` if the highest-numbered file is not table metadata.
pub fn identify(files: &dyn Files, paths: &[String]) -> Result<Option<Identity>, Error> {
    let Some(path) = paths.iter().max_by_key(|path| version(path)) else { return Ok(None) };
    Ok(Metadata::parse(path, &files.read(path)?).ok().map(|metadata| Identity {
        uuid: metadata.json["table-uuid"].as_str().unwrap_or(path).to_owned(),
        written_to: metadata.directory(),
        updated_ms: metadata.json["last-updated-ms"].as_i64().unwrap_or_default(),
    }))
}

/// Relocates a table into the dataset at the URI `root`. `paths` are the table's metadata files.
///
/// The result is empty if the table has always been at that location. It has several entries, the most recent first, if
/// only the catalog can tell which file is current: after a commit that lost a race, or if the table was created again
/// in the same directory.
///
/// # Errors
/// If the table cannot be relocated. No metadata file refers to the files that were written before the error.
pub fn relocate(files: &dyn Files, paths: &[String], root: &str) -> Result<Vec<Relocated>, Error> {
    let (candidates, mut relocated) = find_candidates(files, paths, root)?;
    let mut next_version = paths.iter().map(|path| version(path)).max().unwrap_or(0);
    // Write the oldest candidate first, so that the newest gets the highest version, which some readers treat as
    // current.
    for metadata in candidates.into_iter().rev() {
        if relocated.iter().all(|done| done.from != split_name(metadata.path).1) {
            next_version = next_version.saturating_add(1);
            relocated.insert(0, rewrite(files, metadata, next_version, root)?);
        }
    }
    if let Some((newest, any_path)) = relocated.first().zip(paths.first()) {
        update_hint(files, split_name(any_path).0, split_name(&newest.metadata).1)?;
    }
    Ok(relocated)
}

/// Reads a table's metadata files, from the highest version down, to decide what must be relocated to `root`.
///
/// Returns the files that may be current at the old location, newest first, and the results of earlier relocations,
/// each with its latest metadata file. Both lists are empty if the table has always been at `root`.
fn find_candidates<'a>(
    files: &dyn Files,
    paths: &'a [String],
    root: &str,
) -> Result<(Vec<Metadata<'a>>, Vec<Relocated>), Error> {
    let mut paths: Vec<&String> = paths.iter().collect();
    paths.sort_by_key(|path| std::cmp::Reverse((version(path), *path)));
    let mut candidates = Vec::<Metadata<'a>>::new();
    let mut relocations = Vec::<Relocated>::new();
    // Track the files that appear in a later file's metadata log, and the highest version seen for each table uuid.
    let mut superseded_names = BTreeSet::new();
    let mut highest_rank_by_table = HashMap::new();
    // Without version numbers any file may be the current one, so all files are read.
    let has_numbers = paths.iter().all(|path| !is_unnumbered(split_name(path).1));
    let rank = |path: &str| if has_numbers { version(path) } else { 0 };
    for same_version in paths.chunk_by(|one, other| rank(one) == rank(other)) {
        for &path in same_version {
            let (directory, name) = split_name(path);
            // Once there is a candidate, read only files that share their version with another and are not superseded.
            if !candidates.is_empty() && (same_version.len() == 1 || superseded_names.contains(name)) {
                continue;
            }
            let metadata = match in_file(path, Metadata::parse(path, &files.read(path)?)) {
                // Skip an unreadable file if a newer candidate exists: a writer that crashed left it behind, and
                // another writer committed that version.
                Err(_) if candidates.iter().any(|candidate| version(candidate.path) > version(path)) => continue,
                metadata => metadata?,
            };
            let json = &metadata.json;
            let written_directory = metadata.directory();
            // This file was written at the new location, by a relocation or because the table was always there.
            if below(root, &written_directory).as_deref() == directory.strip_suffix('/') {
                match json["properties"][RELOCATED_FROM].as_str() {
                    None if candidates.is_empty() && relocations.is_empty() => return Ok((candidates, relocations)),
                    Some(original_name) if relocations.iter().all(|relocation| relocation.from != original_name) => {
                        relocations.push(Relocated {
                            metadata: format!("{written_directory}/{name}"),
                            from: original_name.to_owned(),
                        });
                    }
                    _ => {}
                }
                continue;
            }
            // This file is from the old location. It is a candidate if it has the highest version of its table.
            let log = json["metadata-log"].as_array().into_iter().flatten();
            superseded_names
                .extend(log.filter_map(|entry| Some(split_name(entry["metadata-file"].as_str()?).1.to_owned())));
            let highest_rank = *highest_rank_by_table.entry(json["table-uuid"].to_string()).or_insert(rank(path));
            if rank(path) == highest_rank {
                candidates.push(metadata);
                candidates.sort_by_key(|candidate| std::cmp::Reverse(candidate.json["last-updated-ms"].as_i64()));
                candidates.truncate(MAX_CANDIDATES);
            }
        }
    }
    // A file that another file's metadata log lists cannot be current.
    candidates.retain(|candidate| !superseded_names.contains(split_name(candidate.path).1));
    // Discard a relocation if the file that it was made from has been superseded. That happens when a cutover is undone
    // and the table at the source gets further commits.
    relocations.retain(|relocation| !superseded_names.contains(&relocation.from));
    // If the original of a relocated file has been cleaned up, do not mistake older files for the current one.
    let lacks_original = |relocation: &&Relocated| paths.iter().all(|path| split_name(path).1 != relocation.from);
    let newest_missing_original =
        relocations.iter().filter(lacks_original).map(|relocation| version(&relocation.from)).max();
    candidates.retain(|candidate| Some(version(candidate.path)) > newest_missing_original);
    Ok((candidates, relocations))
}

/// The elements of the array `json[key]`, or none if that is not an array.
fn items<'a>(json: &'a mut Value, key: &str) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    json.get_mut(key).and_then(Value::as_array_mut).into_iter().flatten()
}

/// Rewrites the snapshots of one metadata file for the dataset at `root`, and then writes the updated metadata as a new
/// file with the number `version`.
fn rewrite(files: &dyn Files, mut metadata: Metadata<'_>, version: u64, root: &str) -> Result<Relocated, Error> {
    let old_directory_uri = metadata.directory();
    let (directory, name) = split_name(metadata.path);
    let mapping = Mapping::new(&old_directory_uri, directory, root);
    let json = &mut metadata.json;
    if !matches!(json["format-version"].as_u64(), Some(1 | 2)) {
        return Err(Error(format!("it has format version {}, and only 1 and 2 are supported", json["format-version"])));
    }
    // Move the URIs of the table's location, its statistics files and its path properties.
    let move_uri = |value: Option<&mut Value>| match value {
        Some(Value::String(uri)) => mapping.moved(uri).map(|new_uri| *uri = new_uri),
        _ => Ok(()),
    };
    move_uri(json.get_mut("location"))?;
    for key in ["statistics", "partition-statistics"] {
        items(json, key).try_for_each(|file| move_uri(file.get_mut("statistics-path")))?;
    }
    let mut properties = json["properties"].as_object().cloned().unwrap_or_default();
    PATH_PROPERTIES.into_iter().try_for_each(|key| move_uri(properties.get_mut(key)))?;
    properties.insert(RELOCATED_FROM.to_owned(), json!(name));
    json["properties"] = properties.into();
    // Clear the metadata log: its files refer to the old location, and a purge of the table would follow them there.
    // Time travel does not need it, because it uses the snapshots and the snapshot log.
    json["metadata-log"] = json!([]);
    rewrite_snapshots(&mut Rewriter::new(files, &mapping), json)?;

    // Name the new file in the style of the old one, with the new version number.
    let (prefix, _, suffix) = split_version(name);
    let path = if is_unnumbered(name) {
        format!("{directory}{version:05}-{name}")
    } else if prefix.is_empty() {
        format!("{directory}{version:05}{suffix}")
    } else {
        format!("{directory}{prefix}{version}{suffix}")
    };
    files.write(&path, metadata.path, in_file(metadata.path, metadata.encode())?.into())?;
    Ok(Relocated { metadata: mapping.uri(&path), from: name.to_owned() })
}

/// Rewrites the manifest lists and manifests of all snapshots, and updates their URIs and size totals in `json`.
fn rewrite_snapshots(rewriter: &mut Rewriter<'_>, json: &mut Value) -> Result<(), Error> {
    let refs = json["refs"].as_object().into_iter().flatten().map(|(_, reference)| &reference["snapshot-id"]);
    let needed_snapshot_ids: Vec<Value> = refs.chain([&json["current-snapshot-id"]]).cloned().collect();
    // The current snapshot and those of branches and tags must be complete. Rewrite them first, so that a result cached
    // for an older snapshot cannot hide a missing file.
    for is_needed in [true, false] {
        for snapshot in items(json, "snapshots")
            .filter(|snapshot| needed_snapshot_ids.contains(&snapshot["snapshot-id"]) == is_needed)
        {
            // Early writers of format 1 have no manifest lists.
            for manifest in items(snapshot, "manifests") {
                *manifest =
                    rewriter.rewrite(Kind::Manifest, manifest.as_str().unwrap_or_default(), is_needed)?.uri.into();
            }
            let Some(Value::String(uri)) = snapshot.get_mut("manifest-list") else { continue };
            let list = rewriter.rewrite(Kind::List, uri, is_needed)?;
            *uri = list.uri;
            if let Some(Value::String(total)) = snapshot.pointer_mut("/summary/total-files-size")
                && let Ok(bytes) = total.parse::<i64>()
            {
                *total = bytes.saturating_add(list.growth).to_string();
            }
        }
    }
    Ok(())
}

/// Updates the version hint of a table without a catalog to the metadata file `name`, keeping the hint's existing
/// format.
fn update_hint(files: &dyn Files, directory: &str, name: &str) -> Result<(), Error> {
    let path = format!("{directory}version-hint.text");
    if !files.exists(&path)? {
        return Ok(());
    }
    let old_hint = String::from_utf8_lossy(&files.read(&path)?).trim().to_owned();
    // Never lower the hint. It may be a bare number, a full file name, or a name without its extension.
    let (prefix, number, _) = split_version(name);
    if version(&old_hint) >= number {
        return Ok(());
    }
    let new_hint = if prefix == "v" && old_hint.parse::<u64>().is_ok() {
        number.to_string()
    } else if old_hint.ends_with(".metadata.json") {
        name.to_owned()
    } else {
        name.trim_end_matches(".metadata.json").to_owned()
    };
    // Hadoop refuses a local file whose checksum is out of date.
    files.remove(&format!("{directory}.version-hint.text.crc"))?;
    files.write(&path, &path, new_hint.into())
}
