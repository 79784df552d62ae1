//! Debian's OpenSSH server on loopback. The system tests include this file too.
//!
//! Each connection gets its own `sshd -i`, without privileges and with an account from `nss_wrapper`, so the machine's
//! users play no part. The bytes pass through this process, which counts them and can cut the line.

use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};

use fluvial_stores::access::context::TransferContext;
use fluvial_stores::access::location::Location;
use nix::unistd::{getgid, getuid};

pub const PASSWORD: &str = "tester-secret";
/// The hash of the test user's password, made with `openssl passwd -6 -salt fluvial tester-secret`.
const PASSWORD_HASH: &str =
    "$6$fluvial$K7bsQoxaB6jJ0Sa6wv2byVhowRR8qEM05f4dskOZw5huhGcfa4QqABY3LFaCPjlzElaOxsVmLeeW6yuc8J6zc1";
const NOBODY: u32 = 65534;

/// The state of the TCP forwarder in front of the SSH server, which counts connections and can cut them.
#[derive(Default)]
pub struct Line {
    pub connections: AtomicU64,
    /// A connection is cut after this many bytes in one direction; never if 0.
    pub cut_after: AtomicU64,
    /// How many more connections are cut.
    pub cuts: AtomicU64,
    has_ended: AtomicBool,
}

pub struct Sshd {
    pub port: u16,
    pub line: Arc<Line>,
    folder: tempfile::TempDir,
    context: TransferContext,
}

fn output(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn account() -> (u32, u32) {
    if getuid().is_root() { (NOBODY, NOBODY) } else { (getuid().as_raw(), getgid().as_raw()) }
}

impl Sshd {
    /// Starts an SSH server. `program` is the test bed's `sshd`, and `sftp_flags` are passed to `sftp-server`.
    pub fn start(program: &Path, sftp_flags: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = Self {
            port,
            line: Arc::default(),
            folder: tempfile::tempdir().unwrap(),
            context: TransferContext::default(),
        };
        let folder = server.folder.path().to_owned();
        let line = server.line.clone();
        let (uid, gid) = account();
        // Copy the server's programs, because the account that runs them may have no access to the test bed's
        // directory.
        output(
            Command::new("cp").arg("-r").arg(program.canonicalize().unwrap().parent().unwrap()).arg(folder.join("bin")),
        );
        fs::create_dir(server.home()).unwrap();
        // An RSA key takes long to make, so that is left to the test that needs one.
        for kind in ["ed25519", "ecdsa"] {
            server.generate(&format!("host-{kind}"), &["-t", kind, "-N", ""]);
        }
        server.authorize("id", &["-t", "ed25519", "-N", ""]);
        let at = folder.display();
        let config = format!(
            "HostKey {at}/host-ed25519\nHostKey {at}/host-ecdsa\nHostKey {at}/host-rsa\nAuthorizedKeysFile {at}/authorized\n\
             StrictModes no\nRekeyLimit 8M\nSubsystem sftp internal-sftp -u 022 {sftp_flags}\n"
        );
        fs::write(folder.join("config"), config).unwrap();
        fs::write(folder.join("passwd"), format!("tester:{PASSWORD_HASH}:{uid}:{gid}::{at}/home:/bin/sh\n")).unwrap();
        fs::write(folder.join("group"), format!("tester:x:{gid}:\n")).unwrap();
        server.give_to_user(&folder);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten().take_while(|_| !line.has_ended.load(SeqCst)) {
                let folder = folder.clone();
                let line = line.clone();
                std::thread::spawn(move || serve(&stream, &folder, &line));
            }
        });
        server
    }

    pub fn home(&self) -> PathBuf {
        self.file("home")
    }

    /// One of the server's files, such as `id`, `host-ed25519.pub` or `log`.
    pub fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub fn text(&self, name: &str) -> String {
        fs::read_to_string(self.file(name)).unwrap_or_default()
    }

    pub fn give_to_user(&self, tree: &Path) {
        output(Command::new("chown").args(["-hR", &format!("{}:{}", account().0, account().1)]).arg(tree));
    }

    /// Makes a key with these arguments of `ssh-keygen`, and returns its private part.
    pub fn generate(&self, name: &str, arguments: &[&str]) -> String {
        output(Command::new("ssh-keygen").args(arguments).arg("-f").arg(self.file(name)));
        self.text(name)
    }

    /// Like [`Self::generate`], for a key that may log in.
    pub fn authorize(&self, name: &str, arguments: &[&str]) -> String {
        let key = self.generate(name, arguments);
        fs::write(self.file("authorized"), self.text("authorized") + &self.text(&format!("{name}.pub"))).unwrap();
        chown(self.file("authorized"), Some(account().0), None).unwrap();
        key
    }

    pub fn fingerprint(&self, name: &str) -> String {
        output(Command::new("ssh-keygen").arg("-lf").arg(self.file(&format!("{name}.pub"))))
            .split(' ')
            .nth(1)
            .unwrap()
            .to_owned()
    }

    /// The URI of a directory below the home.
    pub fn uri(&self, below: &str) -> String {
        format!("sftp://tester@127.0.0.1:{}{}", self.port, self.home().join(below).display())
    }

    pub fn location(&self, below: &str) -> Location {
        let mut location = Location::new(self.uri(below));
        location.context = self.context.clone();
        location.options.insert("host_key".into(), self.text("host-ed25519.pub"));
        location.secrets.insert("private_key".into(), self.text("id").into());
        location
    }
}

impl Drop for Sshd {
    fn drop(&mut self) {
        self.line.has_ended.store(true, SeqCst);
        let _ = TcpStream::connect(("127.0.0.1", self.port));
        if std::thread::panicking() {
            eprintln!("the log of sshd:\n{}", self.text("log"));
        }
    }
}

fn serve(stream: &TcpStream, folder: &Path, line: &Line) {
    line.connections.fetch_add(1, SeqCst);
    let _ = stream.set_nodelay(true);
    let started = Command::new(folder.join("bin/sshd"))
        .args(["-i", "-f", "config", "-E", "log"])
        .current_dir(folder)
        .env_clear()
        .env("LD_LIBRARY_PATH", folder.join("bin"))
        .env("LD_PRELOAD", folder.join("bin/libnss_wrapper.so"))
        .env("NSS_WRAPPER_PASSWD", folder.join("passwd"))
        .env("NSS_WRAPPER_GROUP", folder.join("group"))
        .uid(account().0)
        .gid(account().1)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn();
    let mut sshd = started.expect("sshd should start");
    let input = sshd.stdin.take().unwrap();
    let output = sshd.stdout.take().unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| pump(stream, input, stream, line));
        pump(output, stream, stream, line);
    });
    let _ = sshd.wait();
}

fn pump(mut from: impl Read, mut to: impl Write, stream: &TcpStream, line: &Line) {
    let mut buffer = vec![0; 64 << 10];
    let mut total = 0;
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        total += count as u64;
        let is_cut = (1..total).contains(&line.cut_after.load(SeqCst))
            && line.cuts.try_update(SeqCst, SeqCst, |left| left.checked_sub(1)).is_ok();
        if is_cut || to.write_all(&buffer[..count]).is_err() {
            break;
        }
    }
    let _ = stream.shutdown(Shutdown::Both);
}
