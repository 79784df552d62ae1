//! End-to-end backups and restores: path and S3 repositories, interoperability with Debian's restic, restores into a
//! federation that does not know the dataset, and agents killed midway. Results are compared with `diff`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use fluvial_tests::federation::{Api, DEADLINE, Federation, Up, stdout_of};
use fluvial_tests::machines::disk::Disk;
use fluvial_tests::machines::proxy::{Fault, Plan, Proxy};
use fluvial_tests::mount::Mounted;
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::steps::{file_uri, s3_options};
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::Value;

const PASSWORD: &str = "correct horse";

/// Creates a backup repository in a folder of a cluster.
fn path_repository(api: &Api, name: &str, cluster: &str, folder: &Path, more: &[&str]) {
    let uri = file_uri(folder);
    let arguments = ["repository", "create", name, "--uri", &uri, "--cluster", cluster, "--password", PASSWORD];
    api.fluvial(&[&arguments, more].concat()).unwrap();
}

fn s3_repository(api: &Api, name: &str, place: &str, minio: &Minio) {
    let uri = format!("s3://{place}");
    let arguments = ["repository", "create", name, "--uri", &uri, "--password", PASSWORD];
    api.fluvial_with(&arguments, &s3_options(minio)).unwrap();
}

fn backup(api: &Api, dataset: &str, repository: &str, name: &str) -> Value {
    let arguments = ["backup", dataset, "--repository", repository, "--name", name, "--wait", "--timeout", "120s"];
    api.fluvial(&arguments).unwrap();
    api.get("databackup", name).unwrap()
}

fn restic(repository: &Path, arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new("restic");
    command.args(["--no-cache", "--repo"]).arg(repository).args(arguments).env("RESTIC_PASSWORD", PASSWORD);
    stdout_of(command.output().expect("restic: run `tests/bed/install restic`"))
}

/// Returns the directory that the `file://` URI of a copy names.
fn folder(uri: &str) -> PathBuf {
    uri.strip_prefix("file://").unwrap_or_else(|| panic!("{uri} is not a local directory")).into()
}

// A version keeps a symlink that is absolute or points out of the tree, and nothing is read through it.
#[test]
fn every_link_of_a_folder_is_backed_up_and_restored() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let top = up.folder().display();
    let run = |line: String| api.fluvial(&Vec::from_iter(line.split(' '))).unwrap();
    let source = up.folder().join("source");
    tree::make(&source, 5, 10, 1000);
    let links = [("absolute", "/etc/hostname"), ("outward", "../.."), ("dangling", "/no/such/file")];
    links.iter().for_each(|(name, target)| std::os::unix::fs::symlink(target, source.join(name)).unwrap());
    path_repository(api, "vault", "a", &up.folder().join("vault"), &[]);
    api.path_storage("disk", "a", &up.folder().join("disk"));
    // With `skip_unsupported`, the dataset's copy lacks these links. The backup must still contain them, so it has to
    // read the source folder instead of the copy.
    for (name, skips) in [("whole", false), ("skipping", true)] {
        run(format!("dataset create {name} --mount {top}/source --option skip_unsupported={skips} --wait"));
        run(format!("sync {name} --to disk --wait --allow-left-out"));
        backup(api, name, "vault", name);
        run(format!("restore {name} --repository vault --directory {top}/{name} --cluster a --wait"));
        for (link, target) in links {
            assert_eq!(fs::read_link(up.folder().join(name).join(link)).unwrap(), Path::new(target), "{name}");
        }
    }
}

// Fluvial trims the white space around the text of a password file, as restic does. It also tries the untrimmed text
// when it opens a repository.
#[test]
fn password_files_are_read_as_restic_reads_them_and_open_existing_repositories() {
    let up = Up::start(1, &["a"]);
    let file = up.folder().join("password");
    let from_file = format!("file:{}", file.display());
    let create = |name: &str, place: &str, password: &str| {
        let uri = file_uri(&up.folder().join(place));
        let arguments = ["repository", "create", name, "--uri", &uri, "--cluster", "a", "--password", password];
        let output = up.api.command().args(arguments).output().unwrap();
        assert!(output.status.success(), "{name}: {output:?}");
    };
    let text = "\u{feff} pä 🔑\u{a0}\t\r\n";
    let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
    for (name, bytes) in [("utf8", text.into()), ("little", utf16(u16::to_le_bytes)), ("big", utf16(u16::to_be_bytes))]
    {
        fs::write(&file, bytes).unwrap();
        create(name, "new", &from_file);
        restic(&up.folder().join("new"), &["--password-file", file.to_str().unwrap(), "--no-lock", "snapshots"])
            .unwrap();
    }
    let untrimmed = "\u{feff}secret ";
    create("untrimmed", "untrimmed", untrimmed);
    fs::write(&file, format!("{untrimmed}\n")).unwrap();
    create("untrimmed-again", "untrimmed", &from_file);
}

#[test]
fn hub_snapshot_with_an_untrimmed_password_is_restored_from_its_file() {
    let up = Up::start(1, &["a"]);
    let run = |arguments: &str| {
        let mut command = up.api.command();
        command.current_dir(up.folder()).env("UNTRIMMED", "secret ").args(arguments.split(' '));
        stdout_of(command.output().unwrap()).unwrap();
    };
    run("hub snapshot save saved --password env:UNTRIMMED");
    fs::write(up.folder().join("password"), "secret \n").unwrap();
    run("hub snapshot restore saved --password @password --data-dir restored --listen 127.0.0.1:1 --kubeconfig new");
}

// If the dataset no longer exists, a restore creates it again with its sources and labels.
//
// Memory beyond `--memory`: a backup holds the largest directory with those above it, at about 0.6 KiB for each entry.
// A check or a prune, also the retention after a backup, decodes several directories at once, at about 1 KiB for each
// entry. Keys are derived for one repository at a time, with the memory that restic chose if it made the repository.
#[test]
fn s3_backup_restores_to_another_cluster_and_a_new_federation() {
    let minio = Minio::start();
    minio.create_bucket("backups");
    let up = Up::start(1, &["onprem", "cloud"]);
    let api = &up.api;
    let source = up.folder().join("source");
    tree::make(&source, 21, 300, 60_000);
    fs::write(source.join("quote'\"and\nnewline"), "odd").unwrap();
    fs::create_dir(source.join("hollow")).unwrap();
    // This Storage tells the hub which cluster has the source.
    api.path_storage("source", "onprem", &source);
    api.path_dataset("tree", &source);
    api.kubectl(&["label", "dataset", "tree", "team=vision"]).unwrap();
    s3_repository(api, "vault", "backups/fluvial", &minio);

    let done = backup(api, "tree", "vault", "first");
    assert_eq!(done["status"]["executor"], "onprem", "only onprem can reach the files");
    let root = done["status"]["snapshot"]["root"].clone();
    let listed = api.fluvial(&["repository", "snapshots", "vault", "--refresh", "-o", "json"]).unwrap();
    let listed: Value = serde_json::from_str(&listed).unwrap();
    assert_eq!((&listed[0]["dataset"], &listed[0]["root"]), (&"default/tree".into(), &root));

    // Restore to a disk of the other cluster, where the files become a copy of the same dataset.
    api.path_storage("far", "cloud", &up.folder().join("far"));
    let arguments = ["restore", "tree", "--repository", "vault", "--to", "far", "--wait", "--timeout", "120s"];
    api.fluvial(&arguments).unwrap();
    assert_eq!(tree::difference(&source, &folder(&api.home("tree", "far"))), "");
    assert_eq!(api.get("dataset", "tree").unwrap()["status"]["root"], root);
    let operations = api.query("select kind, phase, bytes_done from operations order by kind").unwrap();
    assert_eq!(operations[0]["kind"], "DataBackup");
    assert_eq!((&operations[1]["kind"], &operations[1]["phase"]), (&"DataRestore".into(), &"Complete".into()));

    let other = Up::start(1, &["elsewhere"]);
    s3_repository(&other.api, "vault", "backups/fluvial", &minio);
    other.api.path_storage("disk", "elsewhere", &other.folder().join("disk"));
    let arguments = ["restore", "tree", "--repository", "vault", "--to", "disk", "--wait", "--timeout", "120s"];
    other.api.fluvial(&arguments).unwrap();
    let made = other.api.get("dataset", "tree").unwrap();
    assert_eq!(made["metadata"]["labels"]["team"], "vision", "the catalog entry is restored with the data");
    assert_eq!(made["spec"]["mounts"][0]["mountPoint"], file_uri(&source));
    assert_eq!((&made["status"]["root"], &made["status"]["phase"]), (&root, &"Bound".into()));
    assert_eq!(tree::difference(&source, &folder(&other.api.home("tree", "disk"))), "");
}

#[test]
fn a_pack_that_a_bucket_has_lost_is_named_and_can_be_put_back() {
    let minio = Minio::start();
    minio.create_bucket("backups");
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = up.folder().join("source");
    fs::create_dir(&source).unwrap();
    fs::write(source.join("file"), tree::bytes(1, 1 << 20)).unwrap();
    api.path_dataset("set", &source);
    s3_repository(api, "vault", "backups/fluvial", &minio);
    backup(api, "set", "vault", "first");

    let packs = minio.keys("backups").into_iter().filter(|key| key.starts_with("fluvial/data/"));
    let packs = packs.map(|key| (minio.get_object("backups", &key), key));
    let (contents, key) = packs.max_by_key(|(contents, _)| contents.len()).unwrap();
    minio.delete(&format!("backups/{key}"));
    let pack = key.rsplit('/').next().unwrap();
    let target = up.folder().join("restored");
    let restore = ["restore", "set", "--repository", "vault", "--directory", target.to_str().unwrap(), "--wait"];
    for command in [&["backup", "set", "--repository", "vault", "--wait"][..], &restore] {
        let failure = api.fluvial(command).unwrap_err();
        assert!(failure.contains(&format!("pack {pack} is missing")), "{failure}");
    }

    minio.put_object("backups", &key, &contents);
    api.fluvial(&restore).unwrap();
    assert_eq!(tree::difference(&source, &target), "");
}

// Limits: `--path` is relative to the dataset, or to the one folder that restic has backed up. Times end in the year
// 2262. Special files and names that are not UTF-8 in another program's snapshot are not restored.
// Promise: backups/restic
#[test]
fn restic_reads_our_repository_and_its_snapshots_become_datasets_and_directories() {
    let up = Up::start(1, &["onprem"]);
    let api = &up.api;
    let source = up.folder().join("source");
    let repository = up.folder().join("repository");
    tree::make(&source, 23, 100, 30_000);
    fs::create_dir(&repository).unwrap();
    api.path_dataset("tree", &source);
    path_repository(api, "disk", "onprem", &repository, &[]);
    backup(api, "tree", "disk", "ours");

    restic(&repository, &["check", "--read-data"]).unwrap();
    let target = up.folder().join("by-restic");
    restic(&repository, &["restore", "latest", "--target", target.to_str().unwrap()]).unwrap();
    assert_eq!(tree::difference(&source, &target.join("default/tree")), "");

    let theirs = up.folder().join("theirs");
    tree::make(&theirs, 29, 40, 5000);
    restic(&repository, &["backup", theirs.to_str().unwrap()]).unwrap();
    api.path_storage("homes", "onprem", &up.folder().join("homes"));
    let arguments = ["restore", "theirs", "--repository", "disk", "--to", "homes", "--wait", "--timeout", "60s"];
    api.fluvial(&arguments).unwrap();
    assert_eq!(tree::difference(&theirs, &folder(&api.home("theirs", "homes"))), "");

    // Restore one file of a Fluvial snapshot to a directory.
    let files = fs::read_dir(&source).unwrap().map(|entry| entry.unwrap());
    let one = files.filter(|entry| entry.file_type().unwrap().is_file()).map(|entry| entry.file_name()).next().unwrap();
    let directory = up.folder().join("one");
    let words = [one.to_str().unwrap(), directory.to_str().unwrap()];
    let place = ["--cluster", "onprem", "--directory", words[1], "--path", words[0]];
    let arguments = ["restore", "tree", "--repository", "disk", "--wait", "--timeout", "60s"];
    api.fluvial(&[arguments.as_slice(), &place].concat()).unwrap();
    assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
    assert_eq!(fs::read(directory.join(&one)).unwrap(), fs::read(source.join(&one)).unwrap());
}

// A repository check finds missing packs.
//
// Retention does not read the contents of files. A backup applies the policy to its own dataset, and a prune applies it
// to all. Fluvial removes a lock of its own from another machine once it is in the way, 30 minutes old, and has been
// seen unchanged for 10. Other programs' locks stay until `restic unlock`.
// Promise: backups/retention
#[test]
fn retention_check_and_repository_errors_are_reported() {
    let up = Up::start(1, &["onprem"]);
    let api = &up.api;
    let source = up.folder().join("source");
    let repository = up.folder().join("repository");
    fs::create_dir_all(&source).unwrap();
    fs::create_dir(&repository).unwrap();
    fs::write(source.join("f"), tree::bytes(1, 3 << 20)).unwrap();
    api.path_dataset("tree", &source);
    path_repository(api, "disk", "onprem", &repository, &["--keep-last", "2"]);
    for round in 0..3 {
        fs::write(source.join("f"), tree::bytes(10 + round, 3 << 20)).unwrap();
        api.fluvial(&["dataset", "rescan", "tree"]).unwrap();
        let done = backup(api, "tree", "disk", &format!("round-{round}"));
        let forgotten = done["status"]["forgotten"].as_u64().unwrap_or_default();
        assert_eq!(forgotten, u64::from(round == 2), "{}", done["status"]);
    }
    api.wait_until("backuprepository", "disk", "/status/snapshotCount", |count| *count == 2);
    assert!(api.fluvial(&["repository", "check", "disk", "--read-data"]).unwrap().contains("no problems"));
    assert!(api.fluvial(&["repository", "prune", "disk"]).unwrap().contains("0 forgotten, 2 snapshots left"));

    // Using the repository with a wrong password fails, and so does a backup to a repository that does not exist.
    let uri = file_uri(&repository);
    let wrong = ["repository", "create", "wrong", "--uri", &uri, "--cluster", "onprem", "--password", "guess"];
    let refused = api.fluvial(&wrong).unwrap_err();
    assert!(refused.contains("the password is wrong"), "{refused}");
    api.fluvial(&[&wrong[..], &["--no-wait"]].concat()).unwrap();
    let failed = api.fluvial(&["backup", "tree", "--repository", "wrong", "--wait", "--timeout", "60s"]).unwrap_err();
    assert!(failed.contains("WrongPassword") && failed.contains("the password is wrong"), "{failed}");
    let unknown = api.fluvial(&["backup", "tree", "--repository", "nowhere"]).unwrap_err();
    assert!(unknown.contains("nowhere"), "{unknown}");

    damage_a_pack(&repository);
    let damaged = api.fluvial(&["repository", "check", "disk", "--read-data"]).unwrap_err();
    assert!(damaged.contains("is damaged"), "{damaged}");
    let condition = api.get("backuprepository", "disk").unwrap()["status"]["conditions"][0].clone();
    assert_eq!((&condition["status"], &condition["reason"]), (&"False".into(), &"Damaged".into()));
}

// A restore or a check reads a repository without a lock if it cannot write one, because the disk is full or
// write-protected, or the keys may only read.
#[test]
fn a_repository_on_a_full_or_read_only_disk_is_restored_and_checked() {
    let up = Up::start(1, &["a"]);
    let path = |name: &str| up.folder().join(name).to_str().unwrap().to_owned();
    let run = |words: &[&str]| up.api.fluvial(words).unwrap();
    let disk = Disk::new(path("image").into(), path("disk").into(), 32);
    fs::create_dir(path("source")).unwrap();
    fs::write(path("source/file"), "text").unwrap();
    run(&["repository", "create", "safe", "--uri", &path("disk/repository"), "--password", "secret"]);
    run(&["dataset", "create", "set", "--source", &path("source"), "--wait"]);
    run(&["backup", "set", "--repository", "safe", "--wait"]);
    let restore_to = |target: &str| {
        let directory = path(target);
        run(&["restore", "set", "--repository", "safe", "--directory", &directory, "--path", "./file", "--wait"]);
        assert_eq!(fs::read_to_string(format!("{directory}/file")).unwrap(), "text");
    };
    disk.fill();
    restore_to("from-full");
    disk.set_read_only(true);
    restore_to("from-read-only");
    assert!(run(&["repository", "check", "safe"]).contains("no problems"));
}

// A restore into a directory is written beside it and then renamed, so the directory cannot be a mount point.
#[test]
fn a_mount_point_is_refused_as_the_target_of_a_restore() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = up.folder().join("source");
    tree::make(&source, 5, 10, 1000);
    api.path_dataset("set", &source);
    path_repository(api, "safe", "a", &up.folder().join("repository"), &[]);
    backup(api, "set", "safe", "first");
    let mount_point = up.folder().join("spare");
    let _disk = Disk::new(up.folder().join("image"), mount_point.clone(), 32);
    let refused = api.fluvial(&[
        "restore",
        "set",
        "--repository",
        "safe",
        "--directory",
        mount_point.to_str().unwrap(),
        "--wait",
    ]);
    assert!(refused.as_ref().is_err_and(|error| error.contains("it is a mount point")), "{refused:?}");
    assert!(!up.folder().join("spare.partial").exists(), "files were written to the other file system");
}

#[test]
fn a_repository_becomes_ready_when_its_secret_is_created() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let password = serde_json::json!({ "name": "late", "key": "password" });
    let uri = file_uri(&up.folder().join("repository"));
    let repository = serde_json::json!({
        "apiVersion": "fluvial.io/v1alpha1", "kind": "BackupRepository", "metadata": { "name": "disk" },
        "spec": { "uri": uri, "cluster": "a", "create": true, "passwordSecretRef": password },
    });
    api.apply(&repository.to_string()).unwrap();
    let names_secret = |conditions: &Value| conditions.to_string().contains("default/late/password");
    api.wait_until("backuprepository", "disk", "/status/conditions", names_secret);
    api.kubectl(&["create", "secret", "generic", "late", "--from-literal=password=word"]).unwrap();
    api.wait_until("backuprepository", "disk", "/status/conditions/0/status", |ready| ready == "True");
}

// Promise: backups/verified-restore
#[test]
fn restore_from_a_damaged_repository_fails_as_corrupt() {
    let up = Up::start(1, &["onprem"]);
    let api = &up.api;
    let source = up.folder().join("source");
    let repository = up.folder().join("repository");
    fs::create_dir_all(&source).unwrap();
    fs::create_dir(&repository).unwrap();
    fs::write(source.join("f"), tree::bytes(1, 3 << 20)).unwrap();
    api.path_dataset("tree", &source);
    path_repository(api, "disk", "onprem", &repository, &[]);
    backup(api, "tree", "disk", "only");
    damage_a_pack(&repository);

    api.path_storage("homes", "onprem", &up.folder().join("homes"));
    let restore = ["restore", "tree", "--repository", "disk", "--to", "homes", "--wait", "--timeout", "60s"];
    let failed = api.fluvial(&restore).unwrap_err();
    for part in ["Corrupt", "\"f\" cannot be restored", "fluvial repository check"] {
        assert!(failed.contains(part), "{failed}");
    }
    assert!(!failed.contains("check NAME"), "{failed}");

    // The next snapshot shares the damaged pack, and a check of the structure alone proves no repair.
    let failed = api.fluvial(&["backup", "tree", "--to", "disk", "--wait", "--timeout", "60s"]).unwrap_err();
    assert!(failed.contains("Damaged") && failed.contains("check disk --read-data"), "{failed}");
    let failed = api.fluvial(&["repository", "check", "disk"]).unwrap_err();
    assert!(failed.contains("a restore could not read its snapshot"), "{failed}");
}

/// Flips a bit in a pack that holds the contents of files.
fn damage_a_pack(repository: &Path) {
    let packs =
        Command::new("find").arg(repository.join("data")).args(["-type", "f", "-size", "+1M"]).output().unwrap();
    let packs = String::from_utf8(packs.stdout).unwrap();
    let pack = packs.lines().next().unwrap();
    let mut bytes = fs::read(pack).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(pack, bytes).unwrap();
}

/// Waits until an operation has moved some bytes and has not ended.
#[track_caller]
fn in_the_middle(api: &Api, kind: &str, name: &str) {
    wait_for(DEADLINE, "some bytes to be transferred", || {
        let status = api.get(kind, name).ok_or("gone")?["status"].clone();
        let ended = ["Complete", "Failed", "Cancelled"].iter().any(|phase| status["phase"] == *phase);
        assert!(!ended, "{name} finished before the fault could be injected: {status}");
        if status["progress"]["bytesDone"].as_u64() > Some(0) { Ok(()) } else { Err(status.to_string()) }
    });
}

// Promise: backups/atomic-snapshot
// Promise: backups/verified-restore
#[test]
fn backup_and_restore_resume_after_the_agent_is_killed() {
    let mut federation = Federation::start(1, &["onprem"]);
    let api = federation.api.clone();
    let source = federation.folder().join("source");
    let repository = federation.folder().join("repository");
    tree::make(&source, 31, 1500, 20_000);
    for number in 0..8 {
        fs::write(source.join(format!("large-{number}")), tree::bytes(40 + number, 48 << 20)).unwrap();
    }
    fs::create_dir(&repository).unwrap();
    api.path_dataset("tree", &source);
    path_repository(&api, "disk", "onprem", &repository, &[]);

    api.fluvial(&["backup", "tree", "--repository", "disk", "--name", "killed"]).unwrap();
    in_the_middle(&api, "databackup", "killed");
    federation.kill_member("onprem");
    assert_eq!(
        restic(&repository, &["snapshots", "--json", "--no-lock"]).unwrap().trim(),
        "[]",
        "an interrupted backup must leave no snapshot"
    );
    federation.run_member("onprem");
    api.fluvial(&["op", "wait", "killed", "--timeout", "180s"]).unwrap();
    restic(&repository, &["check", "--read-data"]).unwrap();

    api.path_storage("homes", "onprem", &federation.folder().join("homes"));
    let arguments =
        ["restore", "again", "--from", "default/tree", "--repository", "disk", "--to", "homes", "--name", "back"];
    api.fluvial(&arguments).unwrap();
    in_the_middle(&api, "datarestore", "back");
    api.fluvial(&["op", "pause", "back"]).unwrap();
    federation.kill_member("onprem");
    assert_eq!(api.get("dataset", "again"), None, "the dataset must not appear until the restore is complete");
    federation.run_member("onprem");
    api.wait_until("datarestore", "back", "/status/phase", |phase| phase == "Paused");
    api.fluvial(&["op", "resume", "back"]).unwrap();
    api.fluvial(&["op", "wait", "back", "--timeout", "180s"]).unwrap();
    assert_eq!(tree::difference(&source, &folder(&api.home("again", "homes"))), "");
}

// Limits: a recurring restore must have a Storage as its target, and each run takes the newest snapshot. If a snapshot
// has the same file count and size as a version without digests, the rollback lasts until the sources change.
// Promise: backups/rollback
#[test]
fn dataset_is_rolled_back_while_mounted() {
    let up = Up::start(1, &["onprem"]);
    let api = &up.api;
    let source = up.folder().join("source");
    let repository = up.folder().join("repository");
    fs::create_dir_all(&source).unwrap();
    fs::create_dir(&repository).unwrap();
    fs::write(source.join("weights"), "good").unwrap();
    api.path_dataset("model", &source);
    api.path_storage("homes", "onprem", &up.folder().join("homes"));
    path_repository(api, "disk", "onprem", &repository, &[]);
    let good = backup(api, "model", "disk", "before")["status"]["snapshot"]["id"].as_str().unwrap().to_owned();
    let mount = Mounted::new(api, "model", up.folder().join("mount"));
    let reads = |expected: &str| {
        wait_for(DEADLINE, "readers to see the version", || {
            match fs::read_to_string(mount.directory.join("weights")) {
                Ok(now) if now == expected => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    };
    reads("good");
    fs::write(source.join("weights"), "broken").unwrap();
    api.fluvial(&["dataset", "rescan", "model"]).unwrap();
    reads("broken");
    let back = ["restore", "model", "--repository", "disk", "--snapshot", &good, "--to", "homes", "--wait"];
    api.fluvial(&back).unwrap();
    reads("good");

    let homes = || api.query("select uri, root, state, verified_at from homes").unwrap();
    let before = homes();
    let planned = api.fluvial(&[&back[..], &["--dry-run"]].concat()).unwrap();
    assert!(planned.contains("nothing was restored"), "{planned}");
    assert_eq!(homes(), before);

    let again = ["restore", "model", "--repository", "disk", "--to", "homes", "--name", "again"];
    api.fluvial(&[&again[..], &["--schedule", "* * * * * *"]].concat()).unwrap();
    api.wait_until("datarestore", "again", "/status/lastSuccessfulTime", Value::is_string);
    api.fluvial(&["op", "cancel", "again"]).unwrap();
    reads("good");
    api.fluvial(&["unmount", mount.directory.to_str().unwrap()]).unwrap();
}

#[test]
fn volumes_that_are_not_mounted_replace_no_version_copy_or_backup() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let [source, repository, homes] = ["source", "repository", "homes"].map(|name| up.folder().join(name));
    tree::make(&source, 1, 5, 100);
    fs::create_dir(&homes).unwrap();
    let root = api.path_dataset("tree", &source)["status"]["root"].clone();
    api.path_storage("homes", "a", &homes);
    path_repository(api, "disk", "a", &repository, &["--keep-last", "1"]);
    backup(api, "tree", "disk", "good");
    // Simulates an unmounted volume, which leaves only its empty mount point.
    let unmount = |volume: &Path| {
        fs::rename(volume, volume.with_extension("away")).unwrap();
        fs::create_dir(volume).unwrap();
    };
    let refused = |command: &[&str]| api.fluvial(&[command, &["--wait", "--timeout=60s"]].concat()).unwrap_err();

    unmount(&source);
    for command in [["backup", "tree", "--repository=disk"], ["migrate", "tree", "--to=homes"]] {
        let message = refused(&command);
        assert!(message.contains("SourceEmpty") && message.contains("mount it"), "{message}");
    }
    api.kubectl(&["annotate", "dataset", "tree", "fluvial.io/rescan-every=5s"]).unwrap();
    let is_refused = |conditions: &Value| conditions.to_string().contains("had files and are now empty");
    assert_eq!(api.wait_until("dataset", "tree", "/status/conditions", is_refused)["status"]["root"], root);
    fs::rename(source.with_extension("away"), &source).unwrap();

    unmount(&repository);
    let message = refused(&["backup", "tree", "--repository=disk"]);
    assert!(message.contains("mount its volume"), "{message}");
    api.wait_until("backuprepository", "disk", "/status/conditions/0/reason", |reason| reason == "NotFound");
    assert_eq!(fs::read_dir(&repository).unwrap().count(), 0);
}

// The SQL table `copies` shows which version a snapshot holds. It holds none if the dataset has setuid or setgid files,
// or if `skip_unsupported` leaves links out of the dataset's versions. The backup of such a dataset reads its folder,
// to get those links. If it has to read a copy or a chosen version, it lacks them.
#[test]
fn a_backup_records_its_version_without_a_sync() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = up.folder().join("source");
    tree::make(&source, 1, 5, 100);
    api.path_dataset("tree", &source);
    path_repository(api, "disk", "a", &up.folder().join("repository"), &[]);
    let snapshots_are = |expected: Value| {
        wait_for(DEADLINE, "the snapshots' versions", || {
            let rows = api.query("select version, current from copies where kind = 'snapshot' order by version")?;
            if rows == expected { Ok(()) } else { Err(rows.to_string()) }
        });
    };
    backup(api, "tree", "disk", "first");
    snapshots_are(serde_json::json!([{ "version": 1, "current": 1 }]));

    // Back up a new file before any scan has seen it. The snapshot must be matched to the version that a later scan
    // finds.
    fs::write(source.join("new"), "2").unwrap();
    backup(api, "tree", "disk", "second");
    api.kubectl(&["annotate", "dataset", "tree", "fluvial.io/rescan-requested=1"]).unwrap();
    let both = serde_json::json!([{ "version": 1, "current": 0 }, { "version": 2, "current": 1 }]);
    snapshots_are(both.clone());
    api.path_storage("mirrors", "a", &up.folder().join("mirrors"));
    api.fluvial(&["sync", "tree", "--to=mirrors", "--wait", "--timeout=60s"]).unwrap();
    snapshots_are(both);
}

// A backup reads from a copy only after it has looked for changes at the sources. It leaves out the files that other
// people have put into that copy.
#[test]
fn backup_looks_at_the_source_first_and_names_the_version_if_that_is_gone() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let [source, repository, homes] = ["source", "repository", "homes"].map(|name| up.folder().join(name));
    fs::create_dir(&source).unwrap();
    fs::write(source.join("old"), "1").unwrap();
    api.path_dataset("tree", &source);
    api.path_storage("homes", "a", &homes);
    path_repository(api, "disk", "a", &repository, &[]);
    api.fluvial(&["migrate", "tree", "--to=homes", "--wait", "--timeout=60s"]).unwrap();
    fs::write(source.join("new"), "2").unwrap();
    backup(api, "tree", "disk", "grown");
    assert_eq!(restic(&repository, &["dump", "latest", "/default/tree/new"]).unwrap(), "2");

    fs::write(source.join("newest"), "3").unwrap();
    api.path_storage("mirrors", "a", &up.folder().join("mirrors"));
    api.fluvial(&["sync", "tree", "--to=mirrors", "--path=train", "--wait", "--timeout=60s"]).unwrap();
    fs::write(up.folder().join("mirrors/train/foreign"), "theirs").unwrap();
    fs::remove_dir_all(&source).unwrap();
    api.run("backup tree --repository disk --name gone --wait --allow-stale");
    let status = &api.get("databackup", "gone").unwrap()["status"];
    let version = format!("took version {:.12} of 20", status["snapshot"]["root"].as_str().unwrap());
    assert!(status["message"].as_str().unwrap().contains(&version), "{status}");
    assert_eq!(status["snapshot"]["files"], 3);
}

// An incomplete snapshot has the restic tag `incomplete`, and its report is `/NAMESPACE/NAME.fluvial/report.jsonl`. Its
// restore gives the files that it has and fails as `Incomplete`, or as `PartOfVersion` if the dataset already has
// copies, none of which it replaces.
// Promise: backups/incomplete-snapshot
#[test]
fn backup_with_a_bad_file_is_incomplete_and_so_is_its_restore() {
    let minio = Minio::start();
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let proxy = Proxy::start(&minio.endpoint);
    minio.create_bucket("data");
    minio.put_object("data", "d/fine", b"12345");
    api.s3_dataset_at("d", "data/d", &minio, &proxy.endpoint);
    path_repository(api, "disk", "a", &up.folder().join("repository"), &["--keep-last", "1"]);
    api.path_storage("homes", "a", &up.folder().join("homes"));
    backup(api, "d", "disk", "complete");
    let is_incomplete = |command: &[&str]| {
        let said = api.fluvial(&[command, &["--repository=disk", "--wait", "--timeout=60s"]].concat()).unwrap_err();
        assert!(said.contains("Incomplete") && said.contains("1 failed: \"secret\""), "{said}");
    };

    minio.put_object("data", "d/secret", b"123");
    proxy.set(Some(Plan { fault: Fault::Status(403), every: 1 }));
    is_incomplete(&["backup", "d", "--name=lacking"]);
    let report = api.fluvial(&["op", "report", "lacking", "-o", "csv"]).unwrap();
    assert!(report.contains("secret,Unreadable"), "{report}");
    api.wait_until("backuprepository", "disk", "/status/snapshotCount", |count| *count == 2);
    is_incomplete(&["restore", "again", "--from=default/d", "--to=homes", "--name=partial"]);
    assert_eq!(api.fluvial(&["op", "report", "partial", "-o", "csv"]).unwrap(), report);

    proxy.set(None);
    let status = &backup(api, "d", "disk", "mended")["status"];
    assert_eq!((&status["bytesRead"], &status["forgotten"]), (&3.into(), &2.into()));
    assert_eq!(fs::read(folder(&api.home("again", "homes")).join("fine")).unwrap(), b"12345");
}

// A damaged repository applies no retention. Fluvial does not create a repository again that has disappeared, and
// prunes nothing while a snapshot file is unreadable.
#[test]
fn a_backup_whose_check_fails_forgets_no_snapshot() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let repository = up.folder().join("repository");
    path_repository(api, "disk", "a", &repository, &["--keep-last", "1"]);
    for (name, size) in [("large", 1 << 20), ("small", 10)] {
        let source = up.folder().join(name);
        fs::create_dir(&source).unwrap();
        fs::write(source.join("f"), tree::bytes(1, size)).unwrap();
        api.path_dataset(name, &source);
        backup(api, name, "disk", name);
    }
    let mut remove_pack = Command::new("find");
    remove_pack.arg(repository.join("data")).args(["-type", "f", "-size", "+500k", "-delete"]);
    stdout_of(remove_pack.output().unwrap()).unwrap();

    let failure = api.fluvial(&["backup", "small", "--repository=disk", "--check", "--wait"]).unwrap_err();
    assert!(failure.contains("retention was not applied; the check found"), "{failure}");
    assert_eq!(fs::read_dir(repository.join("snapshots")).unwrap().count(), 3);
}

// Only an administrator can restore a snapshot of a namespace that is deleted. The first backup refuses to create a
// repository in a place that has other files.
// Promise: backups/contents
#[test]
fn a_snapshot_has_the_dataset_and_the_placements_that_name_it() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = up.folder().join("source");
    let repository = up.folder().join("repository");
    tree::make(&source, 1, 5, 100);
    for name in ["d", "other"] {
        api.path_dataset(name, &source);
        api.fluvial(&["placement", "create", name, "--dataset", name, "--wait"]).unwrap();
    }
    path_repository(api, "disk", "a", &repository, &[]);
    backup(api, "d", "disk", "saved");
    let entry = restic(&repository, &["dump", "latest", "/default/d.fluvial/dataset.json"]).unwrap();
    let entry: Value = serde_json::from_str(&entry).unwrap();
    assert_eq!(entry["catalog"]["spec"]["mounts"][0]["mountPoint"], file_uri(&source));
    let placements = entry["catalog"]["placements"].as_array().unwrap();
    assert_eq!(placements.len(), 1);
    assert_eq!(placements[0]["spec"]["datasets"]["names"][0], "d");
}
