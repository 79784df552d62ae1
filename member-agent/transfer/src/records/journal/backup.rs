//! Saves the rows of one job beside its copy's description, and restores them into a journal that lacks the job.
//!
//! `journal/head` names the job and its parts. A part is a few thousand rows as compressed lines of JSON, and is named
//! by its hash. The paths of the rows decide where parts end, so a backup writes only the parts in which something has
//! changed.
//!
//! Invariants: the head is written after its parts, and the job is recorded after its rows. A backup may be older than
//! the copy: a row counts only while the tags at both ends are the ones that it names.

use std::collections::HashSet;

use bytes::Bytes;
use fluvial_base::manifest::File;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::access::location::Location;
use fluvial_stores::backend::local::blocking;
use fluvial_stores::backend::{Attributes, StorageBackend};
use fluvial_stores::error::TransferError;
use rusqlite::params;
use serde::{Deserialize, Serialize};

use super::Journal;
use crate::records::listing::for_each_file;
use crate::records::statements::Statements as _;

const HEAD: &str = "head";
/// The average number of rows in a part.
const AVERAGE_ROWS: u16 = 4096;
const MAX_ROWS: i64 = 32_768;
/// The most bytes that are read from a backup's head or from one part, both before and after decompression.
const MAX_BYTES: usize = 256 << 20;

/// The tables that have one row for a path, with their columns after the job.
const BY_PATH: [(&str, &str); 4] = [
    ("files", "key path kind size mtime mode target digest source_tag target_tag"),
    ("intents", "key"),
    ("replaced", "key path"),
    ("losses", "key path message"),
];
/// The tables of unfinished uploads, which are small and must agree with each other.
const OF_UPLOADS: [(&str, &str); 2] =
    [("uploads", "key path upload part_size source_tag"), ("parts", "key number value receipt")];
const BLOBS: [&str; 3] = ["key", "digest", "value"];

/// The index file of a backup: the job's row of the table `jobs`, and the names of the backup's parts.
#[derive(Default, Serialize, Deserialize)]
struct Head {
    job: String,
    target: String,
    source_root: String,
    stage: String,
    report: String,
    parts: Vec<String>,
}

/// Builds the SQL that selects a job's rows from a table: each row's key, and the row as a JSON array that begins with
/// the table's name.
fn select((table, columns): (&str, &str)) -> String {
    let value = |column: &str| if BLOBS.contains(&column) { format!("hex({column})") } else { column.to_owned() };
    let values: Vec<String> = columns.split(' ').map(value).collect();
    format!("SELECT key, json_array('{table}', {}) FROM {table} WHERE job = ?1", values.join(", "))
}

/// Builds the SQL that inserts one backed-up row into a table. `?1` is the job, and `?2` the row as a JSON array.
fn insert((table, columns): (&str, &str)) -> String {
    let value = |(column, index): (&str, usize)| {
        if BLOBS.contains(&column) { format!("unhex(?2 ->> {index})") } else { format!("?2 ->> {index}") }
    };
    let values: Vec<String> = columns.split(' ').zip(1..).map(value).collect();
    format!("REPLACE INTO {table} VALUES (?1, {})", values.join(", "))
}

/// Whether the row with this key is the last of its part. That depends only on the key's hash, so a change does not
/// move the boundaries of other parts.
fn ends_part(key: &[u8]) -> bool {
    let [first, second, ..] = *Digest::of(key).as_bytes();
    u16::from_le_bytes([first, second]).is_multiple_of(AVERAGE_ROWS)
}

fn invalid(why: impl std::fmt::Display) -> TransferError {
    TransferError::Build { why: format!("the backup of a journal is invalid: {why}") }
}

impl Journal {
    /// Builds the head (index file) of a job's backup, as yet without parts. Returns `None` if the job is unknown.
    fn head(&self, job: &str) -> Result<Option<Head>, TransferError> {
        let sql = "SELECT target, source_root, stage, report FROM jobs WHERE job = ?1";
        let head = |row: &rusqlite::Row<'_>| {
            let (target, source_root, stage, report) = row.try_into()?;
            Ok(Head { job: job.to_owned(), target, source_root, stage, report, parts: Vec::new() })
        };
        self.query_optional("read job", sql, [job], head)
    }

    /// Reads the next part of a backup: the job's rows of `table` after `after_key`, as lines of JSON.
    ///
    /// Returns the lines and the last row's key. Both are empty when no rows are left.
    fn part(&self, job: &str, table: (&str, &str), after_key: &[u8]) -> Result<(String, Vec<u8>), TransferError> {
        self.with("read progress", |connection| {
            let mut statement = connection.prepare_cached(&(select(table) + " AND key > ?2 ORDER BY key LIMIT ?3"))?;
            let mut rows = statement.query(params![job, after_key, MAX_ROWS])?;
            let mut lines = String::new();
            let mut last_key = Vec::new();
            while let Some(row) = rows.next()? {
                last_key = row.get(0)?;
                lines.extend([row.get_ref(1)?.as_str()?, "\n"]);
                if ends_part(&last_key) {
                    break;
                }
            }
            Ok((lines, last_key))
        })
    }

    /// Returns a job's unfinished uploads and their parts as lines of JSON.
    fn part_of_uploads(&self, job: &str) -> Result<String, TransferError> {
        self.with("read uploads", |connection| {
            let mut lines = String::new();
            for table in OF_UPLOADS {
                for line in
                    connection.prepare_cached(&select(table))?.query_map([job], |row| row.get::<_, String>(1))?
                {
                    lines.extend([&*line?, "\n"]);
                }
            }
            Ok(lines)
        })
    }

    /// Inserts the lines of one backed-up part into their tables, for this job.
    fn insert_part(&self, job: &str, lines: &str) -> Result<(), TransferError> {
        self.with("restore progress", |connection| {
            let transaction = connection.transaction()?;
            for table in BY_PATH.into_iter().chain(OF_UPLOADS) {
                let mut statement = transaction.prepare_cached(&insert(table))?;
                let (table_name, _) = table;
                let start = format!("[\"{table_name}\"");
                for line in lines.lines().filter(|line| line.starts_with(&start)) {
                    statement.execute([job, line])?;
                }
            }
            transaction.commit()
        })
    }

    /// Backs up a job's records in the directory `place`, and removes the parts that only the previous backup needed.
    /// Does nothing for an unknown job.
    pub(crate) async fn save(&self, job: &str, place: &Location) -> Result<(), TransferError> {
        let Some(head) = self.head(job)? else { return Ok(()) };
        self.save_rows(job, head, self.part_of_uploads(job)?, &BY_PATH, place).await
    }

    /// Writes the records of a job's finished files to the directory `place`, for other fleets to read. The names of
    /// the job and the target are left out, since both may contain a local path.
    pub(crate) async fn publish(&self, job: &str, place: &Location) -> Result<(), TransferError> {
        let files_table = &BY_PATH[..1];
        self.save_rows(job, Head::default(), String::new(), files_table, place).await
    }

    /// Adds to a job the file records that any fleet has published in the directory `place`. Returns whether the
    /// directory had such records.
    pub(crate) async fn read_published(&self, job: &str, place: &Location) -> Result<bool, TransferError> {
        let backend = place.open_in_place()?;
        let Some(head) = read_head(&*backend).await? else { return Ok(false) };
        self.restore_rows(job, &head, &*backend).await.map(|()| true)
    }

    /// Writes a job's `uploads` and its rows of `tables` to `place` as parts, skipping those that are stored already.
    /// Then writes the head, and removes the obsolete parts.
    async fn save_rows(
        &self,
        job: &str,
        mut head: Head,
        uploads: String,
        tables: &[(&'static str, &'static str)],
        place: &Location,
    ) -> Result<(), TransferError> {
        let backend = place.open_in_place()?;
        let mut stored_names = HashSet::new();
        for_each_file(place, |found| {
            stored_names.insert(found.path.to_string());
            true
        })
        .await?;
        // Names a part by its hash, writes it unless it is stored already, and lists it in the head.
        let mut add_part = async |lines: String| {
            let name = Digest::of(lines.as_bytes()).to_string();
            if !stored_names.contains(&name) {
                put(&*backend, &name, lines).await?;
            }
            head.parts.push(name);
            Ok::<_, TransferError>(())
        };
        // The tables are read in the reverse of the order in which a file passes through them, so that a file which is
        // finished meanwhile appears in at least one.
        if !uploads.is_empty() {
            add_part(uploads).await?;
        }
        for &table in tables.iter().rev() {
            let mut cursor = Vec::new();
            loop {
                let journal = self.clone();
                let job = job.to_owned();
                let (lines, last_key) = blocking(move || journal.part(&job, table, &cursor)).await?;
                if lines.is_empty() {
                    break;
                }
                add_part(lines).await?;
                cursor = last_key;
            }
        }
        // Writing the head makes the new backup current. Then remove the parts that it does not list.
        put(&*backend, HEAD, serde_json::to_string(&head).map_err(invalid)?).await?;
        let needed_names: HashSet<&str> = head.parts.iter().map(String::as_str).chain([HEAD]).collect();
        for name in stored_names.iter().filter(|name| !needed_names.contains(name.as_str())) {
            match backend.remove(&RelativePath::parse(name).map_err(invalid)?).await {
                // The credentials do not allow deleting. The new backup is complete, so the old parts can stay.
                Err(TransferError::Denied { .. }) => break,
                removed => removed?,
            }
        }
        Ok(())
    }

    /// Restores a job that this journal lacks from the directory `place`. Returns whether the directory had a backup of
    /// the job.
    pub(crate) async fn restore(&self, job: &str, place: &Location) -> Result<bool, TransferError> {
        let backend = place.open_in_place()?;
        let Some(head) = read_head(&*backend).await?.filter(|head| head.job == job) else { return Ok(false) };
        self.restore_rows(job, &head, &*backend).await?;
        let Head { target, source_root, stage, report, .. } = &head;
        let sql = "REPLACE INTO jobs VALUES (?1, ?2, ?3, ?4, ?5)";
        self.execute("restore job", sql, params![job, target, source_root, stage, report])?;
        Ok(true)
    }

    /// Reads each part that `head` names, checks it against its hash, and inserts its rows for this job.
    async fn restore_rows(&self, job: &str, head: &Head, backend: &dyn StorageBackend) -> Result<(), TransferError> {
        for name in &head.parts {
            let lines = get(backend, name).await?;
            if Digest::of(lines.as_bytes()).to_string() != *name {
                return Err(invalid(format_args!("its part {name} is damaged")));
            }
            let journal = self.clone();
            let job = job.to_owned();
            blocking(move || journal.insert_part(&job, &lines)).await?;
        }
        Ok(())
    }
}

/// Reads the head (index file) of a backup. Returns `None` if there is no backup.
async fn read_head(backend: &dyn StorageBackend) -> Result<Option<Head>, TransferError> {
    match get(backend, HEAD).await {
        Err(TransferError::NotFound { .. } | TransferError::NoSuchBucket { .. }) => Ok(None),
        text => serde_json::from_str(&text?).map(Some).map_err(invalid),
    }
}

/// Compresses and durably writes one file of a backup. Only the agent may read it, because it names files that may be
/// hidden from other users.
async fn put(backend: &dyn StorageBackend, name: &str, text: String) -> Result<(), TransferError> {
    let data = Bytes::from(blocking(move || zstd::bulk::compress(text.as_bytes(), 1).map_err(invalid)).await?);
    let mtime_ns = i64::try_from(jiff::Timestamp::now().as_nanosecond()).unwrap_or_default();
    let path = RelativePath::parse(name).map_err(invalid)?;
    let file = File { size: data.len() as u64, mtime_ns, mode: 0o600, digest: None };
    backend.put(&path, &file, &Attributes::default(), data).await?;
    backend.sync(&[path]).await
}

/// Reads and decompresses one file of a backup, up to `MAX_BYTES`.
async fn get(backend: &dyn StorageBackend, name: &str) -> Result<String, TransferError> {
    let (_, data) = backend.fetch(&RelativePath::parse(name).map_err(invalid)?, MAX_BYTES as u64).await?;
    blocking(move || {
        let mut text = String::new();
        let reader = zstd::Decoder::new(&data[..]).map_err(invalid)?;
        std::io::Read::read_to_string(&mut std::io::Read::take(reader, MAX_BYTES as u64), &mut text)
            .map_err(invalid)?;
        Ok(text)
    })
    .await
}

#[cfg(test)]
mod tests {
    use fluvial_base::manifest::Entry;
    use fluvial_stores::backend::Tag;

    use super::*;
    use crate::records::journal::{Done, DoneFile, DonePart, Stage, Upload};

    fn file(number: u64, tag: &str) -> DoneFile {
        let digest = Some(Digest::of(&number.to_le_bytes()));
        DoneFile {
            path: RelativePath::parse(&format!("d\"é/{number}")).unwrap(),
            entry: Entry::File(File { size: number, mtime_ns: i64::MAX - 1, mode: 0o640, digest }),
            source_tag: Tag(format!("\"{tag}\"\n{number}")),
            target_tag: Tag("12".to_owned()),
        }
    }

    #[tokio::test]
    async fn a_backup_restores_every_row_and_the_next_writes_only_what_changed() {
        let folder = tempfile::tempdir().unwrap();
        let open = |name: &str| Journal::open(folder.path().join(name)).unwrap();
        let first = open("first");
        let stored = folder.path().join("stored");
        let place = Location::new(format!("file://{}", stored.display()));
        let names =
            || -> HashSet<_> { std::fs::read_dir(&stored).unwrap().map(|entry| entry.unwrap().file_name()).collect() };
        let path = RelativePath::parse("large").unwrap();
        let upload = Upload { path: path.clone(), upload: "u".into(), part_size: 5, source_tag: Tag("t".into()) };
        let part = DonePart { path: path.clone(), number: 1, value: [7; 32], receipt: "r".into() };
        first.start("job", "s3://bucket", None).unwrap();
        first.record("job", &Vec::from_iter((0..20_000).map(|number| Done::File(file(number, "a"))))).unwrap();
        first.begin("job", &upload).unwrap();
        first.record("job", &[Done::Part(part.clone())]).unwrap();
        assert!(!open("empty").restore("job", &place).await.unwrap());

        first.save("job", &place).await.unwrap();
        let before = names();
        first.record("job", &[Done::File(file(77, "b"))]).unwrap();
        first.save("job", &place).await.unwrap();
        assert!(before.len() > 4);
        assert_eq!(names().symmetric_difference(&before).count(), 2, "one part replaces another");

        let second = open("second");
        assert!(!second.restore("other", &place).await.unwrap());
        assert!(second.restore("job", &place).await.unwrap());
        assert_eq!(second.job("job").unwrap(), Some(("s3://bucket".to_owned(), None, Stage::Copying)));
        assert_eq!(second.count_files("job").unwrap(), 20_000);
        for expected in [file(77, "b"), file(19_999, "a")] {
            assert_eq!(second.done_file("job", &expected.path).unwrap(), Some(expected));
        }
        assert_eq!((second.uploads("job").unwrap(), second.parts("job", &path).unwrap()), (vec![upload], vec![part]));

        let damaged = names().into_iter().find(|name| name != HEAD).unwrap();
        std::fs::write(stored.join(damaged), zstd::bulk::compress(b"[]\n", 1).unwrap()).unwrap();
        let third = open("third");
        assert!(third.restore("job", &place).await.unwrap_err().to_string().contains("is damaged"));
        assert_eq!(third.job("job").unwrap(), None);
    }
}
