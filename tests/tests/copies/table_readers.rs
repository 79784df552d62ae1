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

#[test]
fn tables_in_buckets_are_whole_under_a_follower() {
    read_tables_in("buckets");
}

// Promise: tables/commit-times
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
