//! Fluvial neither writes to nor removes from a location that belongs to somebody else.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use fluvial_tests::bed::fluvial_bin;
use fluvial_tests::federation::{Api, DEADLINE, Federation, Process, Up, stdout_of};
use fluvial_tests::machines::proxy::Proxy;
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;

use super::{run, small_dataset, states, until_file};

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap()
}

fn files(folder: &Path, contents: &str) {
    fs::create_dir_all(folder).unwrap();
    (0..4).for_each(|n| fs::write(folder.join(n.to_string()), contents).unwrap());
}

fn create_repository(api: &Api, folder: &Path, name: &str, place: &str, code: i32, expected: &str) {
    fs::write(folder.join("password"), "secret").unwrap();
    let at = folder.display();
    let line = format!("repository create {name} --cluster a --uri {at}/{place} --password file:{at}/password");
    run(api, &format!("{line} --keep-last 1 --wait"), code, expected);
}

// `--remove-copies` removes nothing if any of the copies overlaps a source.
//
// Limits: imports and restores may write into the source of their own dataset. A repository is checked only when it is
// created. Links and bind mounts are resolved for up to 1,000 places, but not inside a source, and not for exports of
// the catalog.
//
// The names `.fluvial-versions` and `_catalog` are reserved in each Storage.
// Promise: ownership/overlap
#[test]
fn sources_repositories_and_copies_are_spared_under_any_name() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let folder = up.folder();
    let source = small_dataset(&up.api, up.folder());
    files(&folder.join("one/sales"), "production");
    symlink(folder.join("one/sales"), folder.join("sales")).unwrap();
    api.path_dataset("sales", &folder.join("sales"));
    create_repository(api, folder, "safe", "one/restic", 0, "");
    run(api, "sync d --to one --path sales --wait", 1, "overlaps the source of dataset sales");
    run(api, "sync d --to one --path sales --dry-run", 1, "overlaps the source of dataset sales");
    run(api, "sync d --to one --path restic --wait", 1, "overlaps the backup repository safe");
    run(api, "sync d --to one --path _catalog --wait", 1, "overlaps the exports of the catalog");
    files(&folder.join("one/theirs"), "theirs");
    run(api, "namespace create team", 0, "");
    run(api, &format!("dataset create theirs -n team --mount {}/one/theirs --wait", folder.display()), 0, "");
    run(api, "sync d --to one --path theirs --wait", 1, "overlaps the source of a dataset in another namespace");
    run(api, "backup d --repository safe --wait", 0, "");
    let restore = format!("restore d --repository safe --cluster a --wait --directory {}", folder.display());
    run(api, &format!("{restore}/one/sales/restored"), 1, "overlaps the source of dataset sales");
    create_repository(api, folder, "inner", "sales/restic", 1, "overlaps the source of dataset sales");
    assert_eq!((states(api), fs::read_dir(folder.join("sales")).unwrap().count()), (vec![], 4));
    assert_eq!(read(&folder.join("sales/0")), "production");

    // Replace the source of `d` by a link to its copy, so that removing the copy would destroy the source. That is
    // refused, and the refusal also keeps the copy of `sales` in the same Storage.
    run(api, "sync d --to two --wait", 0, "");
    run(api, "sync sales --to two --wait", 0, "");
    fs::remove_dir_all(&source).unwrap();
    symlink(folder.join("two/d"), &source).unwrap();
    run(api, "delete dataset d --remove-copies", 1, "keep the copies");
    run(api, "delete storage two --remove-copies", 1, "is its source, which is never removed");
    assert_eq!((read(&source.join("3")), read(&folder.join("two/sales/0"))), ("file 3".into(), "production".into()));
    assert_eq!(states(api), ["two mirror Ready"; 2]);

    run(api, "delete dataset d --keep-copies", 0, "");
    api.path_dataset("heir", &folder.join("two/sales"));
    run(api, "delete dataset sales --remove-copies", 1, "overlaps the source of dataset heir");
    run(api, "delete dataset heir", 0, "");
    run(api, "delete dataset sales --remove-copies", 0, "removed file://");
    assert!(!folder.join("two/.fluvial-versions/claims/sales").exists());
}

// Removing a Storage is refused if it has the last intact copy of a tagged version.
#[test]
fn tag_is_read_in_the_copy_that_stays_before_another_is_removed() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let folder = up.folder();
    let source = small_dataset(&up.api, up.folder());
    api.path_storage("three", "a", &folder.join("three"));
    run(api, "sync d --to one --to two --to three --wait", 0, "");
    run(api, "dataset tag d paper", 0, "");
    fs::write(source.join("3"), "changed").unwrap();
    run(api, "sync d --to one --to two --to three --wait", 0, "");
    api.until_described("d");
    fs::remove_dir_all(folder.join("three/.fluvial-versions")).unwrap();
    run(api, "delete storage two --remove-copies", 0, "in one is intact");
    run(api, "delete storage one --remove-copies", 1, "version 1 (paper)");
    run(api, "dataset cat d@paper:3", 0, "file 3");
}

// Two addresses of the same bucket are one place, and buckets of the same name on different servers are different
// places.
//
// To compare two addresses of a bucket, the agent writes an object named `.fluvial-probe-…` through one and looks for
// it through the other. If the keys do not allow that, or a server does not answer, it compares only IP addresses and
// ports. A claim and a description add a few requests to each pass that writes, which cost plans leave out.
#[test]
fn same_bucket_name_at_another_provider_is_another_place_and_claims_cost_few_requests() {
    let up = Up::start(1, &["a"]);
    let old = Minio::start();
    let new = Minio::start();
    let api = &up.api;
    let line = Proxy::start(&new.endpoint);
    [&old, &new].iter().for_each(|minio| minio.create_bucket("lake"));
    (0..4).for_each(|n| old.put_object("lake", &format!("data/{n}"), b"first"));
    api.s3_dataset("d", "lake/data", &old);
    api.s3_storage_at("alias", "a", "lake", &old, &old.endpoint.replace("127.0.0.1", "localhost"));
    run(api, "sync d --to alias --path data/copy --wait", 1, "overlaps the dataset's source");
    assert_eq!(old.keys("lake").len(), 4);

    api.s3_storage_at("new", "a", "lake", &new, &line.endpoint);
    run(api, "sync d --to new --path data --wait", 0, "verified 4 file");
    api.until_described("d");
    line.take_requests();
    run(api, "sync d --to new --wait", 0, "4 unchanged");
    let idle = line.take_requests();
    old.put_object("lake", "data/0", b"second");
    run(api, "sync d --to new --wait --keep 0", 0, "1 changed");
    api.until_described("d");
    // An idle sync makes one listing. One change takes seven requests: two listings, the object, reading and writing the
    // claim, and listing and writing the description.
    assert_eq!((idle, line.take_requests()), (1, 7));

    run(api, "dataset tag d paper", 0, "kept in new");
    new.put_object("lake", "data/1", b"wrong");
    run(api, "verify d --repair", 0, "1 repaired");
    run(api, "delete dataset d --remove-copies", 0, "removed s3://lake/data");
    assert_eq!((old.keys("lake").len(), new.all_keys("lake")), (4, vec![]));
}

// Limits: a claim that is not stored is remembered only by the agent, and so stops no other agent. Only on S3 is a
// claim written with a conditional request. Elsewhere, two fleets that start at the same moment can each make one pass.
// Promise: ownership/claims
#[test]
fn another_fleet_and_a_dataset_that_was_made_again_must_take_a_mirror_over() {
    let first = Up::start(1, &["a"]);
    let second = Up::start(1, &["a"]);
    let source = small_dataset(&first.api, first.folder());
    let mirror = first.folder().join("one/d");
    run(&first.api, "sync d --to one --wait", 0, "");
    files(&second.folder().join("source"), "second");
    second.api.path_dataset("d", &second.folder().join("source"));
    second.api.path_storage("one", "a", &first.folder().join("one"));
    run(&second.api, "sync d --to one --wait", 1, "is claimed by another fleet, as a copy of dataset d");
    assert_eq!((tree::difference(&source, &mirror), states(&second.api)), (String::new(), vec![]));
    run(&second.api, "sync d --to one --take-over --wait", 0, "4 changed");
    run(&first.api, "sync d --to one --wait", 1, "is claimed by another fleet");
    run(&first.api, "delete dataset d --remove-copies", 1, "is claimed by another fleet");
    assert_eq!((read(&mirror.join("0")), states(&first.api)), ("second".into(), vec!["one mirror Damaged".into()]));

    let api = &first.api;
    run(api, "cutover d --to two", 0, "");
    fs::write(first.folder().join("two/d/0"), "production").unwrap();
    run(api, "delete dataset d --keep-copies", 0, "");
    api.path_dataset("d", &source);
    run(api, "sync d --to two --wait", 1, "is or was the source of dataset d, and may still be in use");
    assert_eq!(read(&first.folder().join("two/d/0")), "production");
}

// After a hub is restored, backups do not apply their retention policy until you edit or prune the repository.
// `sync --take-over` overwrites a copy whose claim would stop the sync, and `verify --take-over` reclaims a copy after
// a hub was restored.
//
// A restored hub reuses no version number: it skips 1,000, plus ten for each second since the snapshot.
//
// The claim of the copy at `STORAGE/PATH` is the file `STORAGE/.fluvial-versions/claims/PATH/claim.json`. It names the
// fleet, the dataset and the copy's tags, says whether the copy has become the source, and has a counter that rises
// with each change.
// Promise: ownership/restored-hub
#[test]
fn restored_hub_goes_on_where_the_claims_agree_and_nowhere_else() {
    let mut federation = Federation::start(1, &["a"]);
    let folder = federation.folder().to_owned();
    let api = &Api { kubeconfig: federation.api.kubeconfig.clone() };
    api.path_storage("st", "a", &folder.join("st"));
    let names = ["moved", "quiet", "replaced", "tagged"];
    for name in names {
        files(&folder.join(name), "old");
        api.path_dataset(name, &folder.join(name));
        let verb = if name == "replaced" { "migrate" } else { "sync --follow --interval 1s" };
        run(api, &format!("{verb} {name} --to st --name {name} --wait"), 0, "");
    }
    create_repository(api, &folder, "safe", "safe", 0, "");
    run(api, "backup quiet --repository safe --wait", 0, "");
    let at = folder.display();
    let password = format!("file:{}/password", folder.display());
    run(api, &format!("hub snapshot save {at}/snapshot --password {password}"), 0, "");

    run(api, "cutover moved --to st", 0, "");
    fs::write(folder.join("st/moved/0"), "production").unwrap();
    run(api, "dataset tag tagged paper", 0, "");
    wait_for(DEADLINE, "the tag to be in the claim", || {
        let claim = read(&folder.join("st/.fluvial-versions/claims/tagged/claim.json"));
        if claim.contains("paper") { Ok(()) } else { Err(claim) }
    });
    fs::write(folder.join("replaced/0"), "newer").unwrap();
    run(api, "migrate replaced --to st --wait", 0, "is being removed");
    api.wait_until("dataset", "replaced", "/status/homes", |homes| homes[1].is_null());

    federation.kill_hub(1);
    ["quiet", "tagged"].iter().for_each(|name| fs::write(folder.join(name).join("0"), "new").unwrap());
    fs::remove_dir_all(federation.hub_dir(1)).unwrap();
    let hub = federation.hub_dir(1);
    let listen = federation.urls[0].trim_start_matches("https://").to_owned();
    let restore = format!("hub snapshot restore {at}/snapshot --password {password} --listen {listen} --settle 1s");
    let restore = format!("{restore} --data-dir {} --kubeconfig {at}/restored", hub.display());
    stdout_of(Command::new(fluvial_bin()).args(restore.split(' ')).output().unwrap()).unwrap();
    federation.run_hub(1);
    run(api, "status --wait", 0, "");

    until_file(&folder.join("st/quiet/0"), "new");
    // The second message replaces the first once the hub has imported the tag from the copy's description.
    let about_the_tag = ["give up the tags paper", "has been written since this hub's snapshot"];
    for (name, reasons) in [("moved", &["by a cutover that this hub does not know of"][..]), ("tagged", &about_the_tag)]
    {
        let says_why = |text: &str| reasons.iter().any(|why| text.contains(why));
        api.wait_until("datamigrate", name, "/status/message", |message| message.as_str().is_some_and(says_why));
        let status = run(api, "status", 0, "");
        assert!(says_why(&status), "{status}");
    }
    assert_eq!(
        (read(&folder.join("st/moved/0")), read(&folder.join("st/tagged/0"))),
        ("production".into(), "old".into())
    );
    api.wait_until("dataset", "replaced", "/status/homes/0/state", |state| state == "Damaged");
    api.wait_until("dataset", "quiet", "/status/version", |version| version.as_u64() > Some(1000));

    let snapshots = || fs::read_dir(folder.join("safe/snapshots")).unwrap().count();
    run(api, "backup quiet --repository safe --wait", 0, "the retention is not applied");
    assert_eq!(snapshots(), 2);
    run(api, "repository prune safe", 0, "");
    run(api, "backup tagged --repository safe --wait", 0, "");
    run(api, "backup quiet --repository safe --wait", 0, "");
    assert_eq!(snapshots(), 2);

    run(api, "verify tagged --take-over", 0, "is intact");
    until_file(&folder.join("st/tagged/0"), "new");
    assert_eq!(read(&folder.join("st/moved/0")), "production");
}

/// Joins a member that has mounts of its own, as if on another machine.
fn member_apart(federation: &Federation, name: &str) -> Process {
    federation.join_member(name, &federation.token(&["--cluster", name])).unwrap();
    let mut command = Command::new("unshare");
    command.arg("--mount").arg(fluvial_bin()).args(["member", "run", "--data-dir"]).arg(federation.member_dir(name));
    let process = Process::start(&mut command, &federation.folder().join(format!("member-{name}.log")));
    federation.api.wait_until("cluster", name, "/status/state", |state| state == "Ready");
    process
}

fn on_machine_of(member: &Process, script: &str) {
    let pid = member.id().to_string();
    stdout_of(Command::new("nsenter").args(["-m", "-t", &pid, "sh", "-c", script]).output().unwrap()).unwrap();
}

// A source folder is tied to the cluster and the file system where it was first listed. A sync fails instead of reading
// another machine's folder of the same path, or the directory below a volume that is no longer mounted.
//
// Another cluster needs no `--cluster` if it has the same mounts or network directory. The nodes of a Kubernetes
// cluster are not told apart.
#[test]
fn folder_stays_with_its_machine_and_its_file_system() {
    // Turn relaying off. Otherwise member `b` would read the folder through member `a`, and never try its own file
    // system.
    let federation = Federation::start_with(1, &[], &["--relay-limit=off"]);
    let api = &federation.api;
    let a = member_apart(&federation, "a");
    let _b = member_apart(&federation, "b");
    let disk = federation.folder().join("disk");
    let mirror = federation.folder().join("st/d");
    files(&disk.join("set"), "of the root file system");
    let at = disk.display();
    on_machine_of(&a, &format!("mount -t tmpfs disk {at} && mkdir {at}/set && echo -n a >{at}/set/0"));
    api.path_dataset("d", &disk.join("set"));
    api.path_storage("st", "b", &federation.folder().join("st"));
    api.path_storage("near", "a", &federation.folder().join("near"));
    run(api, "sync d --to near --wait", 0, "verified 1 file");
    run(api, "sync d --to st --wait", 1, "nothing shows that this machine has the same one");
    assert!(!mirror.exists());

    let usb = federation.folder().join("usb");
    on_machine_of(&a, &format!("mkdir {0} && mount -t tmpfs usb {0}", usb.display()));
    api.path_storage("usb", "a", &usb);
    run(api, "sync d --to usb --wait", 0, "verified 1 file");
    on_machine_of(&a, &format!("umount -l {}", usb.display()));
    run(api, "dataset remove-copy d --from usb", 1, "which is not mounted there now");

    on_machine_of(&a, &format!("umount {at}"));
    run(api, "sync d --to near --wait", 1, "which is not mounted there now");
    run(api, "cluster remove a --keep-copies", 0, "");
    run(api, "dataset rescan d", 1, "the folder is in cluster a, which does not exist");
    assert_eq!(read(&federation.folder().join("near/d/0")), "a");
    run(api, "dataset set-source d --cluster b --wait", 0, "4 files");
    run(api, "sync d --to st --wait", 0, "verified 4 file");
}

// `--take-over` does not apply to the later passes of a follower.
#[test]
fn a_follower_takes_a_copy_over_only_in_its_first_pass() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = small_dataset(api, up.folder());
    let lose_claim_and_write = |contents: &str| {
        api.until_described("d");
        let path = up.folder().join("one/.fluvial-versions/claims/d/claim.json");
        let mut claim: serde_json::Value = serde_json::from_str(&read(&path)).unwrap();
        claim["fleet"]["id"] = "another".into();
        let staged = up.folder().join("claim.json");
        fs::write(&staged, claim.to_string()).unwrap();
        fs::rename(staged, path).unwrap();
        fs::write(source.join("0"), contents).unwrap();
    };
    run(api, "sync d --to one --wait", 0, "");
    lose_claim_and_write("second");
    run(api, "sync d --to one --take-over --follow --interval 1s --name follower --wait", 0, "");
    until_file(&up.folder().join("one/d/0"), "second");

    lose_claim_and_write("the third");
    api.wait_until("datamigrate", "follower", "/status/reason", |reason| reason == "NotOwner");
    assert_eq!(read(&up.folder().join("one/d/0")), "second");
}
