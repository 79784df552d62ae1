//! What `sftp://` adds to the contract, against OpenSSH: trust, logins, lost connections and times in whole seconds.

use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::Path;
use std::sync::atomic::Ordering::SeqCst;

use bytes::Bytes;
use fluvial_base::copies::file_report::FileReason;
use fluvial_stores::access::location::{Access, Location};
use fluvial_stores::backend::{Attributes, Detail};
use fluvial_stores::error::TransferError;
use fluvial_stores::open::probe;
use fluvial_transfer::copy::{CopyJob, copy};
use fluvial_transfer::remove::remove_tree;
use tokio_util::sync::CancellationToken;

use crate::contract::{file, listed, path};
use crate::support::sshd::{PASSWORD, Sshd};
use crate::support::*;

const TIME: u64 = 1_700_000_000_100_000_000;

fn start() -> Sshd {
    Sshd::start(&bed("sshd"), "")
}

async fn refusal(location: &Location) -> String {
    let error = probe(location, Access::Read).await.unwrap_err();
    assert!(!error.is_transient(), "{error}");
    error.to_string()
}

fn names(directory: &Path) -> Vec<String> {
    describe(directory).into_keys().map(|path| path.display().to_string()).collect()
}

// Another server gets neither the user name nor a credential, and the error shows its key. Keys may be separated by
// line breaks too, and host names in the lines of `ssh-keyscan` are ignored. To change a key, list both for a while.
#[tokio::test(flavor = "multi_thread")]
async fn only_a_server_with_the_given_host_key_sees_a_login() {
    let server = start();
    let trusting =
        |host_key: String| Location { options: [("host_key".into(), host_key)].into(), ..server.location("") };
    let key = server.text("host-ed25519.pub");
    let remedy = format!("host_key={}", server.fingerprint("host-ed25519"));
    let unknown = refusal(&Location { options: [].into(), ..server.location("") }).await;
    assert!(unknown.contains(key.split(' ').nth(1).unwrap()) && unknown.ends_with(&remedy), "{unknown}");
    for wrong in [server.text("id.pub"), server.fingerprint("id")] {
        let error = refusal(&trusting(wrong)).await;
        assert!(error.contains("differs from the option") && error.ends_with(&remedy), "{error}");
    }
    for invalid in ["yes".to_owned(), "SHA256:short".to_owned(), format!("@revoked * {key}")] {
        assert!(refusal(&trusting(invalid)).await.contains("must hold fingerprints"));
    }
    assert!(!server.text("log").contains("tester"));

    server.generate("host-rsa", &["-t", "rsa", "-b", "2048", "-N", ""]);
    server.give_to_user(&server.file("host-rsa"));
    for right in [
        server.text("host-rsa.pub"),
        server.fingerprint("host-ed25519"),
        format!("{},{}", server.fingerprint("id"), server.fingerprint("host-ecdsa")),
        format!("# a comment\n[127.0.0.1]:{} {}", server.port, server.text("host-ecdsa.pub")),
    ] {
        probe(&trusting(right), Access::Read).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_and_passwords_log_in_and_a_wrong_one_is_tried_once() {
    let server = start();
    let with = |secrets: &[(&str, &str)]| Location {
        secrets: secrets.iter().map(|(name, value)| ((*name).to_owned(), (*value).into())).collect(),
        ..server.location("")
    };
    let rsa = server.authorize("rsa", &["-t", "rsa", "-b", "2048", "-m", "PEM", "-N", ""]);
    let sealed = server.authorize("sealed", &["-t", "ecdsa", "-a", "1", "-N", "sesame"]);
    let stranger = server.generate("stranger", &["-t", "ed25519", "-N", ""]);
    for secrets in [
        &[("password", PASSWORD)][..],
        &[("private_key", &rsa)],
        &[("private_key", &sealed), ("private_key_passphrase", "sesame")],
        &[("private_key", &stranger), ("password", PASSWORD)],
    ] {
        probe(&with(secrets), Access::Write).await.unwrap();
    }
    // Wrong credentials must fail even while the same user has an open connection that could be reused.
    let open = with(&[("password", PASSWORD)]).open().unwrap();
    open.probe(Access::Read).await.unwrap();
    let before = server.line.connections.load(SeqCst);
    for (secrets, expected) in [
        (&[("password", "hunter2")][..], "refused (the password of user \"tester\""),
        (&[("private_key", &stranger)], &server.fingerprint("stranger")),
        (&[("private_key", &sealed), ("private_key_passphrase", "hunter2")], "is missing or wrong"),
        (&[("private_key", server.file("id").to_str().unwrap())], "must be the text of"),
        (&[], "the agent's own keys are never used"),
    ] {
        let error = refusal(&with(secrets)).await;
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
    }
    assert_eq!(server.line.connections.load(SeqCst) - before, 2);
}

// An agent opens up to four connections for each login, and replaces one that is silent for 60 s. Modes are kept as in
// a directory, except that the SFTP user can always read the files, and write to the directories of a synced copy.
// Holes of sparse files are filled.
#[tokio::test(flavor = "multi_thread")]
async fn a_tree_goes_there_and_back_while_connections_break() {
    let server = start();
    let bench = Bench::new();
    make_tree(&bench.path("source"));
    let home = server.location("homes/1");
    server.line.cut_after.store(1 << 20, SeqCst);
    server.line.cuts.store(3, SeqCst);
    let there = copy(job("1", local(&bench.path("source")), home.clone()), bench.context()).await.unwrap();
    assert_eq!(server.line.cuts.swap(3, SeqCst), 0);
    assert_eq!(names(&server.home().join("homes/1")), names(&bench.path("source")));

    // SFTP stores times in whole seconds, so a copy back takes the fractions of seconds from the manifest.
    let back = CopyJob { source_root: Some(there.root), ..job("2", home.clone(), local(&bench.path("back"))) };
    copy(back, bench.context()).await.unwrap();
    assert_same(&bench.path("source"), &bench.path("back"));
    let again = copy(job("3", local(&bench.path("source")), home.clone()), bench.context()).await;
    assert!(matches!(again, Err(TransferError::TargetExists { .. })), "{again:?}");

    write(&server.home(), "other/file", b"1", 0o644, TIME);
    server.give_to_user(&server.home());
    symlink("../../other", server.home().join("homes/1/out")).unwrap();
    remove_tree(&permit(&home).await).await.unwrap();
    assert_eq!(names(&server.home()), ["homes", "other", "other/file"]);
}

// Each file is written under a temporary name, flushed, renamed and read back. Without OpenSSH's protocol extensions,
// files cannot be flushed, and are missing for a moment while they are replaced. A large file resumes with its missing
// parts, even after a restart.
#[tokio::test(flavor = "multi_thread")]
async fn an_upload_is_resumed_by_another_process_and_appears_only_whole() {
    let server = start();
    let name = path("a");
    let none = Attributes::default();
    let first = server.location("").open_in_place().unwrap();
    first.put(&name, &file(3), &Attributes::default(), "old".into()).await.unwrap();
    let upload = first.begin(&name, &file(4), &none).await.unwrap();
    first.put_part(&name, &upload, 1, 2, "34".into()).await.unwrap();
    first.begin(&path("abandoned"), &file(4), &none).await.unwrap();
    drop(first);

    let second = server.location("").open_in_place().unwrap();
    assert_eq!(listed(&*second, Detail::Full).await.len(), 1);
    assert!(second.can_continue(&name, &upload).await.unwrap());
    second.remove_leftovers().await.unwrap();
    second.put_part(&name, &upload, 0, 0, "12".into()).await.unwrap();
    assert_eq!(fs::read(server.home().join("a")).unwrap(), b"old");
    let tag = second.complete(&name, &upload, &file(4), &[]).await.unwrap().tag;
    assert_eq!(second.complete(&name, &upload, &file(4), &[]).await.unwrap().tag, tag, "as after a lost answer");
    assert_eq!(fs::read(server.home().join("a")).unwrap(), b"1234");
    assert_eq!(names(&server.home()), ["a"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn whole_seconds_at_a_mirror_neither_repeat_a_copy_nor_hide_a_change() {
    let server = start();
    let bench = Bench::new();
    let folder = bench.path("source");
    let target = server.location("mirror");
    for name in ["a", "b", "closed/c", "gone/d"] {
        write(&folder, name, name.as_bytes(), 0o444 | if name == "a" { 0o200 } else { 0 }, TIME);
    }
    fs::set_permissions(folder.join("closed"), Permissions::from_mode(0o555)).unwrap();
    let pass = async |previous| copy(mirror(&local(&folder), &target, previous), bench.context()).await.unwrap();
    let first = pass(None).await;
    let second = pass(Some(&first)).await;
    assert_eq!((second.root, second.changes.unchanged, second.changes.compared), (first.root, 4, 0));

    write(&folder, "a", b"A", 0o644, TIME + 1);
    fs::set_permissions(folder.join("closed"), Permissions::from_mode(0o755)).unwrap();
    fs::rename(folder.join("gone"), folder.join("closed/new")).unwrap();
    let third = pass(Some(&second)).await;
    assert_eq!((third.changes.changed, third.changes.renamed, third.bytes_copied), (1, 1, 1));
    let at = server.home().join("mirror");
    assert_eq!((names(&at), fs::read(at.join("a")).unwrap()), (names(&folder), b"A".to_vec()));
    assert_eq!(["a", "b"].map(|name| at.join(name).metadata().unwrap().mtime()), [1_700_000_001, 1_700_000_000]);
    assert_eq!(pass(Some(&third)).await.changes.unchanged, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_that_is_rewritten_right_after_a_pass_is_copied_again() {
    let server = start();
    let bench = Bench::new();
    let mut previous = None;
    for contents in ["1", "2", "3"] {
        fs::write(server.home().join("a"), contents).unwrap();
        let job = mirror(&server.location(""), &local(&bench.path("mirror")), previous.as_ref());
        previous = Some(copy(job, bench.context()).await.unwrap());
        assert_eq!(fs::read_to_string(bench.path("mirror/a")).unwrap(), contents);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn listings_are_complete_and_name_what_they_cannot_take() {
    let server = start();
    let bench = Bench::new();
    let home = server.home();
    let blocks = bench.blocks();
    for number in 0..1500 {
        write(&home, &format!("{}/{number}", if number < 300 { number } else { 0 }), b"1", 0o644, TIME);
    }
    let scanned = async |location: &Location| scan(&at_root(location.clone()), &blocks, CancellationToken::new()).await;
    let mut location = Location { uri: format!("sftp://127.0.0.1:{}/~", server.port), ..server.location("") };
    location.options.insert("username".into(), "tester".into());
    assert_eq!(scanned(&location).await.unwrap().totals.files, 1500);
    copy(job("one file", server.location("7/7"), local(&bench.path("one"))), bench.context()).await.unwrap();
    assert_eq!(names(&bench.path("one")), ["7"]);

    let set_mode = |name: &str, mode| fs::set_permissions(home.join(name), Permissions::from_mode(mode)).unwrap();
    set_mode("1", 0o000);
    set_mode("2", 0o444);
    assert_eq!(scanned(&location).await.unwrap().skipped.count(FileReason::Unreadable), 2);
    ["1", "2"].into_iter().for_each(|name| set_mode(name, 0o755));

    fs::write(home.join(OsStr::from_bytes(b"\xff")), "").unwrap();
    symlink("../id", home.join("outside")).unwrap();
    nix::unistd::mkfifo(&home.join("fifo"), nix::sys::stat::Mode::S_IRWXU).unwrap();
    assert!(scanned(&location).await.unwrap_err().to_string().contains("skip_unsupported=true"));
    location.options.insert("skip_unsupported".into(), "true".into());
    assert_eq!(scanned(&location).await.unwrap().skipped.count(FileReason::Unsupported), 3);
    for name in ["outside", "fifo"] {
        location.open().unwrap().read(&path(name), None, 0, 9).await.unwrap_err();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_only_server_denies_writes() {
    let server = Sshd::start(&bed("sshd"), "-R");
    let backend = server.location("new").open().unwrap();
    for written in [
        backend.probe(Access::Write).await,
        backend.put(&path("a"), &file(0), &Attributes::default(), Bytes::new()).await.map(drop),
    ] {
        assert!(matches!(written, Err(TransferError::Denied { .. })), "{written:?}");
    }
}

// A server that takes a file only in order gets one part at a time, and the file starts again if the connection breaks.
/// The server runs with umask 277, so a file that it has closed is read-only and cannot be reopened for writing.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_reopens_no_file_gets_the_parts_in_order() {
    // Cut the connection during the first part, and then during a later part.
    for cut_after in [32 << 10, 3 << 19] {
        let server = Sshd::start(&bed("sshd"), "-u 277");
        let bench = Bench::new();
        let data = bytes(1, (3 << 20) + 1);
        write(&bench.path("source"), "large", &data, 0o644, TIME);
        server.line.cut_after.store(cut_after, SeqCst);
        server.line.cuts.store(1, SeqCst);
        copy(mirror(&local(&bench.path("source")), &server.location(""), None), bench.context()).await.unwrap();
        assert_eq!(server.line.cuts.load(SeqCst), 0);
        assert_eq!(names(&server.home()), ["large"]);
        assert!(fs::read(server.home().join("large")).unwrap() == data);
    }
}
