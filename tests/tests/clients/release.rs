//! Release artifacts work on machines without Rust or this checkout.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use fluvial_tests::bed::{bed_bin, fluvial_bin, repo_root};
use serde_json::Value;

/// Runs a command, asserts success and returns its output.
fn stdout_of(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let text = format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{command:?}: {text}");
    text
}

/// Asserts that the demo ran to completion.
fn assert_demo_completed(demo: &str) {
    assert!(demo.contains("all the same") && demo.contains("[9/9]") && demo.contains("done in"), "{demo}");
}

fn find(folder: &Path, end: &str) -> PathBuf {
    let mut files = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    files.find(|path| path.to_str().unwrap().ends_with(end)).unwrap_or_else(|| panic!("no …{end} in {folder:?}"))
}

/// Unpacks the files of an image into `root`.
fn unpack_image(image: &Path, root: &Path) {
    let blobs = root.with_file_name("image");
    fs::create_dir_all(&blobs).unwrap();
    stdout_of(Command::new("tar").arg("-xf").arg(image).arg("-C").arg(&blobs));
    let manifest: Value = serde_json::from_reader(File::open(blobs.join("manifest.json")).unwrap()).unwrap();
    fs::create_dir_all(root).unwrap();
    let layer = blobs.join(manifest[0]["Layers"][0].as_str().unwrap());
    stdout_of(Command::new("tar").arg("-xf").arg(layer).arg("-C").arg(root));
}

/// Asserts that the program, the installed wheel and the charts show the same version and commit.
fn assert_one_version(environment: &Path, files: &Path) {
    let version = env!("CARGO_PKG_VERSION");
    let sdk = "import fluvial; print(fluvial.__version__, fluvial.__commit__, end='')";
    let shown = stdout_of(Command::new(environment.join("bin/python")).args(["-c", sdk]));
    let commit = shown.strip_prefix(&format!("{version} ")).unwrap_or_else(|| panic!("the wheel shows {shown}"));
    if repo_root().join(".git").exists() {
        stdout_of(Command::new("git").args(["cat-file", "commit", commit]).current_dir(repo_root()));
    }
    let program = stdout_of(Command::new(environment.join("bin/fluvial")).arg("--version"));
    assert_eq!(program.trim(), format!("fluvial {version} (commit {commit})"));
    for name in ["fluvial", "fluvial-hub", "fluvial-multicluster"] {
        let chart = files.join(format!("{name}-chart-{version}.tgz"));
        let show = |part: &str| stdout_of(Command::new(bed_bin("helm")).args(["show", part]).arg(&chart));
        let described = show("chart");
        assert!(described.contains(&format!("appVersion: {version}\n")) && described.contains(commit), "{described}");
        assert!(show("values").contains(&format!("image: fluvial:{version}\n")), "{name} has another image");
    }
}

// `fluvial --version`, `fluvial.__commit__` in Python and `helm show chart` also show the Git commit of a release.
#[test]
fn released_binary_runs_the_demo_without_rust() {
    let folder = tempfile::tempdir().unwrap();
    let program = folder.path().join("fluvial");
    let files = folder.path().join("files");
    fs::create_dir(&files).unwrap();
    fs::write(files.join("unrelated"), "").unwrap();
    // Strip the binary, because symbols make up much of a debug build.
    stdout_of(Command::new("strip").arg("-o").arg(&program).arg(fluvial_bin()));
    stdout_of(
        Command::new(repo_root().join("deploy/release.py"))
            .args(["--compression=0", "--program"])
            .arg(&program)
            .arg("--out")
            .arg(&files),
    );
    stdout_of(Command::new("sha256sum").args(["--check", "SHA256SUMS"]).current_dir(&files));
    assert!(files.join("unrelated").exists(), "other files in the output folder should be kept");

    let archive = find(&files, ".tar.gz");
    for compressed in [&archive, &find(&files, ".tgz")] {
        assert_eq!(fs::read(compressed).unwrap()[4..8], [0; 4], "{compressed:?} has a time in its gzip header");
    }
    stdout_of(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(folder.path()));
    let unpacked = folder.path().join(archive.file_name().unwrap().to_str().unwrap().trim_end_matches(".tar.gz"));
    let bill: Value = serde_json::from_reader(File::open(unpacked.join("fluvial.spdx.json")).unwrap()).unwrap();
    assert!(bill["packages"].as_array().unwrap().len() > 300, "{bill}");
    let licences = fs::read_to_string(unpacked.join("THIRD-PARTY-LICENSES.txt")).unwrap();
    assert!(licences.contains("tokio 1.") && unpacked.join("LICENSE").is_file());

    let environment = folder.path().join("environment");
    stdout_of(Command::new(bed_bin("python-sdk")).args(["-m", "venv"]).arg(&environment));
    // The SDK's dependencies come from the test bed, so pip checks them without a network.
    let packages =
        |python| stdout_of(Command::new(python).args(["-c", "import site; print(site.getsitepackages()[0])"]));
    let link = Path::new(packages(environment.join("bin/python")).trim()).join("bed.pth");
    fs::write(link, packages(bed_bin("python-sdk"))).unwrap();
    stdout_of(Command::new(environment.join("bin/pip")).args(["install", "--no-index"]).arg(find(&files, ".whl")));
    let mut python = Command::new(environment.join("bin/python"));
    python.arg(repo_root().join("sdk/python/tests/installed.py"));
    stdout_of(python.env_clear().env("HOME", folder.path()).env("TMPDIR", folder.path()));
    assert_one_version(&environment, &files);
    let mut demo = Command::new(environment.join("bin/fluvial"));
    // Run the demo without any CA certificates, as in a minimal container.
    demo.env_clear().env("SSL_CERT_FILE", "/dev/null");
    assert_demo_completed(&stdout_of(demo.arg("demo").env("HOME", folder.path()).env("TMPDIR", folder.path())));

    // An image has no shell and no library but its own.
    let root = folder.path().join("root");
    unpack_image(&find(&files, "-image.tar"), &root);
    for empty in ["proc", "tmp"] {
        fs::create_dir(root.join(empty)).unwrap();
    }
    let mut container = Command::new("unshare");
    container.args(["--mount", "--pid", "--fork", "--kill-child"]).arg(format!("--mount-proc={}/proc", root.display()));
    container.arg("chroot").arg(&root).args(["/fluvial", "demo"]);
    assert_demo_completed(&stdout_of(container.env_remove("HOME").env_remove("CARGO_HOME").env_remove("TMPDIR")));
    let charts = ["fluvial-chart", "fluvial-hub-chart"].map(|name| format!("{name}-{}.tgz", env!("CARGO_PKG_VERSION")));
    let linted = stdout_of(Command::new(bed_bin("helm")).arg("lint").args(charts).current_dir(&files));
    assert!(linted.contains("2 chart(s) linted, 0 chart(s) failed"), "{linted}");
}
