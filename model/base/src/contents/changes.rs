//! The columns that differ between two versions.
//!
//! - A file that both versions have is compared with itself, and so is a table that is described by its log.
//! - Files that replace others of their table or partition in the same directory are compared with those, because
//!   writers such as Spark give each file a new name. So is a table that takes the place of a similar one.
//! - Any other new file adds the columns that its table did not have, and changes the types that it widens. It loses
//!   only columns that all earlier files had. A removed file takes away the columns that its table has no more.
//!
//! Invariants: nothing is reported of a file whose columns are unknown, and the note says so; the work and the result
//! are bounded, whatever the versions hold.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::files::{Holds, Lookup, name_and_extension, stored_columns};
use super::{Column, Contents, Dialect, Edition, Table};
use crate::helpers::text::count;
use crate::manifest::build::empty_tree;
use crate::manifest::hash::{BlockHash, Root};
use crate::manifest::path::RelativePath;
use crate::manifest::read::ReadError;
use crate::manifest::{Aspect, Change, Difference, Differences, Entry};

/// The maximum number of differing paths that are looked at. The same limit applies separately to columns.
const MAX_STEPS: usize = 2_000_000;
/// The maximum number of distinct pairs of old and new schemas.
const MAX_PAIRS: usize = 10_000;
/// The maximum size of the changes in bytes. Each counts with its text and `CHANGE_BYTES`.
pub const MAX_BYTES: usize = 4 << 20;
const CHANGE_BYTES: usize = 100;
/// How many of their first columns tell whether two tables are similar.
const SIMILARITY_COLUMNS: usize = 1000;

/// The positions of the two versions in an array.
const OLD: usize = 0;
const NEW: usize = 1;

/// A column that was added or removed, or whose type has changed, in one or more files of a table.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ColumnChange {
    /// The table's path, or the file's if only one file has changed in this way.
    pub table: String,
    pub column: String,
    /// `None` for a column that was removed.
    #[serde(rename = "type")]
    pub data_type: Option<String>,
    /// `None` for a column that was added.
    pub old_type: Option<String>,
    /// The number of files with this change. It is 0 for a table that is described by its log.
    pub files: u64,
    /// One of those files.
    pub example: String,
}

#[derive(Debug, Default)]
pub struct Comparison {
    /// The changes, ordered by table.
    pub changes: Vec<ColumnChange>,
    /// Why there may be further changes. Empty if there are none.
    pub gaps: Vec<String>,
}

/// Lists the columns that were added, removed or retyped between two versions, each of which is given by the root of
/// its manifest and its description. Without `old`, everything is new. `get` fetches a block of a manifest.
pub fn between(
    old: Option<(Root, &Contents)>,
    new: (Root, &Contents),
    get: impl Fn(&BlockHash) -> Option<Bytes>,
) -> Comparison {
    let (empty_root, empty_block) = empty_tree();
    let get = |hash: &BlockHash| if *hash == empty_root.block() { Some(empty_block.clone()) } else { get(hash) };
    let nothing = Contents::default();
    let (old_root, old) = old.unwrap_or((empty_root, &nothing));
    let (new_root, new) = new;
    if old.edition != Edition::CURRENT || new.edition != Edition::CURRENT {
        let gap = "a version was described by another release of Fluvial".to_owned();
        return Comparison { changes: Vec::new(), gaps: vec![gap] };
    }

    let mut sorted = SortedFiles {
        sides: [Side::new(old), Side::new(new)],
        open: Vec::new(),
        pairs: BTreeMap::new(),
        unknown: Files::default(),
    };
    let mut gaps = Vec::new();
    match sorted.add_all(Differences::new(old_root, new_root), &get) {
        Ok(true) => {}
        Ok(false) => gaps.push("too many files have changed".to_owned()),
        Err(error) => gaps.push(format!("the lists of files cannot be compared ({error})")),
    }
    if sorted.unknown.count > 0 {
        let files = count(sorted.unknown.count, "file that differs", "files that differ");
        gaps.push(format!("the columns are not known of {files}, such as {}", sorted.unknown.example));
    }

    let mut found = Found::default();
    for (pair, files) in &sorted.pairs {
        let [old, new] = [OLD, NEW].map(|side| sorted.sides[side].schemas_at(&pair[side]));
        let [old_columns, new_columns] = [&old, &new].map(|schemas| schemas.iter().flat_map(|schema| schema.columns));
        found.compare(new[0].table, old_columns, new_columns, files);
        found.check_delimited(&old, &new, files);
    }
    found.compare_joined(&sorted.sides);
    for (side, other) in [(NEW, old), (OLD, new)] {
        found.compare_unpaired(side, &sorted.sides[side].schemas, other);
    }
    found.compare_logged(old, new);
    found.finish(gaps)
}

/// Some files, by their number and one of their paths.
#[derive(Debug, Clone, Default)]
struct Files {
    count: u64,
    example: String,
}

impl Files {
    fn add(&mut self, count: u64, example: &str) {
        if self.count == 0 {
            example.clone_into(&mut self.example);
        }
        self.count += count;
    }
}

/// The files of one table that have the same columns.
struct Schema<'a> {
    table: &'a Table,
    columns: &'a [Column],
    files: u64,
    /// How many of the files the other version lacks.
    missing: u64,
    /// The missing files that have no replacement in the other version.
    unpaired: Files,
}

/// Groups schemas by the paths of their tables.
fn by_table<'a, 's>(schemas: &'s [Schema<'a>]) -> BTreeMap<&'a str, Vec<&'s Schema<'a>>> {
    let mut by_table: BTreeMap<&str, Vec<&Schema<'a>>> = BTreeMap::new();
    for schema in schemas {
        by_table.entry(schema.table.path.as_str()).or_default().push(schema);
    }
    by_table
}

/// One of the two versions.
struct Side<'a> {
    lookup: Lookup<'a>,
    /// Empty if the description contradicts itself, which leaves all columns unknown.
    schemas: Vec<Schema<'a>>,
}

impl<'a> Side<'a> {
    fn new(contents: &'a Contents) -> Self {
        let schemas = contents.files.schemas.iter().map(|schema| {
            let table = contents.tables.get(schema.table)?;
            let columns = schema.columns.as_deref().unwrap_or_else(|| stored_columns(table));
            Some(Schema { table, columns, files: schema.files, missing: 0, unpaired: Files::default() })
        });
        Self { lookup: Lookup::new(&contents.files), schemas: schemas.collect::<Option<_>>().unwrap_or_default() }
    }

    fn holds(&self, path: &RelativePath) -> Holds {
        match self.lookup.holds(path) {
            Holds::Schema(position) if position >= self.schemas.len() => Holds::Unknown,
            holds => holds,
        }
    }

    fn schemas_at(&self, positions: &[usize]) -> Vec<&Schema<'a>> {
        positions.iter().map(|position| &self.schemas[*position]).collect()
    }
}

/// The removed and the added files that may replace each other, by the positions of their schemas.
type Replacement = [BTreeMap<usize, Files>; 2];

/// The files of one directory that only one version has.
struct Directory<'a> {
    path: RelativePath,
    /// The files by their format and the path of their table. In a partition, that path is left empty.
    replacements: BTreeMap<(&'a str, &'a str), Replacement>,
    /// The extensions of the files whose columns are unknown.
    unknown_extensions: BTreeSet<String>,
}

/// Sorts the files that differ by what they are to be compared with.
struct SortedFiles<'a> {
    sides: [Side<'a>; 2],
    /// The directories in which further files may follow, each below the one before it.
    open: Vec<Directory<'a>>,
    /// The new files that are compared with old ones, by the positions of the old and of the new schemas.
    pairs: BTreeMap<[Vec<usize>; 2], Files>,
    unknown: Files,
}

impl<'a> SortedFiles<'a> {
    /// Adds the differences up to the limits. Returns whether those were all.
    fn add_all(
        &mut self,
        mut differences: Differences,
        get: &impl Fn(&BlockHash) -> Option<Bytes>,
    ) -> Result<bool, ReadError> {
        for _ in 0..MAX_STEPS {
            let Some(difference) = differences.next(get)? else {
                while let Some(directory) = self.open.pop() {
                    self.close(directory);
                }
                return Ok(true);
            };
            if self.pairs.len() >= MAX_PAIRS {
                break;
            } else if let Some(difference) = difference.ignoring_unknown_digests() {
                self.add(&difference);
            }
        }
        Ok(false)
    }

    fn add(&mut self, Difference { path, change }: &Difference) {
        let entries = match change {
            Change::Added(entry) => [None, Some(entry)],
            Change::Removed(entry) => [Some(entry), None],
            Change::Changed { what, .. } if *what == [Aspect::Mode] => return,
            Change::Changed { before, after, .. } => [Some(before), Some(after)],
        };
        let holds =
            [OLD, NEW].map(|side| matches!(entries[side], Some(Entry::File(_))).then(|| self.sides[side].holds(path)));
        match holds {
            [None | Some(Holds::NoTable), None | Some(Holds::NoTable)] => {}
            [Some(Holds::Schema(old)), Some(Holds::Schema(new))] => {
                self.pairs.entry([vec![old], vec![new]]).or_default().add(1, path.as_str());
            }
            [Some(Holds::Schema(position)), None] => self.add_missing(OLD, position, path),
            [None, Some(Holds::Schema(position))] => self.add_missing(NEW, position, path),
            // A file that holds a table in only one version is among these. It may be empty in the other.
            _ => {
                self.unknown.add(1, path.as_str());
                let [_, extension] = name_and_extension(path);
                let extensions = &mut self.directory_of(path).unknown_extensions;
                if extensions.len() < MAX_PAIRS {
                    extensions.insert(extension.to_owned());
                }
            }
        }
    }

    /// Adds a file that only the version `side` has, with the position of its schema.
    fn add_missing(&mut self, side: usize, position: usize, path: &RelativePath) {
        let table = self.sides[side].schemas[position].table;
        let directory = self.directory_of(path);
        // A partition that has lost most of its columns becomes a table of its own, but is still the same partition.
        let is_partition = directory.path.name().is_some_and(|name| name.contains('='));
        let key = (table.format.as_str(), if is_partition { "" } else { table.path.as_str() });
        directory.replacements.entry(key).or_default()[side].entry(position).or_default().add(1, path.as_str());
    }

    /// Opens the directory of `file`, and closes those that lie behind it.
    fn directory_of(&mut self, file: &RelativePath) -> &mut Directory<'a> {
        let path = file.parent().unwrap_or_else(RelativePath::root);
        while let Some(directory) = self.open.pop_if(|directory| path.strip_prefix(&directory.path).is_none()) {
            self.close(directory);
        }
        if self.open.last().is_none_or(|directory| directory.path != path) {
            self.open.push(Directory { path, replacements: BTreeMap::new(), unknown_extensions: BTreeSet::new() });
        }
        self.open.last_mut().expect("the directory is open")
    }

    /// If a directory has lost the files of one table and gained those of one other, and the two share at least half of
    /// their column names, makes them one replacement. A table's path changes with the name of its only file.
    fn join_renamed(&self, replacements: &mut BTreeMap<(&'a str, &'a str), Replacement>) {
        let only_in = |side: usize| {
            let mut one_sided = replacements.iter().filter(|(_, replacement)| replacement[1 - side].is_empty());
            let (key, replacement) = one_sided.next()?;
            let columns = replacement[side].keys().flat_map(|position| self.sides[side].schemas[*position].columns);
            let names = BTreeSet::from_iter(columns.take(SIMILARITY_COLUMNS).map(|column| column.name.as_str()));
            one_sided.next().is_none().then_some((*key, names))
        };
        let (Some((old_key, old_names)), Some((new_key, new_names))) = (only_in(OLD), only_in(NEW)) else { return };
        let is_similar = 2 * old_names.intersection(&new_names).count() >= old_names.len().max(new_names.len());
        if is_similar
            && old_key.0 == new_key.0
            && let Some([removed, _]) = replacements.remove(&old_key)
        {
            replacements.entry(new_key).or_default()[OLD] = removed;
        }
    }

    /// Pairs the removed files of a directory with the added ones that replace them.
    fn close(&mut self, directory: Directory<'a>) {
        let Directory { mut replacements, unknown_extensions, .. } = directory;
        self.join_renamed(&mut replacements);
        // A file whose columns are unknown may have those that the others of its kind lack.
        let is_like_unknown = |files: &Files| {
            let Ok(example) = RelativePath::parse(&files.example) else { return true };
            unknown_extensions.contains(name_and_extension(&example)[1])
        };
        for replacement in replacements.into_values() {
            let is_paired = replacement.iter().all(|side| !side.is_empty() && !side.values().any(is_like_unknown));
            for (side, by_schema) in self.sides.iter_mut().zip(&replacement) {
                for (position, files) in by_schema {
                    let schema = &mut side.schemas[*position];
                    schema.missing += files.count;
                    if !is_paired {
                        schema.unpaired.add(files.count, &files.example);
                    }
                }
            }
            if is_paired {
                let pair = [OLD, NEW].map(|side| Vec::from_iter(replacement[side].keys().copied()));
                let paired_files = self.pairs.entry(pair).or_default();
                replacement[NEW].values().for_each(|files| paired_files.add(files.count, &files.example));
            }
        }
    }
}

/// The names of some columns in the order in which they first appear, each with all its types.
fn types_by_name<'a>(columns: impl Iterator<Item = &'a Column>) -> Vec<(&'a str, BTreeSet<&'a str>)> {
    let mut types: Vec<(&str, BTreeSet<&str>)> = Vec::new();
    let mut positions = BTreeMap::new();
    for column in columns {
        let position = *positions.entry(column.name.as_str()).or_insert(types.len());
        if position == types.len() {
            types.push((column.name.as_str(), BTreeSet::new()));
        }
        types[position].1.insert(column.data_type.as_str());
    }
    types
}

/// The changes found so far.
#[derive(Default)]
struct Found<'a> {
    changes: Vec<(&'a Table, ColumnChange)>,
    /// The position of each change, by its table's path, its column, and its old and new type.
    positions: BTreeMap<(&'a str, &'a str, [Option<String>; 2]), usize>,
    bytes: usize,
    /// The number of columns that were looked at.
    steps: usize,
    /// A table that may have gained or lost columns, but of which too little is known.
    doubtful_table: Option<&'a str>,
    /// A delimited file that differs, and whose columns may not hold for all its rows.
    partly_read_file: Option<String>,
    /// A delimited file whose columns have changed places.
    reordered_file: Option<String>,
}

impl<'a> Found<'a> {
    const fn is_full(&self) -> bool {
        self.bytes > MAX_BYTES || self.steps > MAX_STEPS
    }

    /// Takes columns as long as the limit on the work allows.
    fn take(&mut self, columns: impl IntoIterator<Item = &'a Column>) -> Vec<&'a Column> {
        let taken = Vec::from_iter(columns.into_iter().take((MAX_STEPS + 1).saturating_sub(self.steps)));
        self.steps += taken.len();
        taken
    }

    /// Records each column that was added or removed in `files`, or that has a new type there.
    fn compare(
        &mut self,
        table: &'a Table,
        old: impl IntoIterator<Item = &'a Column>,
        new: impl IntoIterator<Item = &'a Column>,
        files: &Files,
    ) {
        let mut old_types = BTreeMap::from_iter(types_by_name(self.take(old).into_iter()));
        for (name, types) in types_by_name(self.take(new).into_iter()) {
            let old = old_types.remove(name);
            if old.as_ref().is_none_or(|old| !types.is_subset(old)) {
                self.add(table, name, [old, Some(types)], files);
            }
        }
        for (name, types) in old_types {
            self.add(table, name, [Some(types), None], files);
        }
    }

    /// Records that a column of `files` has changed between these types, and sums that up with equal changes.
    fn add(&mut self, table: &'a Table, name: &'a str, types: [Option<BTreeSet<&str>>; 2], files: &Files) {
        if self.is_full() {
            return;
        }
        let types = types.map(|types| types.map(|types| Vec::from_iter(types).join(" or ")));
        let position = *self.positions.entry((table.path.as_str(), name, types.clone())).or_insert(self.changes.len());
        if position == self.changes.len() {
            let type_bytes: usize = types.iter().flatten().map(String::len).sum();
            self.bytes += CHANGE_BYTES + table.path.len() + name.len() + type_bytes + files.example.len();
            let [old_type, data_type] = types;
            let change = ColumnChange {
                table: table.path.clone(),
                column: name.to_owned(),
                data_type,
                old_type,
                files: 0,
                example: files.example.clone(),
            };
            self.changes.push((table, change));
        }
        self.changes[position].1.files += files.count;
    }

    /// Notes what a list of changes cannot tell about delimited `files`, whose readers may go by a column's position.
    fn check_delimited(&mut self, old: &[&Schema<'a>], new: &[&Schema<'a>], files: &Files) {
        let table = new[0].table;
        if !table.dialect.as_ref().is_some_and(Dialect::is_delimited) {
            return;
        }
        if table.rows_estimated || old[0].table.rows_estimated {
            self.partly_read_file.get_or_insert_with(|| files.example.clone());
        }
        let old_columns = self.take(old[0].columns).into_iter().enumerate();
        let old_positions = BTreeMap::from_iter(old_columns.map(|(position, column)| (column.name.as_str(), position)));
        let new_columns = self.take(new[0].columns).into_iter();
        if !new_columns.filter_map(|column| old_positions.get(column.name.as_str())).is_sorted() {
            self.reordered_file.get_or_insert_with(|| files.example.clone());
        }
    }

    /// Compares the unpaired new files of each table with the files that it had before. Records the columns that they
    /// lack although all earlier files had them, and the types with which they have changed those of the table.
    fn compare_joined(&mut self, sides: &[Side<'a>; 2]) {
        let old_by_table = by_table(&sides[OLD].schemas);
        for schema in sides[NEW].schemas.iter().filter(|schema| schema.unpaired.count > 0) {
            let table = schema.table;
            let earlier = old_by_table.get(table.path.as_str());
            let Some(earlier) = earlier.filter(|earlier| earlier[0].table.format == table.format) else { continue };
            if self.is_full() {
                return;
            }
            let mut holders: BTreeMap<&str, usize> = BTreeMap::new();
            for column in self.take(earlier.iter().flat_map(|schema| schema.columns)) {
                *holders.entry(column.name.as_str()).or_default() += 1;
            }
            let [own_types, table_types] = [schema.columns, table.columns.as_slice()].map(|columns| {
                let columns = self.take(columns).into_iter();
                BTreeMap::from_iter(columns.map(|column| (column.name.as_str(), column.data_type.as_str())))
            });
            let old_table = earlier[0].table;
            for column in self.take(&old_table.columns).into_iter().filter(|column| column.partition.is_none()) {
                let (name, old_type) = (column.name.as_str(), column.data_type.as_str());
                // A column that the whole table has lost is reported of the removed files.
                let Some(table_type) = table_types.get(name).copied() else { continue };
                let own_type = own_types.get(name).copied();
                let has_changed = match own_type {
                    None => holders.get(name) == Some(&earlier.len()),
                    Some("null") => false,
                    Some(own) => table_type != old_type && old_type.split(" or ").all(|old| old != own),
                };
                if has_changed && old_table.unread_files > 0 {
                    self.doubtful_table = Some(table.path.as_str());
                } else if has_changed {
                    let types = [Some(old_type), own_type].map(|one| one.map(|one| BTreeSet::from([one])));
                    self.add(table, name, types, &schema.unpaired);
                }
            }
        }
    }

    /// Records the columns that came or went with the unpaired files of the version `side`: those that no other file of
    /// their table has, nor the table with that path in the `other` version.
    fn compare_unpaired(&mut self, side: usize, schemas: &[Schema<'a>], other: &'a Contents) {
        for schemas in
            by_table(schemas).values().filter(|schemas| schemas.iter().any(|schema| schema.unpaired.count > 0))
        {
            let table = schemas[0].table;
            let other_table = find(other, table);
            let partition_columns = Vec::from_iter(table.columns.iter().filter(|column| column.partition.is_some()));
            let mut kept = self.take(other_table.into_iter().flat_map(|other_table| &other_table.columns));
            for schema in schemas.iter().filter(|schema| schema.files > schema.missing) {
                kept.extend(self.take(schema.columns.iter().chain(partition_columns.iter().copied())));
            }
            let kept_names = BTreeSet::from_iter(kept.into_iter().map(|column| column.name.as_str()));
            let known_files = schemas.iter().map(|schema| schema.files).fold(0, u64::saturating_add);
            let is_known = table.unread_files == 0
                && table.files.is_none_or(|files| files == known_files)
                && other_table.is_none_or(|other| other.unread_files == 0 && !other.columns_uncertain);

            for schema in schemas.iter().filter(|schema| schema.unpaired.count > 0) {
                let mut columns = [Vec::new(), Vec::new()];
                columns[side] = self.take(schema.columns.iter().chain(partition_columns.iter().copied()));
                columns[side].retain(|column| !kept_names.contains(column.name.as_str()));
                if is_known {
                    let [old, new] = columns;
                    self.compare(table, old, new, &schema.unpaired);
                } else if !columns[side].is_empty() {
                    self.doubtful_table = Some(table.path.as_str());
                }
            }
        }
    }

    /// Compares each Delta or Iceberg table with itself. Where its columns are unknown, so are those of its files.
    fn compare_logged(&mut self, old: &'a Contents, new: &'a Contents) {
        let logged = |contents: &'a Contents| contents.tables.iter().filter(|table| table.has_log());
        let gone = logged(old).filter(|table| find(new, table).is_none());
        for table in logged(new).chain(gone) {
            let [old_columns, new_columns] = [old, new].map(|contents| match find(contents, table) {
                Some(found) => (!found.columns_uncertain).then_some(found.columns.as_slice()),
                None => (!may_leave_out(contents, &table.path)).then_some(&[][..]),
            });
            match old_columns.zip(new_columns) {
                Some((old_columns, new_columns)) => self.compare(table, old_columns, new_columns, &Files::default()),
                None if old_columns.is_some() || new_columns.is_some() => {
                    self.doubtful_table = Some(table.path.as_str());
                }
                None => {}
            }
        }
    }

    fn finish(mut self, mut gaps: Vec<String>) -> Comparison {
        if let Some(path) = self.doubtful_table {
            gaps.push(format!("not all columns are known of the table {}", if path.is_empty() { "/" } else { path }));
        }
        if let Some(path) = &self.partly_read_file {
            gaps.push(format!("later rows may have other columns or types in files such as {path}"));
        }
        if let Some(path) = &self.reordered_file {
            gaps.push(format!("it leaves out the order of the columns, which has changed in files such as {path}"));
        }
        if self.is_full() {
            gaps.push("there are too many columns".to_owned());
        }
        for (table, change) in &mut self.changes {
            if change.files == 1 && table.files != Some(1) {
                change.table.clone_from(&change.example);
            }
        }
        let mut changes = Vec::from_iter(self.changes.into_iter().map(|(_, change)| change));
        changes.sort_by(|one, other| one.table.cmp(&other.table));
        Comparison { changes, gaps }
    }
}

/// Finds the table with the path and format of `table`.
fn find<'a>(contents: &'a Contents, table: &Table) -> Option<&'a Table> {
    let position = contents.tables.binary_search_by(|other| other.path.cmp(&table.path)).ok()?;
    Some(&contents.tables[position]).filter(|other| other.format == table.format)
}

/// Whether a version may have a table at `path` although its description does not list one.
fn may_leave_out(contents: &Contents, path: &str) -> bool {
    contents.unnamed_paths() > 0 || contents.skipped.iter().any(|skipped| skipped.path == path)
}
