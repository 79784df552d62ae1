//! The Hugging Face Hub and SFTP servers through the command line.

#[allow(dead_code, reason = "the transfer crate's tests use the rest")]
#[path = "../../../../member-agent/transfer/tests/support/hf.rs"]
mod hf;
#[allow(dead_code, reason = "the transfer crate's tests use the rest")]
#[path = "../../../../member-agent/transfer/tests/support/sshd.rs"]
mod sshd;

use std::fs;

use fluvial_tests::bed::bed_bin;
use fluvial_tests::federation::Up;
use fluvial_tests::mount::Mounted;
use fluvial_tests::tree;

use self::hf::{Hub, TOKEN};
use self::sshd::{PASSWORD, Sshd};
use crate::copies::sync::run;

fn key_options(server: &Sshd) -> String {
    let host_key = server.fingerprint("host-ed25519");
    let key = server.file("id");
    format!("--option host_key={host_key} --secret-option private_key=@{}", key.display())
}

#[test]
fn a_model_is_read_and_synced_to_an_sftp_storage_that_keeps_a_tagged_version() {
    let hub = Hub::start("org/model");
    let server = Sshd::start(&bed_bin("sshd"), "");
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let weights = tree::bytes(1, 9 << 20);
    let mirror = server.home().join("models/model");
    hub.commit("main", [("config.json", &b"layers: 1"[..]), ("onnx/weights", &weights)]);
    hub.state().is_gated = true;
    let source = format!("--mount hf://org/model@main --option endpoint={} --wait", hub.url);
    run(api, &format!("dataset create closed {source}"), 1, "the repository is gated");
    run(api, &format!("dataset create model {source} --secret-option token={TOKEN}"), 0, "");
    run(api, "dataset cat model:config.json", 0, "layers: 1");
    let mounted = Mounted::new(api, "model", up.folder().join("mounted"));
    assert!(fs::read(up.folder().join("mounted/onnx/weights")).unwrap() == weights);
    mounted.end(api);

    run(api, "storage create hub --cluster a --uri hf://org/model", 1, "hf is read-only");
    run(api, &format!("storage create box --cluster a --uri {} {}", server.uri("models"), key_options(&server)), 0, "");
    run(api, "sync model --to box --path model --wait", 0, "verified 2 file");
    assert!(fs::read(mirror.join("onnx/weights")).unwrap() == weights);
    run(api, "dataset tag model v1", 0, "");
    hub.state().downloaded = 0;
    run(api, "sync model --to box --wait", 0, "2 unchanged");

    hub.commit("main", [("config.json", &b"layers: 2"[..]), ("onnx/weights", &weights)]);
    run(api, "sync model --to box --wait", 0, "1 changed");
    assert_eq!(fs::read(mirror.join("config.json")).unwrap(), b"layers: 2");
    run(api, "dataset cat model:config.json", 0, "layers: 2");
    run(api, "dataset cat model@v1:config.json", 0, "layers: 1");
    run(api, "verify model", 0, "");
    let state = hub.state();
    assert_eq!((state.downloaded, state.has_leaked_token), (0, false));
}

#[test]
fn an_sftp_source_is_read_and_synced_once_its_host_key_is_trusted() {
    let server = Sshd::start(&bed_bin("sshd"), "");
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = server.home().join("set");
    let disk = up.folder().join("disk");
    fs::create_dir_all(source.join("raw")).unwrap();
    fs::write(source.join("raw/1.csv"), "first").unwrap();
    fs::write(source.join("2.csv"), "second").unwrap();
    let mount = format!("--mount {} --option password={PASSWORD} --wait", server.uri("set"));
    let trust = format!("host_key={}", server.fingerprint("host-ed25519"));
    run(api, &format!("dataset create unknown {mount}"), 1, &trust);
    run(api, &format!("dataset create set {mount} --option {trust}"), 0, "");
    assert!(!run(api, "get dataset set -o yaml", 0, "sftp://tester@").contains(PASSWORD));
    run(api, "dataset cat set:raw/1.csv", 0, "first");

    api.path_storage("disk", "a", &disk);
    run(api, "sync set --to disk --path set --wait", 0, "verified 2 file");
    run(api, "sync set --to disk --wait", 0, "2 unchanged");
    fs::write(source.join("raw/1.csv"), "FIRST").unwrap();
    run(api, "sync set --to disk --wait", 0, "1 changed");
    assert_eq!(fs::read(disk.join("set/raw/1.csv")).unwrap(), b"FIRST");
}

// Limits: an SFTP server follows links itself. The agent checks each directory before it uses it, and trusts the answer
// for ten seconds. Over SFTP, no loss of extended attributes is noticed.
//
// SFTP stores times from 1970 to 2106, and the manifest keeps the exact ones. A migration needs a server that can
// rename directories, and a sync does not.
#[test]
fn a_folder_is_backed_up_migrated_and_cut_over_to_sftp() {
    let server = Sshd::start(&bed_bin("sshd"), "");
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = up.folder().join("source");
    let options = key_options(&server);
    fs::create_dir(&source).unwrap();
    fs::write(source.join("a"), "contents").unwrap();
    api.path_dataset("set", &source);
    run(api, &format!("repository create safe --uri {} --password sesame {options}", server.uri("safe")), 0, "");
    run(api, "backup set --repository safe --wait", 0, "");
    for name in ["homes", "mirrors"] {
        run(api, &format!("storage create {name} --cluster a --uri {} {options}", server.uri(name)), 0, "");
    }
    run(api, "storage check homes", 0, "");
    run(api, "migrate set --to homes --wait", 0, "complete and verified");
    run(api, "sync set --to mirrors --wait", 0, "verified 1 file");
    run(api, "cutover set --to mirrors", 0, "");
    fs::remove_dir_all(&source).unwrap();
    run(api, "dataset cat set:a", 0, "contents");
}

// With `--read-source`, a cutover also finds what no listing shows: changed or removed object tags, or an SFTP file
// that was replaced by one of the same size within a second.
#[test]
fn reading_the_source_finds_sftp_files_of_one_size_and_second_that_were_swapped() {
    let server = Sshd::start(&bed_bin("sshd"), "");
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = server.home().join("source");
    let mirror = up.folder().join("one/set");
    let write = |a: &str, b: &str| {
        for (name, contents) in [("a", a), ("b", b)] {
            fs::write(source.join(name), contents).unwrap();
            let time = std::time::UNIX_EPOCH + std::time::Duration::from_secs(1_000_000_000);
            fs::File::open(source.join(name)).unwrap().set_modified(time).unwrap();
        }
    };
    fs::create_dir(&source).unwrap();
    write("1", "2");
    run(api, &format!("dataset create set --mount {} {} --wait", server.uri("source"), key_options(&server)), 0, "");
    api.path_storage("one", "a", &up.folder().join("one"));
    run(api, "sync set --to one --wait", 0, "verified 2 file");
    write("2", "1");
    run(api, "cutover set --to one --read-source", 0, "are equal");
    assert_eq!(["a", "b"].map(|name| fs::read_to_string(mirror.join(name)).unwrap()), ["2", "1"]);
    run(api, "verify set --old-source --read-source", 0, "2 files, 2 of them read");
    write("1", "2");
    run(api, "verify set --old-source --read-source", 1, "2 changed");
}
