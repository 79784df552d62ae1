//! A new fleet gets its datasets, versions and tags back from the Storages.

use std::fs;
use std::path::{Path, PathBuf};

use fluvial_tests::federation::{Api, DEADLINE, Up};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

use super::{run, small_dataset};

fn files_below(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().flat_map(|entry| files_below(&entry.path())).collect(),
        Err(_) => vec![path.to_owned()],
    }
}

/// Returns the files that contain `text` among the descriptions of copies in a Storage's folder.
fn described(storage: &Path, text: &str) -> Vec<PathBuf> {
    let has_text = |file: &PathBuf| String::from_utf8_lossy(&fs::read(file).unwrap_or_default()).contains(text);
    files_below(&storage.join(".fluvial-versions/catalog")).into_iter().filter(has_text).collect()
}

/// The numbers, roots and tags of a dataset's versions.
fn history(api: &Api, name: &str) -> Vec<Value> {
    let dataset = api.get("dataset", name).unwrap();
    dataset["status"]["versions"]
        .as_array()
        .unwrap()
        .iter()
        .map(|version| json!([version["number"], version["root"], version["tags"]]))
        .collect()
}

// The adopting fleet can sync to the adopted copies without `--take-over`. The command warns that the old fleet can
// then no longer update them.
// You can adopt several Storages in any order, and repeating an adoption changes nothing. New versions skip 1,000
// numbers, which the lost hub may have used.
//
// An adoption brings back the dataset's namespace, name, labels and access modes; the sources, their patterns and the
// cluster of a source folder; the annotations `rescan-every`, `keep-versions`, `keep-versions-for` and
// `model`, `source-clusters`; the history with its numbers, tags and jobs; a rollback; the copies with their kept versions,
// restore points and the name of their rule; and a cutover with the paths that it excluded.
// It does not bring back labels that begin with `fluvial.io/`, except `load-first`; options such as `credentials` or
// `role_arn`; other annotations, runtimes and node affinity; the files and file lists of versions that no adopted copy
// keeps; or the record of the old source that `verify --old-source` needs.
// An adopted dataset and its tagged versions can be read at once, even if the source is gone.
// An existing dataset takes the history only if it has the same sources, no copies, and no tagged or pinned versions.
//
// A description is a series of entries, `STORAGE/.fluvial-versions/catalog/KEY/OWNER.EPOCH.SERIES/0`, `1`, …, of which
// the last intact one is current. `KEY` is a hash of the copy's path. `OWNER` is a hash of the fleet and the copy, so
// that no hub overwrites the entries of another. An entry has the line `fluvial-description 1 PARTS`; the description
// as one line of JSON; the manifest blocks that earlier entries lack, each preceded by its length in 4 bytes,
// big-endian; and the BLAKE3 hash of everything before it. Blocks that do not fit are in `PARTS` further objects of the
// same format, named `ENTRY.0`, `ENTRY.1`, …. In a folder, only the agent's user may read these files.
//
// A description is written shortly after each change, and its text is limited to 1 MiB. If it cannot be written, the
// condition `CopiesDescribed` gives the reason.
// Promise: ownership/no-secrets
#[test]
fn new_fleet_adopts_datasets_with_their_versions_tags_and_cutovers() {
    let mut old = Up::start(1, &["a"]);
    let new = Up::start(1, &["a"]);
    let minio = Minio::start();
    let folder = old.folder().to_owned();
    let api = &old.api;
    let source = small_dataset(&old.api, &folder);
    let one = folder.join("one");
    minio.create_bucket("lake");
    minio.put_object("lake", "raw/file", b"raw");
    api.s3_storage("far", "a", "lake/copies", &minio);
    for (step, tag) in [("first", "v1"), ("untagged", ""), ("third", "v3"), ("latest", "")] {
        fs::write(source.join("3"), step).unwrap();
        run(api, "sync d --to one --to far --wait", 0, "");
        if !tag.is_empty() {
            run(api, &format!("dataset tag d {tag}"), 0, "");
        }
    }
    api.s3_dataset("keyed", "lake/raw", &minio);
    run(api, "migrate keyed --to one --wait", 0, "");
    run(api, "namespace create team", 0, "");
    for (name, namespace) in [("moved", "default"), ("tampered", "default"), ("short", "default"), ("theirs", "team")] {
        fs::create_dir(folder.join(name)).unwrap();
        fs::write(folder.join(name).join("file"), name).unwrap();
        run(
            api,
            &format!("dataset create {name} -n {namespace} --mount {} --wait", folder.join(name).display()),
            0,
            "",
        );
        run(api, &format!("sync {name} -n {namespace} --to one --wait"), 0, "");
    }
    run(api, "cutover moved --to far", 0, "");
    wait_for(DEADLINE, "the last descriptions", || {
        let missing =
            ["\"theirs\"", "s3://lake/copies/moved"].into_iter().find(|copy| described(&one, copy).is_empty());
        missing.map_or(Ok(()), Err)
    });
    ["d", "keyed", "moved", "tampered", "short"].iter().for_each(|name| api.until_described(name));
    assert!(["secretKeyRef", &minio.secret_key].iter().all(|secret| described(&one, secret).is_empty()));
    let before = history(api, "d");
    old.kill();

    fs::rename(&source, folder.join("away")).unwrap();
    minio.put_object("lake", "copies/moved/file", b"production");
    fs::write(one.join("short/file"), "").unwrap();
    for file in described(&one, "\"tampered\"") {
        let mut data = fs::read(&file).unwrap();
        data[40] ^= 1;
        fs::write(file, data).unwrap();
    }
    let api = &new.api;
    api.path_storage("disk", "a", &one);
    run(api, &format!("namespace allow team --storage disk --folder a:{}/theirs", folder.display()), 0, "");
    run(api, "storage adopt disk --dry-run", 1, "5 copies would be adopted");
    assert_eq!(api.get("dataset", "d"), None);

    let output = run(api, "storage adopt disk", 1, "5 copies adopted");
    for expected in [
        "does not match its checksum",
        "\"file\" is missing or has another size",
        "adopt that Storage too",
        "set-source",
    ] {
        assert!(output.contains(expected), "{expected}: {output}");
    }
    assert_eq!(history(api, "d"), before);
    for (file, contents) in [
        ("d@v1:3", "first"),
        ("d@v3:3", "third"),
        ("d@3:3", "untagged"),
        ("d:3", "latest"),
        ("keyed:file", "raw"),
        ("theirs:file -n team", "theirs"),
    ] {
        assert_eq!(run(api, &format!("dataset cat {file}"), 0, ""), contents);
    }
    run(api, "storage adopt disk", 1, "0 copies adopted, 5 known already");

    api.s3_storage("bucket", "a", "lake/copies", &minio);
    run(api, "storage adopt bucket", 0, "2 copies adopted");
    run(api, "dataset rescan moved", 0, "");
    run(api, "dataset cat moved:file", 0, "production");

    fs::rename(folder.join("away"), &source).unwrap();
    for storage in ["disk", "bucket"] {
        let output = run(api, &format!("sync d --to {storage} --wait"), 0, "is up to date");
        assert!(!output.contains(" added") && !output.contains(" changed"), "{output}");
    }
    assert_eq!(history(api, "d"), before);
    run(api, "verify short --repair", 0, "repaired");

    // Delete a Storage but keep its copies. The same fleet then adopts them through a new Storage at that location.
    api.until_described("d");
    run(api, "delete storage bucket --keep-copies", 0, "");
    api.s3_storage("again", "a", "lake/copies", &minio);
    run(api, "storage adopt again", 0, "2 copies adopted");
    run(api, "dataset rescan moved", 0, "");
    fs::remove_dir_all(one.join("d")).unwrap();
    run(api, "verify d --storage again", 0, "is intact");
    run(api, "dataset cat d@v1:3", 0, "first");
}
