//! Builds container images without a registry: a folder becomes the single layer of an image in the format of
//! `docker save`.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

use super::command::succeed;
use crate::bed::{bed_bin, repo_root};
use crate::engines;

/// The busybox image on every node. By default it sleeps until SIGTERM, so it doubles as the pause image.
pub const BUSYBOX: &str = "docker.io/local/busybox:1";

/// The packages that the SDK imports. They work with any version of Python.
const SDK_DEPENDENCIES: &[&str] = &[
    "anyio",
    "cloudpickle",
    "fsspec",
    "h11",
    "httpcore2",
    "httpx2",
    "idna",
    "tqdm",
    "truststore",
    "typing_extensions",
    "yaml",
];

/// An image under construction.
#[derive(Debug)]
pub struct Image {
    root: TempDir,
    entrypoint: Vec<String>,
}

impl Image {
    /// An image with one host program as its entrypoint, plus its shared libraries.
    #[track_caller]
    pub fn of(program: &Path) -> Self {
        let name = program.file_name().expect("a program path has a file name").to_str().expect("a UTF-8 name");
        let root = tempfile::tempdir().expect("failed to create a temporary directory");
        let image = Self { root, entrypoint: vec![format!("/bin/{name}")] };
        image.add(program, &format!("bin/{name}"));
        image.add_libraries(program);
        image
    }

    /// An image with a shell, the test bed's `python3` and its standard library. `PYTHONPATH=/sdk` adds Fluvial's SDK.
    #[track_caller]
    pub fn python() -> Self {
        let where_it_is = "import os, sys, sysconfig\n\
                           print(*map(os.path.realpath, [sys.executable, sysconfig.get_path('stdlib')]), sep='\\n')";
        let output = succeed(Command::new(bed_bin("python-models")).args(["-c", where_it_is]));
        let (program, modules) = output.trim_end().split_once('\n').expect("Python should print two paths");
        let program = Path::new(program);
        let modules = Path::new(modules);
        let image = Self::of(program);
        let root = image.root.path();
        symlink(program.file_name().expect("a program path has a file name"), root.join("bin/python3"))
            .expect("failed to create a link");
        // Python falls back to this path if it finds no standard library near the executable.
        let to = root.join(modules.strip_prefix("/").expect("the path is absolute"));
        std::fs::create_dir_all(&to).expect("failed to create a directory");
        let archive = root.join("modules.tar");
        let without = ["site-packages", "dist-packages", "test", "__pycache__"].map(|name| format!("--exclude={name}"));
        succeed(Command::new("tar").args(without).arg("-cf").arg(&archive).arg("-C").arg(modules).arg("."));
        succeed(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(to));
        std::fs::remove_file(archive).expect("failed to remove the archive");
        image.add(Path::new("/bin/busybox"), "bin/sh");
        for extension in modules.join("lib-dynload").read_dir().into_iter().flatten().flatten() {
            if ["_ssl.", "zlib.", "_ctypes."]
                .iter()
                .any(|name| extension.file_name().to_string_lossy().starts_with(name))
            {
                image.add_libraries(&extension.path());
            }
        }
        let packages = ["-c", "import site; print(site.getsitepackages()[0])"];
        let packages = succeed(Command::new(bed_bin("python-sdk")).args(packages));
        for entry in
            Path::new(packages.trim()).read_dir().expect("the SDK's dependencies should be installed").flatten()
        {
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.split(['-', '.']).next().is_some_and(|package| SDK_DEPENDENCIES.contains(&package)) {
                image.add_tree(&entry.path(), &format!("sdk/{name}"));
            }
        }
        image.add_tree(&repo_root().join("sdk/python/src"), "sdk");
        image
    }

    /// Builds the image [`BUSYBOX`].
    #[track_caller]
    pub fn busybox() -> Self {
        let mut image = Self::of(Path::new("/bin/busybox"));
        for program in succeed(Command::new("/bin/busybox").arg("--list")).lines().filter(|name| *name != "busybox") {
            symlink("busybox", image.root.path().join("bin").join(program)).expect("failed to create a link");
        }
        let wait = "trap 'exit 0' TERM; while :; do sleep 1000000 & wait $!; done";
        image.entrypoint = ["/bin/sh", "-c", wait].map(str::to_owned).into();
        image
    }

    /// A busybox image with these cache engines and mount programs, taken from the test bed or from this machine.
    #[track_caller]
    pub fn engines(programs: &[&str]) -> Self {
        let image = Self::busybox();
        let root = image.root.path();
        for name in programs.iter().chain(&["fusermount3", "bash", "getent"]) {
            let program = match *name {
                "alluxio" => {
                    image.add_alluxio();
                    continue;
                }
                "juicefs" | "rclone" | "etcd" | "vineyardd" => bed_bin(name),
                _ => installed(name),
            };
            image.add(&program, &format!("bin/{name}"));
            image.add_libraries(&program);
        }
        image.add_tree(Path::new("/usr/lib/locale/C.utf8"), "usr/lib/locale/C.utf8");
        for folder in ["etc", "tmp"] {
            std::fs::create_dir_all(root.join(folder)).expect("failed to create a directory");
        }
        for (file, line) in [("etc/passwd", "root:x:0:0::/tmp:/bin/sh\n"), ("etc/group", "root:x:0:\n")] {
            std::fs::write(root.join(file), line).expect("failed to write a file");
        }
        image
    }

    /// Adds Alluxio and Java.
    #[track_caller]
    fn add_alluxio(&self) {
        // Alluxio loads native libraries at run time, which need these system libraries.
        let needed = ["/libfuse", "/libdl.", "/libpthread.", "/librt."];
        let libraries = succeed(Command::new("/sbin/ldconfig").arg("-p"));
        for library in libraries.split_whitespace().filter(|word| needed.iter().any(|name| word.contains(name))) {
            self.add(Path::new(library), library.trim_start_matches('/'));
        }
        let java = installed("java");
        let home = java.ancestors().nth(2).expect("java is in bin");
        self.add(&java, "opt/java/bin/java");
        self.add_libraries(&java);
        self.add_libraries(&home.join("lib/server/libjvm.so"));
        symlink("/opt/java/bin/java", self.root.path().join("bin/java")).expect("failed to create a link");
        self.add_tree(&home.join("lib"), "opt/java/lib");
        self.add_tree(&home.join("conf"), "opt/java/conf");
        self.add_tree(&engines::home("alluxio").join("assembly"), "opt/alluxio/assembly");
    }

    /// Copies a directory of the host into the image, at the path `at`. Links are followed, and broken ones are
    /// skipped.
    #[track_caller]
    fn add_tree(&self, path: &Path, at: &str) {
        if path.is_file() {
            self.add(path, at);
        }
        for entry in path.read_dir().into_iter().flatten().flatten() {
            self.add_tree(&entry.path(), &format!("{at}/{}", entry.file_name().display()));
        }
    }

    #[track_caller]
    fn add_libraries(&self, program: &Path) {
        // `ldd` fails for static binaries, so ignore its status.
        let libraries = Command::new("ldd").arg(program).output().expect("failed to run ldd").stdout;
        let libraries = String::from_utf8(libraries).expect("the output should be UTF-8");
        for library in libraries.split_whitespace().filter(|word| word.starts_with('/')) {
            self.add(Path::new(library), library.trim_start_matches('/'));
            // The image's loader searches only the standard directories.
            if let Some((_, name)) = library.rsplit_once('/').filter(|_| !library.starts_with("/lib")) {
                self.add(Path::new(library), &format!("lib/{name}"));
            }
        }
    }

    /// Copies a file of the host into the image, at the path `at`.
    #[track_caller]
    fn add(&self, file: &Path, at: &str) {
        let at = self.root.path().join(at);
        std::fs::create_dir_all(at.parent().expect("the path is under the image root"))
            .expect("failed to create a directory");
        std::fs::copy(file, at).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    }

    /// Saves the image in `folder`. `name` includes the registry and tag, like [`BUSYBOX`].
    #[track_caller]
    pub fn save(&self, name: &str, folder: &Path) -> PathBuf {
        let work = tempfile::tempdir().expect("failed to create a temporary directory");
        let layer = work.path().join("layer.tar");
        succeed(
            Command::new("tar")
                .args(["--owner=0", "--group=0", "--mode=a+rX", "-cf"])
                .arg(&layer)
                .arg("-C")
                .args([self.root.path(), Path::new(".")]),
        );
        let digest = Sha256::digest(std::fs::read(&layer).expect("the file was just created"));
        let architecture = match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        };
        let config = json!({
            "architecture": architecture, "os": "linux",
            "config": { "Entrypoint": self.entrypoint, "Env": ["PATH=/bin"] },
            "rootfs": { "type": "layers", "diff_ids": [format!("sha256:{}", hex::encode(digest))] },
        });
        let manifest = json!([{ "Config": "config.json", "RepoTags": [name], "Layers": ["layer.tar"] }]);
        for (file, content) in [("config.json", config), ("manifest.json", manifest)] {
            std::fs::write(work.path().join(file), content.to_string()).expect("failed to write a file");
        }
        let archive = folder.join("image.tar");
        succeed(Command::new("tar").arg("-cf").arg(&archive).arg("-C").arg(work.path()).args([
            "manifest.json",
            "config.json",
            "layer.tar",
        ]));
        archive
    }
}

/// The file of a program on `PATH`.
#[track_caller]
fn installed(name: &str) -> PathBuf {
    let link = succeed(Command::new("which").arg(name));
    Path::new(link.trim()).canonicalize().unwrap_or_else(|error| panic!("{link}: {error}"))
}
