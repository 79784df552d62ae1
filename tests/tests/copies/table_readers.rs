//! The libraries of Delta Lake, Iceberg and Lance read a mirror of tables that they write (`tests/table_readers.py`).

use fluvial_tests::bed::{bed_bin, repo_root, script};

#[track_caller]
fn read_tables_in(place: &str) {
    let mut python = script(bed_bin("python-tables"), &["minio"]);
    let status = python.arg(repo_root().join("tests/table_readers.py")).args(["--only", place]).status().unwrap();
    assert!(status.success(), "table_readers.py: {status}");
}

#[test]
fn tables_in_folders_are_whole_under_a_follower() {
    read_tables_in("folders");
}

// Limits: if the source has cleaned up Delta commits that the copy never got, Delta Kernel refuses the copy for a
// moment during the next pass.
// A sync of a chosen version or from another copy does not list tables again.
// Through a relay, and with sources other than buckets and folders, a changed table causes the whole source to be
// listed again. Plans do not count these listings.
#[test]
fn tables_in_buckets_are_whole_under_a_follower() {
    read_tables_in("buckets");
}

// A cutover refuses, as `NotRelocated`, tables that cannot be relocated, Lance's branches, and other metadata files
// that contain the URI of the old source. With `--allow-left-out` it switches, and names the same tables in
// `status.warnings`.
// The new paths are `file://` paths in a folder, as its agent sees them, and `abfss://` paths on Azure. The table's log
// of earlier metadata files starts anew. If a cutover is undone and the source then commits, the next relocation
// ignores what was committed to the copy. With `--source-lost`, the cutover switches first and names the problem tables
// afterwards.
// Limits: at most four metadata files of a table are relocated. A table cannot be relocated if it has position deletes
// in ORC; if a file to parse is larger than 512 MiB, or uses a codec other than gzip, Snappy or Zstandard; if it names
// a path outside the source; if a file of the current snapshot, a branch or a tag is missing; if the target is neither
// a bucket nor a folder; or if it is a Delta table that a catalog manages.
// The search for the old URI reads at most 2,000 files and 256 MiB, and no data files. A warning counts what it
// skipped.
// Promise: tables/vacuum
#[test]
fn cutovers_relocate_or_name_what_readers_would_miss() {
    let mut python = script(bed_bin("python-tables"), &["minio"]);
    let status = python.arg("-B").arg(repo_root().join("tests/table_cutovers.py")).status().unwrap();
    assert!(status.success(), "table_cutovers.py: {status}");
}

// Promise: catalog/like-the-libraries
#[test]
fn the_catalog_has_the_columns_and_rows_that_the_libraries_find() {
    let mut python = script(bed_bin("python-tables"), &[]);
    let status = python.arg("-B").arg(repo_root().join("tests/table_contents.py")).status().unwrap();
    assert!(status.success(), "table_contents.py: {status}");
}

// Promise: catalog/like-the-libraries
#[test]
fn tables_as_people_save_and_change_them_are_right_or_marked_as_incomplete() {
    let mut python = script(bed_bin("python-tables"), &[]);
    let status = python.arg("-B").arg(repo_root().join("tests/table_changes.py")).status().unwrap();
    assert!(status.success(), "table_changes.py: {status}");
}
