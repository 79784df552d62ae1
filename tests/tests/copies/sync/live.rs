//! Tests syncs of sources that change continuously, and with an agent that is killed. rclone checks the results.

use std::fs;
use std::process::Command;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::Duration;

use fluvial_tests::bed::bed_bin;
use fluvial_tests::federation::{Federation, Up, stdout_of};
use fluvial_tests::mount::Mounted;
use fluvial_tests::servers::azurite::Azurite;
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;

use super::run;

/// Runs rclone with the remotes `s3:` and `az:`.
#[track_caller]
fn rclone(minio: &Minio, azurite: Option<&Azurite>, arguments: &[&str]) {
    let settings = [
        ("S3_TYPE", "s3"),
        ("S3_PROVIDER", "Minio"),
        ("S3_ENDPOINT", &minio.endpoint),
        ("S3_ACCESS_KEY_ID", &minio.access_key),
        ("S3_SECRET_ACCESS_KEY", &minio.secret_key),
        ("AZ_TYPE", "azureblob"),
        ("AZ_USE_EMULATOR", "true"),
        ("AZ_ENDPOINT", azurite.map_or("", |azurite| &azurite.endpoint)),
    ];
    let mut command = Command::new(bed_bin("rclone"));
    command.env_clear().envs(settings.map(|(name, value)| (format!("RCLONE_CONFIG_{name}"), value)));
    stdout_of(command.args(["--config", ""]).args(arguments).output().unwrap()).unwrap();
}

// Limit: replacing an agent's pod loses the journal of a copy at `--path /` or in an external location, but of no
// other.
//
// An agent in a pod saves the journal in `.fluvial-versions/catalog/KEY/journal/`. The object `head` there lists the
// parts of the journal, and each part holds lines of JSON compressed with Zstandard.
// Promise: sync/proof
#[test]
fn sources_in_use_are_synced_through_a_kill_and_cut_over_once_they_stand_still() {
    let mut federation = Federation::start(1, &["a", "b"]);
    let minio = Minio::start();
    let azurite = Azurite::start();
    let api = federation.api.clone();
    let folder = federation.folder().join("source");
    let disk = federation.folder().join("disk");
    ["data", "mirrors"].into_iter().for_each(|name| minio.create_bucket(name));
    fs::create_dir_all(folder.join("static")).unwrap();
    for n in 0..48 {
        fs::write(folder.join(format!("static/{n}")), tree::bytes(n, 256 << 10)).unwrap();
        minio.put_object("data", &format!("train/static/{n}"), &tree::bytes(n, 4096));
    }
    api.path_dataset("folder", &folder);
    api.s3_dataset("bucket", "data/train", &minio);
    api.s3_storage("s3", "b", "mirrors", &minio);
    api.path_storage("disk", "b", &disk);
    api.fluvial_with(
        &["storage", "create", "az", "--cluster", "b", "--uri", "azblob://container"],
        &azurite.options(Azurite::KEY),
    )
    .unwrap();
    let pairs =
        || ["folder", "bucket"].into_iter().flat_map(|dataset| ["disk", "s3", "az"].map(|storage| (dataset, storage)));

    std::thread::scope(|scope| {
        // The writer ends when the sender is dropped, also by a panic.
        let (_writing, stop) = sync_channel::<()>(0);
        let folder = &folder;
        let minio = &minio;
        scope.spawn(move || {
            for n in
                (0..).take_while(|_| stop.recv_timeout(Duration::from_millis(50)) == Err(RecvTimeoutError::Timeout))
            {
                fs::write(folder.join("next"), tree::bytes(n, 500)).unwrap();
                fs::rename(folder.join("next"), folder.join(format!("log-{}", n + 5))).unwrap();
                let _ = fs::remove_file(folder.join(format!("log-{n}")));
                fs::write(folder.join("hot"), tree::bytes(n, 1000)).unwrap();
                minio.put_object("data", &format!("train/hot/{}", n % 7), &tree::bytes(n, 1000));
            }
        });
        api.apply("apiVersion: fluvial.io/v1alpha1\nkind: Link\nmetadata: {name: slow}\nspec: {from: a, to: b, bandwidthBytesPerSecond: 1048576}").unwrap();
        for (dataset, storage) in pairs() {
            run(&api, &format!("sync {dataset} --to {storage} --name {dataset}-{storage}"), 0, "created");
        }
        api.in_mid_copy("folder-disk");
        ["a", "b"].into_iter().for_each(|name| federation.kill_member(name));
        ["a", "b"].into_iter().for_each(|name| federation.run_member(name));
        run(&api, "delete link slow", 0, "");
        pairs().for_each(|(dataset, storage)| api.complete(&format!("{dataset}-{storage}")));
        run(&api, "migrate bucket --to disk --wait", 0, "complete and verified");
        run(&api, "cutover bucket --to s3 --deadline 1s", 1, "SourceChanging");
    });

    for (dataset, storage) in pairs() {
        run(&api, &format!("sync {dataset} --to {storage} --wait"), 0, "is up to date");
        let source = if dataset == "folder" { folder.to_str().unwrap() } else { "s3:data/train" };
        let target = match storage {
            "disk" => disk.to_str().unwrap(),
            "s3" => "s3:mirrors",
            _ => "az:container",
        };
        rclone(&minio, Some(&azurite), &["check", "--download", source, &format!("{target}/{dataset}")]);
    }
    assert_eq!(minio.uploads(), Vec::<String>::new());
    for (dataset, storage) in [("folder", "az"), ("bucket", "s3")] {
        run(&api, &format!("cutover {dataset} --to {storage}"), 0, "source and copy are equal");
        run(&api, &format!("dataset rescan {dataset}"), 0, "nothing changed");
    }
}

#[test]
fn objects_of_another_tool_are_taken_over_and_served() {
    let up = Up::start(1, &["a"]);
    let minio = Minio::start();
    let api = &up.api;
    let source = super::small_dataset(&up.api, up.folder());
    minio.create_bucket("data");
    rclone(&minio, None, &["copy", source.to_str().unwrap(), "s3:data/train"]);
    // Upload this file directly, so that it lacks the modification time that rclone stores in an object's metadata.
    let large = tree::bytes(1, 12 << 20);
    fs::write(source.join("large"), &large).unwrap();
    minio.put_object("data", "train/large", &large);
    api.s3_storage("cloud", "a", "data/train", &minio);
    run(api, "sync d --to cloud --path / --wait", 0, ": 11 found equal.");
    run(api, "verify d", 0, "is intact");

    let retired = up.folder().join("retired");
    fs::rename(&source, &retired).unwrap();
    run(api, &format!("dataset cp d: {}", up.folder().join("copied").display()), 0, "");
    let mounted = Mounted::new(api, "d", up.folder().join("mounted"));
    for read in ["copied", "mounted"] {
        assert_eq!(tree::difference(&retired, &up.folder().join(read)), "");
    }
    mounted.end(api);
    run(api, "migrate d@2 --to one --wait", 0, "");
}
