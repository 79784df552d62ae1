//! Makes tables of files. Pure, apart from the function that loads a schema.
//!
//! A table is the highest directory below which all files of one format have the same column names. In a directory with
//! several such sets of names, each set is a table, and so is each subdirectory. Directories that name partitions or
//! dates count as part of the directory above them.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::contents::{Column, PartitionRange, Skipped, Table};
use fluvial_base::helpers::text::count;

use crate::cache::{Schema, State};
use crate::file_names::{series, why_unsupported};
use crate::formats::{Caveat, Caveats, Format, NULL, Rows, merge_types, shown_type, text_type, wider};
use crate::layout::{Place, ancestors};
use crate::partition_ranges;

/// The maximum number of `Part`s in memory. Files that would need another one are counted as skipped.
const MAX_PARTS: usize = 50_000;
/// The maximum number of skipped files that are listed with a reason. Further ones are only counted.
pub(crate) const MAX_SKIPPED: usize = 1000;
/// The maximum size of the paths and reasons of the listed files, in bytes.
const MAX_SKIPPED_BYTES: usize = 256 << 10;
/// The maximum number of distinct schemas that are merged into a table's columns.
const MAX_SCHEMAS: usize = 1000;
/// The maximum number of shapes (sets of column names) that are compared in a partitioned directory. It also limits a
/// table's partition columns.
const MAX_SHAPES: usize = 32;

/// Files that belong to one table.
#[derive(Debug, Default)]
struct Part {
    files: u64,
    bytes: u64,
    /// The number of rows in the files whose row count is known. The next two fields are the size and number of those
    /// files.
    rows: u64,
    counted_bytes: u64,
    counted_files: u64,
    has_estimates: bool,
    skipped_files: u64,
    /// The number of `files` that the budget did not reach.
    unread_files: u64,
    /// A limit has left out schemas or partition columns.
    lacks_columns: bool,
    /// The ids of the schemas, in the order of their first files.
    schemas: Vec<i64>,
    first_path: String,
    last_path: String,
    partitions: u64,
    last_partition: String,
    partition_columns: Vec<Column>,
}

impl Part {
    /// Counts a file, and its partition if that differs from the previous file's. Files must come in path order.
    fn add_file(&mut self, path: &str, size: u64, place: &Place<'_>) {
        self.files += 1;
        self.bytes += size;
        if self.first_path.is_empty() {
            path.clone_into(&mut self.first_path);
        }
        path.clone_into(&mut self.last_path);
        if place.partition != self.last_partition && place.values().next().is_some() {
            self.partitions += 1;
            place.partition.clone_into(&mut self.last_partition);
            for (name, value) in place.values() {
                let data_type = value.as_deref().map_or(NULL, text_type);
                let mut range = PartitionRange::default();
                if let Some(value) = &value {
                    partition_ranges::widen(&mut range, value);
                }
                self.add_partition_column(Column { partition: Some(range), ..Column::new(name, data_type) });
            }
        }
    }

    /// Adds a partition column. If one of that name exists, widens its type and its range of values instead.
    fn add_partition_column(&mut self, new: Column) {
        let Some(existing) = self.partition_columns.iter_mut().find(|existing| existing.name == new.name) else {
            // Limit the number of columns, because any directory with `=` in its name looks like a partition.
            let has_room = self.partition_columns.len() < MAX_SHAPES;
            self.lacks_columns |= !has_room;
            return self.partition_columns.extend(has_room.then_some(new));
        };
        existing.data_type = wider(&existing.data_type, &new.data_type).to_owned();
        for value in new.partition.into_iter().flat_map(|range| [range.first, range.last]).flatten() {
            partition_ranges::widen(existing.partition.get_or_insert_default(), &value);
        }
    }

    fn add_schema(&mut self, id: i64) {
        if !self.schemas.contains(&id) {
            let has_room = self.schemas.len() < MAX_SCHEMAS;
            self.lacks_columns |= !has_room;
            self.schemas.extend(has_room.then_some(id));
        }
    }

    /// Adds the counts, schemas and partition columns of `other`, and extends the range of paths to cover its files.
    fn merge(&mut self, other: Self) {
        self.files += other.files;
        self.bytes += other.bytes;
        self.rows = self.rows.saturating_add(other.rows);
        self.counted_bytes += other.counted_bytes;
        self.counted_files += other.counted_files;
        self.has_estimates |= other.has_estimates;
        self.skipped_files += other.skipped_files;
        self.unread_files += other.unread_files;
        self.lacks_columns |= other.lacks_columns;
        self.partitions += other.partitions;
        other.schemas.into_iter().for_each(|id| self.add_schema(id));
        other.partition_columns.into_iter().for_each(|column| self.add_partition_column(column));
        if self.first_path.is_empty() || (!other.first_path.is_empty() && other.first_path < self.first_path) {
            self.first_path = other.first_path;
        }
        self.last_path = std::mem::take(&mut self.last_path).max(other.last_path);
    }
}

/// The files of one format in one directory.
#[derive(Debug, Default)]
struct Directory {
    by_shape: BTreeMap<i64, Part>,
    /// The files whose columns were not read. They count towards the directory's largest table.
    unread: Part,
    /// Whether some files turned out to hold no table. The unread files may then hold none either.
    has_others: bool,
    /// The number of partitions in the directory, across all its shapes.
    partitions: u64,
    last_partition: String,
}

/// A table before its columns are loaded.
pub(crate) struct Group {
    pub format: Format,
    /// The ids of the files' schemas, by the directories that hold the files or their partitions.
    pub schemas_by_directory: Vec<(String, Vec<i64>)>,
    /// The lowest directory that holds all files.
    directory: String,
    /// Whether the directory holds other tables of this format too.
    is_shared: bool,
    part: Part,
}

#[derive(Default)]
pub(crate) struct Grouping {
    directories: BTreeMap<(Format, String), Directory>,
    parts: usize,
    pub skipped: Vec<Skipped>,
    skipped_bytes: usize,
    pub skipped_files: u64,
}

impl Grouping {
    /// Counts `files` files as skipped, and lists `path` with the reason unless the list is full.
    pub fn skip(&mut self, path: &str, files: u64, reason: &str) {
        self.skipped_files += files;
        self.list_left_out(path, reason);
    }

    /// Lists a file or a table with the reason for leaving it out, unless the list is full.
    pub fn list_left_out(&mut self, path: &str, reason: &str) {
        if self.skipped.len() < MAX_SKIPPED && self.skipped_bytes < MAX_SKIPPED_BYTES {
            self.skipped_bytes += path.len() + reason.len();
            self.skipped.push(Skipped { path: path.to_owned(), reason: reason.to_owned() });
        }
    }

    /// Counts a file towards the table of its directory, format and shape (its set of column names). The files must
    /// come in the order of their paths.
    pub fn add(&mut self, path: &str, size: u64, format: Format, state: State) {
        if format == Format::Unsupported {
            return self.skip(path, 1, why_unsupported(path));
        }
        let place = Place::of(path);
        let key = (format, place.directory.to_owned());
        let known_directory = self.directories.get(&key);
        let needs_new_part = match state {
            State::Read { shape, .. } => {
                known_directory.is_none_or(|directory| !directory.by_shape.contains_key(&shape))
            }
            _ => known_directory.is_none(),
        };
        if needs_new_part && self.parts >= MAX_PARTS {
            if state != State::Other {
                self.skip(path, 1, "the dataset has too many directories with tables");
            }
            return;
        }
        self.parts += usize::from(needs_new_part);
        if let State::Skipped { reason, .. } = &state {
            self.skip(path, 1, reason);
        }
        let directory = self.directories.entry(key).or_default();
        if matches!(state, State::Read { .. } | State::Unsampled) && place.partition != directory.last_partition {
            directory.partitions += 1;
            place.partition.clone_into(&mut directory.last_partition);
        }
        match state {
            State::Read { schema, shape, rows } => {
                let part = directory.by_shape.entry(shape).or_default();
                part.add_file(path, size, &place);
                part.add_schema(schema);
                if let Some(count) = rows.count() {
                    part.rows = part.rows.saturating_add(count);
                    part.counted_bytes += size;
                    part.counted_files += 1;
                }
                part.has_estimates |= !matches!(rows, Rows::Exact(_));
            }
            State::Unsampled => {
                directory.unread.add_file(path, size, &place);
                directory.unread.unread_files += 1;
            }
            State::Skipped { .. } => directory.unread.skipped_files += 1,
            State::Other => directory.has_others = true,
        }
    }

    /// Merges the files of all directories into tables, ordered by directory. Files belong together if they have the
    /// same format and shape (set of column names). `load` returns a schema by its id.
    pub fn groups<E>(&mut self, load: &impl Fn(i64) -> Result<Schema, E>) -> Result<Vec<Group>, E> {
        let mut directories = std::mem::take(&mut self.directories);
        for ((format, _), directory) in &mut directories {
            directory.join_evolved_shapes(*format, load)?;
        }

        let only_shapes = only_shapes_below(&directories);

        // Merge each directory's files into the table of the highest directory with only their shape.
        let mut groups: BTreeMap<(String, Format, i64), Group> = BTreeMap::new();
        let mut parts_without_files = Vec::new();
        for ((format, path), directory) in directories {
            let only_shape = |ancestor: &str| only_shapes.get(&(format, ancestor.to_owned())).copied().flatten();
            // Each directory of safetensors is a model of its own, such as one checkpoint.
            let max_levels = if format == Format::Safetensors { 1 } else { usize::MAX };
            // The highest directory below which all files of this format have the same shape.
            let table_root =
                ancestors(&path).take(max_levels).filter_map(|ancestor| Some((ancestor, only_shape(ancestor)?))).last();
            let surrounding_shape = table_root.filter(|_| !directory.has_others).map(|(_, shape)| shape);
            for (shape, part) in directory.into_parts() {
                // Unread files take the shape of the surrounding table, unless their neighbours hold no table.
                // Otherwise they are reported as skipped.
                let Some(shape) = shape.or(surrounding_shape) else {
                    if part.files > 0 {
                        self.skip(
                            &part.first_path,
                            part.files,
                            "the budget did not reach it and others in its directory",
                        );
                    }
                    continue;
                };
                let key = (table_root.map_or(path.as_str(), |(top_path, _)| top_path).to_owned(), format, shape);
                if part.files == 0 {
                    parts_without_files.push((key, path.clone(), part));
                    continue;
                }
                let new_group = || Group {
                    format,
                    schemas_by_directory: Vec::new(),
                    directory: path.clone(),
                    is_shared: table_root.is_none(),
                    part: Part::default(),
                };
                let group = groups.entry(key).or_insert_with(new_group);
                // Widen the table's directory to the deepest one that also contains these files.
                let common_ancestor =
                    ancestors(&path).find(|ancestor| ancestors(&group.directory).any(|other| other == *ancestor));
                group.directory = common_ancestor.unwrap_or_default().to_owned();
                group.schemas_by_directory.push((path.clone(), part.schemas.clone()));
                group.part.merge(part);
            }
        }
        // A directory with only skipped files must not widen a table to a higher directory. So it joins a table only if
        // it lies within the directory that the table already has.
        for (key, path, part) in parts_without_files {
            let enclosing_group =
                groups.get_mut(&key).filter(|group| ancestors(&path).any(|ancestor| ancestor == group.directory));
            if let Some(group) = enclosing_group {
                group.part.merge(part);
            }
        }
        Ok(groups.into_values().collect())
    }
}

/// Maps each format and directory to the only shape of that format's files below it, or to `None` if there are several.
fn only_shapes_below(directories: &BTreeMap<(Format, String), Directory>) -> BTreeMap<(Format, String), Option<i64>> {
    let mut only_shapes = BTreeMap::new();
    for ((format, path), directory) in directories {
        for shape in directory.by_shape.keys() {
            for ancestor in ancestors(path) {
                let only_shape = only_shapes.entry((*format, ancestor.to_owned())).or_insert(Some(*shape));
                if *only_shape != Some(*shape) {
                    *only_shape = None;
                }
            }
        }
    }
    only_shapes
}

impl Directory {
    /// Merges the sets of files in a partitioned directory that share at least half of their column names. They are one
    /// table that has gained or lost columns over time. So are numbered JSON files, whose writers leave out nulls.
    fn join_evolved_shapes<E>(&mut self, format: Format, load: &impl Fn(i64) -> Result<Schema, E>) -> Result<(), E> {
        let is_partitioned = self.by_shape.values().all(|part| part.partitions > 0);
        let may_join = is_partitioned || matches!(format, Format::Json | Format::JsonLines);
        if !(2..=MAX_SHAPES).contains(&self.by_shape.len()) || !may_join {
            return Ok(());
        }
        let mut parts: Vec<_> = std::mem::take(&mut self.by_shape).into_iter().collect();
        parts.sort_by(|(_, one), (_, other)| one.first_path.cmp(&other.first_path));
        let mut earlier_parts: Vec<(i64, Option<String>, BTreeSet<String>)> = Vec::new();
        for (shape, part) in parts {
            let column_names: BTreeSet<String> =
                load(part.schemas[0])?.columns.into_iter().map(|column| column.name).collect();
            let is_similar = |earlier_names: &BTreeSet<String>| {
                2 * earlier_names.intersection(&column_names).count() >= earlier_names.len().max(column_names.len())
            };
            let own_series = (!is_partitioned).then(|| series(&part.first_path));
            let similar_shape = earlier_parts
                .iter()
                .find(|(_, earlier_series, earlier_names)| *earlier_series == own_series && is_similar(earlier_names))
                .map(|(shape, ..)| *shape);
            let joined_shape = similar_shape.unwrap_or(shape);
            earlier_parts.push((joined_shape, own_series, column_names));
            self.by_shape.entry(joined_shape).or_default().merge(part);
        }
        Ok(())
    }

    /// Returns the directory's sets of files, each with its shape (a hash of its column names). Unread files join the
    /// largest set, or form one without a shape if no file was read.
    fn into_parts(mut self) -> Vec<(Option<i64>, Part)> {
        let Some(largest) = self.by_shape.values_mut().max_by_key(|part| part.bytes) else {
            return vec![(None, self.unread)];
        };
        largest.merge(self.unread);
        // Parts that were merged may have had files in the same partition.
        largest.partitions = largest.partitions.min(self.partitions);
        self.by_shape.into_iter().map(|(shape, part)| (Some(shape), part)).collect()
    }
}

impl Group {
    /// The table's directory, if that can stand for the table: no other table of this format is there, and the table
    /// has several files or is partitioned.
    pub fn own_directory(&self) -> Option<&str> {
        (!self.is_shared && (self.part.files > 1 || self.part.partitions > 0)).then_some(&self.directory)
    }

    pub const fn has_one_schema(&self) -> bool {
        self.part.schemas.len() == 1
    }

    /// A glob pattern for the table's files, such as `logs/part-*.csv`: their common prefix, `*`, and the first file's
    /// extension.
    pub fn pattern(&self) -> String {
        let Part { first_path, last_path, .. } = &self.part;
        let shared = first_path.chars().zip(last_path.chars()).take_while(|(one, other)| one == other);
        let prefix: String = shared.map(|(character, _)| character).collect();
        let extension = first_path.rfind('.').map_or("", |at| &first_path[at..]);
        // Drop the prefix's trailing digits, such as the zeros of `part-000`, so that the pattern still fits when files
        // are added.
        format!("{}*{extension}", prefix.trim_end_matches(|c: char| c.is_ascii_digit()))
    }

    /// The table's directory, its only file, or the pattern of its files.
    pub fn path(&self) -> String {
        match self.own_directory() {
            Some(directory) => directory.to_owned(),
            None if self.part.files == 1 => self.part.first_path.clone(),
            None => self.pattern(),
        }
    }

    /// Builds the table's description. Its columns are the union of its files' schemas, which `load` returns by id.
    pub fn table<E>(&self, load: &impl Fn(i64) -> Result<Schema, E>) -> Result<Table, E> {
        let part = &self.part;
        let mut columns = Columns::default();
        let mut caveats = Caveats::new();
        let mut first_form = None;
        for id in &part.schemas {
            let schema = load(*id)?;
            first_form = first_form.or(Some((schema.dialect, schema.is_array)));
            caveats.extend(schema.caveats);
            schema.columns.into_iter().for_each(|column| columns.add(column, self.format.infers_types()));
        }
        let (dialect, is_array) = first_form.unwrap_or_default();
        // An object may become a map only when the keys of several files come together.
        let has_map = self.format.infers_types() && columns.all.iter().any(|column| column.data_type.contains("map<"));
        caveats.extend(has_map.then_some(Caveat::Map));
        let rows = match part.counted_files {
            0 => Rows::Unknown,
            counted if counted == part.files => Rows::Exact(part.rows),
            // The total is kept above the counted bytes, so that the result is never marked as exact.
            _ => Rows::extrapolate(part.rows, part.counted_bytes, part.bytes.max(part.counted_bytes + 1)),
        };
        let lacks_columns = part.lacks_columns || columns.is_cut;
        let format = if caveats.contains(&Caveat::NotJsonLines) { "json-objects" } else { self.format.name() };
        let mut table = Table {
            path: self.path(),
            format: if is_array { "json" } else { format }.to_owned(),
            files: Some(part.files),
            bytes: Some(part.bytes),
            rows: rows.count(),
            rows_estimated: rows.count().is_some() && (part.has_estimates || part.counted_files < part.files),
            partitions: (part.partitions > 0).then_some(part.partitions),
            columns: columns.finish(&part.partition_columns, matches!(self.format, Format::Csv | Format::Tsv)),
            columns_uncertain: caveats.iter().any(Caveat::affects_columns),
            unread_files: part.unread_files,
            note: self.note(&caveats),
            load_path: part.first_path.clone(),
            dialect,
        };
        partition_ranges::finish(&mut table);
        if lacks_columns {
            table.doubt_columns("its files have more columns or types than are listed");
        }
        Ok(table)
    }

    /// The caveats that are shown with the table, such as estimated rows or unreadable files. Empty if there are none.
    fn note(&self, caveats: &Caveats) -> String {
        let Part { files, counted_files, skipped_files, has_estimates, .. } = self.part;
        let estimate_note = match counted_files {
            0 => None,
            _ if counted_files < files => {
                Some(format!("the rows are estimated from {}", count(counted_files, "file", "files")))
            }
            _ if has_estimates && caveats.iter().any(Caveat::affects_rows) => {
                Some("the number of rows is an estimate".to_owned())
            }
            _ => {
                has_estimates.then(|| "the rows and columns are estimated from the beginnings of the files".to_owned())
            }
        };
        let skipped_note = (skipped_files > 0)
            .then(|| format!("without {} that could not be read", count(skipped_files, "file", "files")));
        // In a shared directory the pattern may match other tables' files too, so name one file as an example.
        let example_note =
            (self.is_shared && files > 1).then(|| format!("the files that are like {}", self.part.first_path));
        let notes = example_note.into_iter().chain(caveats.iter().map(Caveat::note));
        Vec::from_iter(notes.chain(estimate_note).chain(skipped_note)).join("; ")
    }
}

/// The columns of several files, in the order in which they first appear.
#[derive(Default)]
struct Columns {
    all: Vec<Column>,
    positions: BTreeMap<String, usize>,
    /// A limit has left out columns or types.
    is_cut: bool,
}

impl Columns {
    /// The maximum number of columns that are kept. A table with more is too large for the description anyway.
    const LIMIT: usize = 200_000;

    /// Adds a column, or merges its type into the column of the same name. Inferred types are widened. Declared types
    /// that differ are listed as `a or b`, up to four of them.
    fn add(&mut self, column: Column, is_inferred: bool) {
        let Some(merged_type) = self.positions.get(&column.name).map(|at| &mut self.all[*at].data_type) else {
            if self.all.len() < Self::LIMIT {
                self.positions.insert(column.name.clone(), self.all.len());
                self.all.push(column);
            } else {
                self.is_cut = true;
            }
            return;
        };
        if is_inferred || merged_type == NULL || column.data_type == NULL {
            *merged_type = merge_types(merged_type, &column.data_type);
        } else if !merged_type.split(" or ").any(|one| one == column.data_type) {
            if merged_type.matches(" or ").count() < 3 {
                *merged_type += &format!(" or {}", column.data_type);
            } else {
                self.is_cut = true;
            }
        }
    }

    /// Returns the columns, with the partition columns merged in.
    fn finish(mut self, partition_columns: &[Column], is_delimited: bool) -> Vec<Column> {
        for column in &mut self.all {
            column.data_type = shown_type(&column.data_type, is_delimited).to_owned();
        }
        for column in partition_columns {
            match self.positions.get(&column.name) {
                Some(at) => self.all[*at].partition.clone_from(&column.partition),
                None => self.all.push(column.clone()),
            }
        }
        self.all
    }
}
