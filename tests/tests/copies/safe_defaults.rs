//! Slips that would leak data or pass for success: each is refused, or made harmless, without any option.

use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::PathBuf;
use std::time::SystemTime;

use fluvial_tests::federation::{Api, DEADLINE, Up};
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::steps::s3_options;
use fluvial_tests::wait::wait_for;

use super::sync::run;

/// Starts a fleet with the dataset `d`, which has one file. Returns the dataset's folder too.
fn with_dataset() -> (Up, PathBuf) {
    let up = Up::start(1, &["a"]);
    let source = up.folder().join("source");
    fs::create_dir(&source).unwrap();
    fs::write(source.join("file"), "first").unwrap();
    up.api.path_dataset("d", &source);
    (up, source)
}

// A restore into an empty directory opens it to nobody whom its mode kept out. An agent that runs as root keeps the
// directory's owner and group.
#[test]
fn a_restore_leaves_a_private_directory_private() {
    let (up, source) = with_dataset();
    let top = up.folder().display();
    fs::set_permissions(source, Permissions::from_mode(0o755)).unwrap();
    run(&up.api, &format!("repository create vault --cluster a --uri {top}/vault --password word"), 0, "");
    run(&up.api, "backup d --repository vault --wait", 0, "");
    for (before, after) in [(0o700, 0o700), (0o750, 0o750), (0o777, 0o755)] {
        let target = up.folder().join(format!("{before:o}"));
        fs::create_dir(&target).unwrap();
        fs::set_permissions(&target, Permissions::from_mode(before)).unwrap();
        // Only root can give the directory away.
        _ = std::os::unix::fs::chown(&target, Some(4242), Some(4242));
        let old = target.metadata().unwrap();
        run(&up.api, &format!("restore d --repository vault --directory {top}/{before:o} --cluster a --wait"), 0, "");
        let new = target.metadata().unwrap();
        assert_eq!((new.mode() & 0o7777, new.uid(), new.gid()), (after, old.uid(), old.gid()));
        assert_eq!(fs::read_to_string(target.join("file")).unwrap(), "first");
    }
}

#[test]
fn a_blank_password_protects_no_backup_and_no_snapshot() {
    let up = Up::start(1, &["a"]);
    let top = up.folder().display();
    fs::write(up.folder().join("blank"), " \n").unwrap();
    let create = format!("repository create vault --cluster a --uri {top}/vault --password @{top}/blank");
    run(&up.api, &create, 1, "the password is empty");
    run(&up.api, &format!("hub snapshot save {top}/saved --password @{top}/blank"), 1, "it is blank");
    assert!(!up.folder().join("vault/config").exists() && !up.folder().join("saved").exists());
}

/// A user with the role `edit` in `default`.
fn editor(up: &Up) -> Api {
    let user = Api { kubeconfig: up.folder().join("editor") };
    up.api.run(&format!("user create ed -f {}", user.kubeconfig.display()));
    up.api.kubectl(&["create", "rolebinding", "ed", "--clusterrole=edit", "--user=ed"]).unwrap();
    wait_for(DEADLINE, "the role", || user.fluvial(&["dataset", "list"]));
    user
}

// While `open` exists, a user who names a place without another grant gets only a warning. A deleted `open` is not
// created again.
//
// Adopted datasets are not trusted, but those that an administrator adopts into `default` need no grant while it has
// none. Placements, rules and drains are bound by the grants even if they are trusted, unless the namespace has no
// grant at all. Outside `default`, they must then name their clusters and Storages.
#[test]
fn a_new_fleet_grants_nothing_and_its_administrator_needs_no_grant() {
    let (up, source) = with_dataset();
    assert_eq!(up.api.kubectl(&["get", "accessgrants", "-o", "name"]).unwrap().trim(), "");
    assert_eq!(up.folder().join("data").metadata().unwrap().mode() & 0o777, 0o700);
    run(&editor(&up), &format!("dataset create other --source {}", source.display()), 1, "is not granted folder");
    up.api.path_storage("disk", "a", &up.folder().join("disk"));
    run(&up.api, "protect d --copies 1 --wait", 0, "");
    assert!(up.folder().join("disk/d/file").exists());
    assert!(!run(&up.api, "dataset list", 0, "Ready").contains("NotGranted"));
}

#[test]
fn a_name_that_is_not_utf8_is_never_left_out_or_removed_in_silence() {
    let (up, source) = with_dataset();
    let (api, top) = (&up.api, up.folder().display());
    let name = OsStr::from_bytes(b"caf\xe9");
    api.path_storage("disk", "a", &up.folder().join("disk"));
    run(api, "sync d --to disk --wait", 0, "");
    fs::write(up.folder().join("disk/d").join(name), "precious").unwrap();
    run(api, "sync d --to disk --delete-foreign --wait", 0, "nothing was kept of 1 replaced or removed file");

    fs::write(source.join(name), "data").unwrap();
    run(api, &format!("repository create vault --cluster a --uri {top}/vault --password word"), 0, "");
    run(api, &format!("dataset create odd --source {top}/source --option skip_unsupported=true --wait"), 0, "");
    run(api, "backup odd --repository vault --wait -q", 3, "1 entry with data was left out");
    run(api, "backup odd --repository vault --wait --allow-left-out", 0, "");
}

// Without a grant for a registered Storage, users can only sync, verify and cut over to the copies that their datasets
// have in it.
// A Storage that a command has registered is granted only by its name or its labels, never by `*` or `open`.
//
// Limit: a stray copy of a Secret can remain in a ledger over 1 MiB until the agent restarts.
// Promise: locations/private-keys
#[test]
fn a_commands_keys_reach_only_the_places_that_it_has_named() {
    let minio = Minio::start();
    let up = Up::start_open(1, &["a"]);
    let (admin, user, top) = (&up.api, &editor(&up), up.folder().display());
    minio.create_bucket("company");
    minio.put_object("company", "raw/file", b"raw");
    minio.put_object("company", "payroll/file", b"salaries");
    let keys = s3_options(&minio).join(" ");
    run(admin, &format!("sync s3://company/raw --to s3://company/site {keys}"), 0, "");
    assert_eq!(admin.kubectl(&["get", "secrets", "-o", "name"]).unwrap().trim(), "");

    let refusal = "reaches only the paths that such commands have named";
    run(user, "sync raw --to company --path payroll --wait", 1, refusal);
    run(user, "migrate raw --to company --wait", 1, refusal);
    run(user, "protect raw --to company", 1, refusal);
    run(
        user,
        &format!("sync raw --to s3://company/payroll --endpoint-url {}", minio.endpoint),
        1,
        "lies in no Storage",
    );
    run(user, "sync raw --to company --wait", 0, "s3://company/site is up to date");
    run(admin, "namespace allow default --storage company:reports", 0, "");
    run(user, "sync raw --to company --path payroll --wait", 1, refusal);
    run(user, "sync raw --to company --path reports --wait", 0, "");
    assert_eq!(minio.get_object("company", "payroll/file"), b"salaries");

    // The keys follow a new name, but not a source that a user has chosen.
    run(admin, "dataset rename raw input", 0, "");
    run(admin, &format!("sync input --to {top}/copy"), 0, "");
    let patch = r#"[{"op":"replace","path":"/spec/mounts/0/mountPoint","value":"s3://company/payroll"}]"#;
    user.kubectl(&["patch", "dataset", "input", "--type=json", "-p", patch]).unwrap();
    admin.wait_until("dataset", "input", "/status/conditions", |all| all.to_string().contains("default.input-options"));
    assert!(!user.fluvial(&["dataset", "cat", "input:file"]).is_ok_and(|text| text == "salaries"));
}

// A pass refuses to write to a Storage whose folder once held the claim of any copy and is now empty, as the mount
// point of a missing volume is.
#[test]
fn an_unmounted_storage_refuses_a_dataset_that_has_no_copy_there() {
    let (up, source) = with_dataset();
    let (api, disk) = (&up.api, up.folder().join("disk"));
    api.path_storage("disk", "a", &disk);
    api.path_dataset("other", &source);
    run(api, "sync d --to disk --wait", 0, "");
    fs::rename(&disk, up.folder().join("unplugged")).unwrap();
    fs::create_dir(&disk).unwrap();
    run(api, "sync other --to disk --wait", 1, "mount its volume");
    run(api, "migrate other --to disk --wait", 1, "mount its volume");
    assert_eq!(fs::read_dir(&disk).unwrap().count(), 0);
}

#[test]
fn equal_files_keep_their_attributes_and_equal_links_are_not_rewritten() {
    let minio = Minio::start();
    let up = Up::start(1, &["a"]);
    let (folder, keys) = (up.folder().join("site"), s3_options(&minio).join(" "));
    minio.create_bucket("web");
    minio.put_with("web/site/clip", &[("content-type", "video/mp4"), ("cache-control", "max-age=9")], b"frames");
    minio.set_tag("web", "site/clip", "team", "video");
    let down = format!("sync s3://web/site --to {} {keys}", folder.display());
    let back = format!("sync {} --to s3://web/site {keys}", folder.display());
    run(&up.api, &down, 0, "");
    run(&up.api, &back, 0, "");
    File::open(folder.join("clip")).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
    std::os::unix::fs::symlink("clip", folder.join("latest")).unwrap();
    run(&up.api, &back, 0, "1 changed");
    assert_eq!(minio.headers("web/site/clip", ["content-type", "cache-control"]), ["video/mp4", "max-age=9"]);
    assert!(minio.tags("web", "site/clip").contains("video"));

    let link = || folder.join("latest").symlink_metadata().unwrap().ino();
    let before = link();
    assert!(!run(&up.api, &down, 0, "up to date").contains("changed"));
    assert_eq!(link(), before);
}

#[test]
fn a_mode_that_favours_a_group_is_copied_with_that_group() {
    let (up, source) = with_dataset();
    std::os::unix::fs::chown(source.join("file"), None, Some(4242)).unwrap();
    fs::set_permissions(source.join("file"), Permissions::from_mode(0o640)).unwrap();
    let copy = up.folder().join("disk/copy");
    run(&up.api, &format!("sync {} --to {}", source.display(), copy.display()), 0, "");
    let copied = copy.join("file").metadata().unwrap();
    assert_eq!((copied.mode() & 0o777, copied.gid()), (0o640, 4242));
}
