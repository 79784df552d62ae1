//! A real etcd cluster for one test or benchmark, with default settings, including fsync.
//!
//! Invariants: killed and wiped on drop. With TLS, members and clients authenticate each other with one shared
//! certificate, whose name ([`USER`]) is the etcd user if auth is enabled.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair};
use tempfile::TempDir;

use crate::bed::{bed_bin, free_port};
use crate::federation::{DEADLINE, Process};
use crate::machines::line::{Line, Shape};
use crate::output::stdout_of;
use crate::wait::wait_for;

/// The name in the certificate of `cert.pem`.
pub const USER: &str = "bed";

/// A running etcd cluster.
#[derive(Debug)]
pub struct Etcd {
    program: PathBuf,
    members: BTreeMap<usize, Process>,
    clients: Vec<u16>,
    peers: Vec<u16>,
    /// The simulated network lines in front of the peer ports, if any.
    lines: Vec<Line>,
    tls: bool,
    folder: TempDir,
}

/// Writes `ca.pem`, `cert.pem` and `key.pem`: one certificate shared by servers, peers and the client.
fn make_certificates(folder: &Path) {
    let mut authority = CertificateParams::new(Vec::new()).expect("no names");
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = || KeyPair::generate().expect("failed to generate a key");
    let authority = CertifiedIssuer::self_signed(authority, key()).expect("failed to create a CA");
    let mut leaf = CertificateParams::new(vec!["127.0.0.1".to_owned()]).expect("the name is valid");
    leaf.distinguished_name.push(DnType::CommonName, USER);
    leaf.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let own = key();
    let leaf = leaf.signed_by(&own, &authority).expect("failed to create a certificate");
    for (name, text) in [("ca.pem", authority.pem()), ("cert.pem", leaf.pem()), ("key.pem", own.serialize_pem())] {
        std::fs::write(folder.join(name), text).expect("failed to write a temporary file");
    }
}

impl Etcd {
    /// Starts an etcd cluster with this many members, without waiting for them. [`Etcd::wait`] waits until they answer.
    pub fn start(members: usize, tls: bool) -> Self {
        Self::start_apart(members, tls, None)
    }

    /// Like `start`, with a simulated network line of this `shape` between the members.
    pub fn start_apart(members: usize, tls: bool, shape: Option<Shape>) -> Self {
        let folder =
            tempfile::Builder::new().prefix("etcd-").tempdir().expect("failed to create a temporary directory");
        if tls {
            make_certificates(folder.path());
        }
        let ports = || (0..members).map(|_| free_port()).collect::<Vec<_>>();
        let clients = ports();
        let peers = ports();
        let lines = peers.iter().filter_map(|port| Some(Line::start(&format!("127.0.0.1:{port}"), shape?))).collect();
        let mut etcd = Self { program: bed_bin("etcd"), members: BTreeMap::new(), clients, peers, lines, tls, folder };
        for member in 0..members {
            etcd.run(member);
        }
        etcd
    }

    /// Starts a member, for the first time or again.
    pub fn run(&mut self, member: usize) {
        let folder = self.folder.path();
        let url = |port: &u16| format!("{}://127.0.0.1:{port}", if self.tls { "https" } else { "http" });
        let client = url(&self.clients[member]);
        let peer = url(&self.peers[member]);
        let advertised = |n: usize| url(&self.lines.get(n).map_or(self.peers[n], Line::port));
        let cluster: Vec<_> = (0..self.peers.len()).map(|n| format!("m{n}={}", advertised(n))).collect();
        let mut command = Command::new(&self.program);
        command.env_clear();
        command.args(["--name", &format!("m{member}"), "--logger", "zap", "--log-level", "error"]);
        command.arg("--data-dir").arg(folder.join(format!("m{member}")));
        command.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
        command.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &advertised(member)]);
        command.args(["--initial-cluster", &cluster.join(","), "--initial-cluster-state", "new"]);
        if self.tls {
            command.args(["--client-cert-auth", "--peer-client-cert-auth"]);
            for of in ["", "peer-"] {
                let files = [("cert-file", "cert.pem"), ("key-file", "key.pem"), ("trusted-ca-file", "ca.pem")];
                for (flag, file) in files {
                    command.arg(format!("--{of}{flag}")).arg(folder.join(file));
                }
            }
        }
        self.members.insert(member, Process::start(&mut command, &folder.join(format!("m{member}.log"))));
    }

    /// Kills a member with SIGKILL.
    pub fn kill(&mut self, member: usize) {
        if let Some(process) = self.members.remove(&member) {
            process.kill();
        }
    }

    /// Deletes a killed member's data.
    pub fn wipe(&self, member: usize) {
        std::fs::remove_dir_all(self.file(&format!("m{member}"))).expect("failed to remove the data directory");
    }

    /// The running members.
    pub fn running(&self) -> impl Iterator<Item = usize> {
        self.members.keys().copied()
    }

    /// A running member's pid.
    pub fn process(&self, member: usize) -> u32 {
        self.members[&member].id()
    }

    /// Waits until the running members serve linearizable reads.
    #[track_caller]
    pub fn wait(&self) {
        let scheme = if self.tls { "https" } else { "http" };
        let program = bed_bin("etcdctl");
        wait_for(DEADLINE, "etcd to respond", || {
            self.running().try_for_each(|member| {
                let mut command = Command::new(&program);
                command.args(["--endpoints", &format!("{scheme}://{}", self.address(member)), "endpoint", "health"]);
                stdout_of(self.secured(&mut command).output().expect("failed to start etcdctl")).map(|_| ())
            })
        });
    }

    /// Runs `etcdctl` against all members.
    ///
    /// # Errors
    /// The command's stderr.
    pub fn ctl(&self, arguments: &[&str]) -> Result<String, String> {
        let mut command = Command::new(bed_bin("etcdctl"));
        command.args(["--endpoints", &self.endpoints().join(",")]).args(arguments);
        stdout_of(self.secured(&mut command).output().expect("failed to start etcdctl"))
    }

    fn secured<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        if self.tls {
            for (flag, file) in [("--cacert", "ca.pem"), ("--cert", "cert.pem"), ("--key", "key.pem")] {
                command.arg(flag).arg(self.file(file));
            }
        }
        command
    }

    /// HOST:PORT of a member.
    pub fn address(&self, member: usize) -> String {
        format!("127.0.0.1:{}", self.clients[member])
    }

    /// The URL of each member.
    pub fn endpoints(&self) -> Vec<String> {
        let scheme = if self.tls { "https" } else { "http" };
        (0..self.clients.len()).map(|member| format!("{scheme}://{}", self.address(member))).collect()
    }

    /// A file of this etcd, such as `ca.pem`.
    pub fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The etcd version.
    pub fn version(&self) -> String {
        let output = Command::new(&self.program).arg("--version").output().expect("failed to start etcd");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        text.lines().next().unwrap_or_default().replace("etcd Version: ", "")
    }
}
