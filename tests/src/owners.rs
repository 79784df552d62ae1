//! Creates a volume with the private folders of two users, and compares trees by the attributes that `rsync -a
//! --numeric-ids` preserves.

use std::path::Path;
use std::process::Command;

use crate::federation::stdout_of;

/// Runs a script in a folder, and returns its output. It must succeed.
#[track_caller]
pub fn shell_in(folder: &Path, script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).current_dir(folder).output().expect("failed to start sh");
    stdout_of(output).expect("the script failed")
}

/// Fills a folder with five files, a link and four directories. This needs root.
pub fn fill(folder: &Path) {
    let script = "
        mkdir -p ann/empty bob/locked
        echo diary > ann/diary; ln -s diary ann/link; seq 400000 > ann/medium
        echo tool > bob/tool; : > bob/locked/nothing; seq 1400000 > bob/large
        chown -hR 1001:2001 ann; chown -hR 1002:2002 bob; chown 1003:2003 .
        chmod -R go= ann bob; chmod 6750 bob/tool; chmod 500 bob/locked; chmod 2775 .
        touch -h -d '2020-02-02 02:02:02.123456789' ann/link ann/empty bob/locked ann .";
    shell_in(folder, script);
}

/// Asserts that two trees have the same entries, contents, owners, modes and times, also at their tops.
#[track_caller]
pub fn assert_same(source: &Path, copy: &Path) {
    let list = r"find . -printf '%p %y %U:%G %m %T@ %l\n' | sort; find . -type f -exec cksum {} + | sort";
    let expected = shell_in(source, list);
    let found = shell_in(copy, list);
    assert!(found == expected, "the source has:\n{expected}\nthe copy has:\n{found}");
}
