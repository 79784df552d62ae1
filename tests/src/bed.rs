//! Locates the programs that system tests start: those of the test bed (installed by `tests/bed/install`) and
//! `fluvial` itself.
//!
//! Invariants: a program comes from the bed or from this build, never from whatever `PATH` happens to hold, so that
//! every machine tests against the same versions.

use std::ffi::{OsStr, OsString};
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

/// The root of the checkout.
pub fn repo_root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the tests crate is one directory below the repository root")
}

/// The path of a bed program, such as `minio` or `kubectl`.
///
/// A missing program is installed first, which can take minutes. On CI (`CI=true`) a missing program is a failure
/// instead: there a suite has only the components that `tests/suites.toml` lists for it, and installing on demand would
/// hide an incomplete list.
#[track_caller]
pub fn bed_bin(name: &str) -> PathBuf {
    let program = bed_folder().join(name);
    if program.is_file() {
        return program;
    }
    let on_ci = std::env::var_os("CI").is_some_and(|value| value == "true");
    assert!(!on_ci, "`{name}` is missing at {}: add it to the suite in tests/suites.toml", program.display());
    let status = Command::new(installer()).arg(name).status().expect("tests/bed/install is executable");
    assert!(status.success(), "`tests/bed/install {name}` ended with {status}");
    program
}

/// The `fluvial` binary of this build: `$FLUVIAL_BIN` if set, otherwise the binary in the running test's target folder.
///
/// The nextest profile builds it before the first system test (`.config/nextest.toml`); under plain `cargo test`, build
/// it first with `cargo build -p fluvial`.
#[track_caller]
pub fn fluvial_bin() -> PathBuf {
    let program = std::env::var_os("FLUVIAL_BIN").map_or_else(beside_this_test, PathBuf::from);
    assert!(program.is_file(), "no `fluvial` at {}: run `cargo build -p fluvial`", program.display());
    program
}

/// A command for a script that tests this build. The script finds `fluvial` as `$FLUVIAL_BIN`, and the test bed's
/// `programs` on `PATH`.
#[track_caller]
pub fn script(interpreter: impl AsRef<OsStr>, programs: &[&str]) -> Command {
    for name in programs {
        bed_bin(name);
    }
    let inherited = std::env::var_os("PATH").unwrap_or_default();
    let path = std::iter::once(bed_folder().to_owned()).chain(std::env::split_paths(&inherited));
    let mut command = Command::new(interpreter);
    command.env("PATH", std::env::join_paths(path).expect("the bed's path has no colon"));
    command.env("FLUVIAL_BIN", fluvial_bin());
    command
}

/// A command for a nested cargo build. Removes the outer cargo's package variables, which would rerun build scripts and
/// rebuild their dependents, both now and in the next outer build.
pub fn cargo() -> Command {
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    let of_package = |name: &OsString| {
        let name = name.to_string_lossy();
        ["CARGO_BIN_", "CARGO_CRATE_", "CARGO_MANIFEST_", "CARGO_PKG_", "CARGO_PRIMARY_"]
            .iter()
            .any(|start| name.starts_with(start))
    };
    for (name, _) in std::env::vars_os().filter(|(name, _)| of_package(name)) {
        cargo.env_remove(name);
    }
    cargo
}

/// Returns a free loopback TCP port outside the ephemeral range, unique within this process. It is not reserved, so
/// callers must be ready to retry with another.
pub fn free_port() -> u16 {
    const FIRST: u32 = 10_000;
    const COUNT: u32 = 22_000;
    static CALLS: AtomicU32 = AtomicU32::new(0);
    // Parallel tests have adjacent pids, so scatter their starting points.
    let begin = std::process::id().wrapping_mul(7919);
    let mut ports = (0..COUNT).map(|_| {
        let port = FIRST + begin.wrapping_add(CALLS.fetch_add(1, Ordering::Relaxed)) % COUNT;
        u16::try_from(port).expect("the highest port is 31,999")
    });
    ports.find(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok()).expect("no free port on loopback")
}

/// A loopback `HOST:PORT` that refuses connections for as long as the socket is kept.
pub fn closed_address() -> (String, tokio::net::TcpSocket) {
    let socket = tokio::net::TcpSocket::new_v4().expect("failed to open a socket");
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).expect("no free port on loopback");
    (socket.local_addr().expect("the socket is bound").to_string(), socket)
}

/// The path of `fluvial` relative to this executable. Test executables are in `target/PROFILE/build/PACKAGE/HASH/out`,
/// and binaries in `target/PROFILE`.
fn beside_this_test() -> PathBuf {
    let this = std::env::current_exe().expect("failed to get the test executable's path");
    let folder = this.parent().expect("the test executable is under target/PROFILE");
    let profile = if folder.ends_with("out") { folder.ancestors().nth(4) } else { None };
    profile.unwrap_or(folder).join("fluvial")
}

fn installer() -> PathBuf {
    repo_root().join("tests/bed/install")
}

/// The folder of the test bed's programs. The installer is asked for it, so that its location is defined in one place.
fn bed_folder() -> &'static Path {
    static FOLDER: OnceLock<PathBuf> = OnceLock::new();
    FOLDER.get_or_init(|| {
        let output = Command::new(installer()).arg("--print-path").output().expect("tests/bed/install is executable");
        assert!(output.status.success(), "`tests/bed/install --print-path` ended with {}", output.status);
        PathBuf::from(os_string(output.stdout.trim_ascii_end()))
    })
}

fn os_string(bytes: &[u8]) -> OsString {
    use std::os::unix::ffi::OsStringExt;
    OsString::from_vec(bytes.to_vec())
}
