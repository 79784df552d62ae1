//! Records the packages linked into the binary, for the SBOM of its container image, and sets linker flags.

use std::collections::BTreeSet;
use std::env;
use std::error::Error;
use std::path::Path;
use std::process::Command;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=../Cargo.lock");
    println!("cargo:rerun-if-changed=Cargo.toml");
    if env::var("PROFILE")? == "debug" && env::var("CARGO_CFG_TARGET_ENV")? == "gnu" {
        // A debug binary would have 450,000 relocations, which slow down linking it and every start.
        println!("cargo:rustc-link-arg-bins=-no-pie");
        // The build ID is a hash of the whole file.
        println!("cargo:rustc-link-arg-bins=-Wl,--build-id=none");
        // Finding the unused functions takes longer than writing them.
        println!("cargo:rustc-link-arg-bins=-Wl,--no-gc-sections");
    }
    let mut tree = Command::new(env::var("CARGO")?);
    // Proc macros and their dependencies are not linked. The rest is already downloaded, so this works offline.
    tree.args(["tree", "--package=fluvial", "--edges=normal,no-proc-macro", "--prefix=none", "--format={p}\t{l}"]);
    tree.args(["--locked", "--offline", "--target", &env::var("TARGET")?]);
    if env::var_os("CARGO_FEATURE_ETCD").is_some() {
        tree.arg("--features=etcd");
    }
    let output = tree.output()?;
    if !output.status.success() {
        return Err(format!("cargo tree: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    // `NAME vVERSION (FOLDER)`, a tab, the licence, and a star for a repeated package.
    let line = |line: &str| {
        let (package, licence) = line.split_once('\t')?;
        let mut words = package.split(' ');
        let (name, version) = (words.next()?, words.next()?.trim_start_matches('v'));
        Some(format!("{name}\t{version}\t{}\n", licence.trim_end_matches(" (*)")))
    };
    let packages: BTreeSet<String> = String::from_utf8(output.stdout)?.lines().filter_map(line).collect();
    std::fs::write(Path::new(&env::var("OUT_DIR")?).join("packages"), packages.into_iter().collect::<String>())?;
    Ok(())
}
