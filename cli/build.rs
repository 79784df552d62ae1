//! Records the Git commit for `--version` and the linked packages for the SBOM of the container image, and sets linker
//! flags.

use std::collections::BTreeSet;
use std::env;
use std::error::Error;
use std::path::Path;
use std::process::Command;

/// The output of a Git command in this checkout, or `None` if it fails.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}

/// The first 8 digits of the commit that is checked out. `None` unless Git tracks these sources, as when an archive was
/// unpacked inside an unrelated repository.
fn head_commit() -> Option<String> {
    // This fails unless the surrounding repository tracks this very file.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    // Git appends to this log whenever HEAD moves, so watching it reruns this script after each commit or checkout.
    let log = git(&["rev-parse", "--git-path", "logs/HEAD"])?;
    if Path::new(&log).exists() {
        println!("cargo:rerun-if-changed={log}");
    }
    git(&["rev-parse", "HEAD"]).map(|hash| hash.chars().take(8).collect())
}

/// Converts a line of `cargo tree` to a row for the SBOM: name, version and licence, separated by tabs.
///
/// The line has `NAME vVERSION (FOLDER)`, a tab and the licence. A package that was listed before ends in ` (*)`.
fn sbom_row(line: &str) -> Option<String> {
    let (package, licence) = line.split_once('\t')?;
    let mut words = package.split(' ');
    let name = words.next()?;
    let version = words.next()?.trim_start_matches('v');
    Some(format!("{name}\t{version}\t{}\n", licence.trim_end_matches(" (*)")))
}

/// Sets `FLUVIAL_COMMIT`, speeds up the linking of debug builds, and lists the linked packages in `$OUT_DIR/packages`.
fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rustc-env=FLUVIAL_COMMIT={}", head_commit().as_deref().unwrap_or("unknown"));
    println!("cargo:rerun-if-changed=../Cargo.lock");
    println!("cargo:rerun-if-changed=Cargo.toml");
    if env::var("PROFILE")? == "debug" && env::var("CARGO_CFG_TARGET_ENV")? == "gnu" {
        // Link a debug binary at a fixed address. As a position-independent executable it would have 450,000
        // relocations, which slow down linking and every start.
        println!("cargo:rustc-link-arg-bins=-no-pie");
        // Skip the build ID, because computing it means hashing the whole file.
        println!("cargo:rustc-link-arg-bins=-Wl,--build-id=none");
        // Keep unused functions, because finding them takes the linker longer than writing them.
        println!("cargo:rustc-link-arg-bins=-Wl,--no-gc-sections");
    }

    // List the linked packages with `cargo tree`, for the software bill of materials (SBOM).
    let mut tree = Command::new(env::var("CARGO")?);
    // Leave out proc macros and their dependencies, which are not linked. All other packages are already downloaded, so
    // the command works offline.
    tree.args(["tree", "--package=fluvial", "--edges=normal,no-proc-macro", "--prefix=none", "--format={p}\t{l}"]);
    tree.args(["--locked", "--offline", "--target", &env::var("TARGET")?]);
    if env::var_os("CARGO_FEATURE_ETCD").is_some() {
        tree.arg("--features=etcd");
    }
    let output = tree.output()?;
    if !output.status.success() {
        return Err(format!("cargo tree: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    let packages: BTreeSet<String> = String::from_utf8(output.stdout)?.lines().filter_map(sbom_row).collect();
    std::fs::write(Path::new(&env::var("OUT_DIR")?).join("packages"), packages.into_iter().collect::<String>())?;
    Ok(())
}
