//! Slips that would leak data or pass for success: each is refused, or made harmless, without any option.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::PathBuf;

use fluvial_tests::federation::Up;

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

// Promise: backups/private-directory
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
