//! Tests with snapshots and repositories that Fluvial refuses to write. Building them needs private functions, so these
//! cannot be integration tests.

use std::fs;

use fluvial_stores::access::location::Location;
use fluvial_transfer::copy::{CopyContext, Progress};
use fluvial_transfer::records::journal::Journal;
use serde_json::{Value, json};

use super::*;
use crate::{Restore, restore};

/// Writes a snapshot whose root has the nodes that `make` returns. `make` gets a function that stores a directory.
fn write_snapshot(target: &Target, handle: &Handle, make: impl Fn(&dyn Fn(Value) -> TreeId) -> Value) -> String {
    let repository = Repository::open(target, handle, CancellationToken::new()).unwrap();
    let packer = Packer::new(&repository, repository.indexed().unwrap(), 1 << 20, handle.clone()).unwrap();
    let store = |nodes| packer.add_tree(json!({ "nodes": nodes }).to_string().as_bytes()).unwrap();
    let mut snapshot = SnapshotOptions::default().to_snapshot().unwrap();
    snapshot.tree = store(make(&store));
    packer.close(&mut SnapshotSummary::default()).unwrap();
    summarize(&repository.commit(snapshot).unwrap()).id
}

// A backup keeps a symbolic link as a link, wherever it points, if its target is UTF-8. A restore writes nothing
// through a link, and refuses a snapshot of another program that would need it to.
#[test]
fn a_restore_writes_nothing_through_a_link_of_a_crafted_snapshot() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| Location::new(format!("file://{}", folder.path().join(name).display()));
    let outside = folder.path().join("outside");
    fs::create_dir(&outside).unwrap();
    let target = Target { location: at("repository"), password: "secret".into(), untrimmed_password: None };
    Repository::create(&target, runtime.handle(), CancellationToken::new()).unwrap();
    let blocks = BlockStore::open(folder.path().join("blocks")).unwrap();
    let journal = Journal::open(folder.path().join("journal")).unwrap();
    let link = json!({ "name": "a", "type": "symlink", "linktarget": outside });
    let file = |name: &str| json!({ "name": name, "type": "file", "content": [] });

    for case in ["honest", "directory-of-the-same-name", "link-with-subtree", "slash", "dots"] {
        let snapshot = write_snapshot(&target, runtime.handle(), |store| match case {
            "honest" => json!([link, file("b")]),
            "directory-of-the-same-name" => {
                json!([link, { "name": "a", "type": "dir", "subtree": store(json!([file("x")])) }])
            }
            "link-with-subtree" => {
                json!([{ "name": "a", "type": "symlink", "linktarget": outside, "subtree": store(json!([file("x")])) }])
            }
            "slash" => json!([link, file("a/x")]),
            _ => json!([file("../outside/x")]),
        });
        let job = Restore {
            id: case.to_owned(),
            repository: target.clone(),
            snapshot,
            dataset: Dataset { namespace: "team".to_owned(), name: "set".to_owned() },
            namespaces: None,
            incarnations: [].into(),
            paths: Vec::new(),
            target: at(case),
            shares_target: false,
            streams: 4,
            memory: None,
        };
        let progress = tokio::sync::watch::Sender::new(Progress::default());
        let context = CopyContext::new(journal.clone(), blocks.clone(), progress, CancellationToken::new());
        let restored = runtime.block_on(restore(job, context));
        assert_eq!(restored.is_ok(), case == "honest", "{case}: {restored:?}");
        assert_eq!(fs::read_dir(&outside).unwrap().count(), 0, "{case}");
    }
    assert_eq!(fs::read_link(folder.path().join("honest/a")).unwrap(), outside);
}

#[test]
fn an_empty_password_opens_a_repository_but_creates_none() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("repository");
    let location = Location::new(format!("file://{}", path.display()));
    let target = Target { location, password: "".into(), untrimmed_password: None };
    let create = || Repository::create(&target, runtime.handle(), CancellationToken::new());
    assert!(matches!(create(), Err(BackupError::EmptyPassword { .. })));
    assert!(!path.join("config").exists());
    Repository::initialize(&target, runtime.handle(), CancellationToken::new()).unwrap();
    assert!(!create().unwrap());
}

#[test]
fn a_repository_is_created_only_where_nobody_else_has_files() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let leftover_key = format!("keys/{}", "ab".repeat(32));
    for (file, is_refused) in [
        ("notes.txt", true),
        ("config", true),
        ("data/table.csv", true),
        ("keys/id_rsa", true),
        ("lost+found/1", false),
        (leftover_key.as_str(), false),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "mine").unwrap();
        let location = Location::new(format!("file://{}", folder.path().display()));
        let target = Target { location, password: "word".into(), untrimmed_password: None };
        match Repository::exists(&target, runtime.handle()) {
            Err(BackupError::NotEmpty { example, .. }) => assert!(is_refused && example == file, "{file}"),
            other => assert!(!is_refused && !other.unwrap(), "{file}"),
        }
    }
}
