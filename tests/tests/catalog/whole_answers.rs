//! Tests that query results stay complete when a dataset is edited, renamed or deleted, or else say what is missing.

use std::fs;

use fluvial_base::manifest::hash::Digest;

use super::{answers, fleet};

#[test]
fn unchanged_files_keep_their_digests_and_a_search_counts_what_it_missed() {
    let up = fleet();
    let api = &up.api;
    let images = up.folder().join("images");
    let digests = "select path, digest from files where dataset = 'images' order by 1";
    let cat = Digest::of(b"cat");
    fs::write(images.join("new.jpg"), "new").unwrap();
    api.run("dataset rescan images");
    answers(api, digests, &format!("new.jpg, train/cat.jpg,{cat}"));
    let found = api.command().args(["search", &cat.to_string()]).output().unwrap();
    assert!(String::from_utf8_lossy(&found.stdout).contains("train/cat.jpg"));
    assert!(String::from_utf8_lossy(&found.stderr).contains("3 datasets could not be searched fully"), "{found:?}");

    fs::write(images.join("train/cat.jpg"), "dog").unwrap();
    api.run("dataset rescan images");
    answers(api, digests, "new.jpg, train/cat.jpg,");
    api.run("sync images --to disk --wait");
    answers(api, "select name from datasets where lacks_digests = 1 order by 1", "logs model");
}

#[test]
fn directories_have_the_totals_of_their_subtrees() {
    let up = fleet();
    let api = &up.api;
    let images = up.folder().join("images");
    fs::create_dir_all(images.join("train/dogs/empty")).unwrap();
    fs::write(images.join("train/dogs/rex.jpg"), "woof!").unwrap();
    api.run("dataset rescan images");
    let of = |condition| {
        format!(
            "select path, files, directories, bytes from directories where dataset = 'images' and {condition} order by 1"
        )
    };
    answers(api, &of("true"), ",2,3,8 train,2,2,8 train/dogs,1,1,5 train/dogs/empty,0,0,0");
    answers(api, &of("parent = 'train'"), "train/dogs,1,1,5");
    answers(api, &of("version = 1 and depth = 1"), "train,1,0,3");
}

// A dataset that is renamed must have no mount and no unfinished operation. Passing on the copies needs `delete` on
// `datasets/copies`, `get` on `datasets/file`, and `update` on the new dataset. The next migration copies every file,
// and `restore --from` finds the old backups.
// Promise: clusters/usage-after-rename
#[test]
fn usage_follows_a_rename() {
    let up = fleet();
    let api = &up.api;
    let opens = "select dataset, sum(opens) from usage group by 1";
    api.run("dataset cat logs cat.jpg");
    answers(api, opens, "logs,1");
    // The agent reports this read only after the rename, so it must be counted under the new name.
    api.run("dataset cat logs cat.jpg");
    api.run("dataset rename logs journal");
    answers(api, opens, "journal,2");
}

#[test]
fn the_copy_of_a_deleted_dataset_counts_until_its_files_are_gone() {
    let up = fleet();
    let api = &up.api;
    let orphans = "select namespace, dataset, state, bytes from copies where kind = 'orphan'";
    let used = "select used_bytes, orphaned_bytes from storages";
    api.kubectl(&["patch", "storage", "disk", "--type=merge", "-p", r#"{"spec":{"checkEvery":"2s"}}"#]).unwrap();
    let copy = api.query("select uri from homes").unwrap()[0]["uri"].as_str().unwrap().replace("file://", "");
    api.kubectl(&["delete", "dataset", "images"]).unwrap();
    answers(api, orphans, "default,images,DatasetDeleted,3");
    answers(api, used, "3,3");
    fs::remove_dir_all(copy).unwrap();
    answers(api, orphans, "");
    answers(api, used, "0,0");
}
