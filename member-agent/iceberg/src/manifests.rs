//! Rewrites the files that a snapshot refers to: its manifest list, the manifests, and their position delete files.
//! Snapshots share these files, so each is written only once.

use std::collections::HashMap;

use apache_avro::types::Value;

use crate::avro::{self, AvroFile};
use crate::deletes::{self, PATH_FIELD};
use crate::files::{Error, Files, in_file};
use crate::paths::Mapping;

/// The value of a manifest entry's `status` field if its file has been removed from the table.
const DELETED: i64 = 2;
/// The value of a manifest entry's `content` field for a position delete file.
const POSITION_DELETES: i64 = 1;

#[derive(Clone, Copy)]
pub(crate) enum Kind {
    List,
    Manifest,
    Deletes,
}

/// The facts about a rewritten file that are needed to update the files that refer to it.
#[derive(Clone, Default)]
pub(crate) struct Rewritten {
    pub(crate) uri: String,
    /// The new file's size, or `None` if the file no longer exists.
    size: Option<i64>,
    /// How many bytes the rewriting added to the live delete files that this file refers to.
    pub(crate) growth: i64,
    /// The first and last path in a delete file.
    bounds: [String; 2],
}

pub(crate) struct Rewriter<'a> {
    files: &'a dyn Files,
    mapping: &'a Mapping<'a>,
    done: HashMap<String, Rewritten>,
}

impl<'a> Rewriter<'a> {
    pub(crate) fn new(files: &'a dyn Files, mapping: &'a Mapping<'a>) -> Self {
        Self { files, mapping, done: HashMap::new() }
    }

    /// Writes a copy of a manifest list, manifest or delete file whose paths point to the new location. The files that
    /// it refers to are rewritten first.
    ///
    /// If `is_needed` is false, missing files are tolerated, because they were missing at the source too. Results are
    /// cached, so make the calls with `is_needed` first: otherwise a cached result could hide that a needed file is
    /// missing.
    pub(crate) fn rewrite(&mut self, kind: Kind, uri: &str, is_needed: bool) -> Result<Rewritten, Error> {
        let path = self.mapping.path(uri)?;
        if let Some(earlier_result) = self.done.get(&path) {
            return Ok(earlier_result.clone());
        }
        if !self.exists(&path, is_needed)? {
            return Ok(Rewritten { uri: self.mapping.uri(&path), ..Rewritten::default() });
        }
        let old_data = self.files.read(&path)?;
        let new_path = self.mapping.rewritten(&path);
        let mut growth_bytes = 0_i64;
        let (data, bounds) = if matches!(kind, Kind::Deletes) {
            in_file(&path, deletes::rewrite(old_data, self.mapping))?
        } else {
            let mut file = in_file(&path, AvroFile::parse(&old_data))?;
            let rewrite_entry = if matches!(kind, Kind::List) { Self::list_entry } else { Self::manifest_entry };
            for record in &mut file.records {
                growth_bytes = growth_bytes.saturating_add(rewrite_entry(self, record, is_needed)?);
            }
            (in_file(&path, file.encode())?, Default::default())
        };
        let rewritten = Rewritten {
            uri: self.mapping.uri(&new_path),
            size: i64::try_from(data.len()).ok(),
            growth: growth_bytes,
            bounds,
        };
        self.files.write(&new_path, &path, data.into())?;
        self.done.insert(path, rewritten.clone());
        Ok(rewritten)
    }

    /// Whether a file exists. A missing file is an error if `is_needed`.
    fn exists(&self, path: &str, is_needed: bool) -> Result<bool, Error> {
        match self.files.exists(path)? {
            false if is_needed => Err(Error(format!("it needs {path}, which is not in the dataset"))),
            exists => Ok(exists),
        }
    }

    /// Rewrites one entry of a manifest list. Returns how many bytes its live delete files have grown.
    fn list_entry(&mut self, entry: &mut Value, is_needed: bool) -> Result<i64, Error> {
        let uri = avro::text(entry, "manifest_path").ok_or_else(|| lacks("manifest_path"))?;
        let manifest = self.rewrite(Kind::Manifest, &uri, is_needed)?;
        avro::set(entry, "manifest_path", manifest.uri);
        if let Some(size) = manifest.size {
            avro::set(entry, "manifest_length", size);
        }
        Ok(manifest.growth)
    }

    /// Rewrites one entry of a manifest. Returns how many bytes its file has grown, if that is a live delete file.
    fn manifest_entry(&mut self, entry: &mut Value, is_needed: bool) -> Result<i64, Error> {
        let is_live = avro::number(entry, "status") != Some(DELETED);
        let file = avro::field(entry, "data_file").ok_or_else(|| lacks("data_file"))?;
        let uri = avro::text(file, "file_path").ok_or_else(|| lacks("file_path"))?;
        let path = match self.mapping.path(&uri) {
            // A file that has left the table may lie outside the dataset. Its entry stays as it is.
            Err(_) if !is_live => return Ok(0),
            path => path?,
        };
        if let Some(Ok(new_uri)) = avro::text(file, "referenced_data_file").map(|uri| self.mapping.moved(&uri)) {
            avro::set(file, "referenced_data_file", new_uri);
        }
        // Other files than position deletes are not rewritten, so only their path changes.
        if avro::number(file, "content") != Some(POSITION_DELETES) {
            if is_needed && is_live {
                self.exists(&path, true)?;
            }
            avro::set(file, "file_path", self.mapping.uri(&path));
            return Ok(0);
        }
        // A position delete file is rewritten, so its path, size and statistics change.
        let deletes = self.rewrite(Kind::Deletes, &uri, is_needed && is_live)?;
        avro::set(file, "file_path", deletes.uri);
        let Some((size, old_size)) = deletes.size.zip(avro::number(file, "file_size_in_bytes")) else { return Ok(0) };
        avro::set(file, "file_size_in_bytes", size);
        // These two fields describe the layout of the old file.
        avro::clear(file, "column_sizes");
        avro::clear(file, "split_offsets");
        // Update the lowest and highest data file path, by which readers choose the delete files to apply.
        for (name, bound) in ["lower_bounds", "upper_bounds"].into_iter().zip(deletes.bounds) {
            let Some(Value::Array(pairs)) = avro::field(file, name) else { continue };
            for pair in pairs {
                if avro::number(pair, "key") == Some(PATH_FIELD) {
                    avro::set(pair, "value", Value::Bytes(bound.clone().into_bytes()));
                }
            }
        }
        Ok(if is_live { size.saturating_sub(old_size) } else { 0 })
    }
}

fn lacks(field: &str) -> Error {
    Error(format!("an entry in its manifests has no {field}"))
}
