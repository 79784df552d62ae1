//! A cluster whose only way out is a company's proxy, which demands a password.

use std::fs;
use std::process::Command;

use fluvial_tests::bed::fluvial_bin;
use fluvial_tests::federation::{DEADLINE, Federation, Process, stdout_of};
use fluvial_tests::machines::network::Network;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;

use super::{same, slow};

/// The machines: the hub, the proxy, the agent of `a`, which has the source, and the agent of `b`, behind the firewall.
const HUB: usize = 1;
const PROXY: usize = 2;
const OUTSIDE: usize = 3;
const INSIDE: usize = 4;
const PASSWORD: &str = "of-the-proxy";

struct Company(Federation);

impl Company {
    fn network(&self) -> &Network {
        self.0.network.as_ref().unwrap()
    }

    fn start_proxy(&self) -> Process {
        let settings = self.0.folder().join("proxy.conf");
        let log = self.0.folder().join("proxy.log");
        fs::write(&settings, format!("Port 3128\nTimeout 600\nMaxClients 100\nBasicAuth team {PASSWORD}\n")).unwrap();
        let proxy = Process::start(self.network().command(PROXY, "tinyproxy").args(["-d", "-c"]).arg(settings), &log);
        wait_for(DEADLINE, "the proxy to listen", || {
            std::net::TcpStream::connect((self.network().address(PROXY), 3128))
        });
        proxy
    }

    /// Returns a command that runs `fluvial` on a machine. On the machine behind the firewall, `HTTPS_PROXY` is set
    /// with this password.
    fn fluvial(&self, machine: usize, password: &str) -> Command {
        let mut command = self.network().command(machine, fluvial_bin());
        for variable in ["HTTPS_PROXY", "https_proxy", "NO_PROXY", "no_proxy"] {
            command.env_remove(variable);
        }
        if machine == INSIDE {
            command.env("HTTPS_PROXY", format!("http://team:{password}@{}:3128", self.network().address(PROXY)));
        }
        command
    }

    /// Runs `member join` or `node join`.
    fn join(&self, mut command: Command, [role, cluster, name]: [&str; 3]) -> Result<String, String> {
        let token = self.0.token(&["--cluster", cluster]);
        command.args([role, "join", "--hub", &self.0.urls[0], "--token", &token]);
        command.args((role == "node").then(|| format!("--node-name={name}")));
        stdout_of(command.arg("--data-dir").arg(self.0.member_dir(name)).output().unwrap())
    }

    fn add_member(&self, machine: usize, name: &str) -> Process {
        self.join(self.fluvial(machine, PASSWORD), ["member", name, name]).unwrap();
        let listen = format!("--listen={}:7462", self.network().address(machine));
        let mut run = self.fluvial(machine, PASSWORD);
        run.args(["member", "run", "--node-name", name, &listen, "--data-dir"]).arg(self.0.member_dir(name));
        let agent = Process::start(&mut run, &self.0.folder().join(format!("member-{name}.log")));
        self.0.api.wait_until("cluster", name, "/status/state", |state| state == "Ready");
        agent
    }
}

// Connections to hubs and to other clusters go through the proxy in `HTTPS_PROXY`, and resume after it restarts.
#[test]
fn a_cluster_joins_renews_syncs_and_reads_through_a_proxy_that_restarts() {
    let company = Company(Federation::start_in_namespaces_with(1, INSIDE, &["--certificate-lifetime", "30s"]));
    let federation = &company.0;
    let api = &company.0.api;
    for machine in [HUB, OUTSIDE] {
        company.network().drop_packets(INSIDE, machine);
        company.network().drop_packets(machine, INSIDE);
    }
    let proxy = company.start_proxy();

    let refused = company.join(company.fluvial(INSIDE, "mistyped"), ["member", "c", "c"]).unwrap_err();
    assert!(refused.contains("give its user and password") && !refused.contains("mistyped"), "{refused}");
    let _agents = [company.add_member(OUTSIDE, "a"), company.add_member(INSIDE, "b")];
    company.join(company.fluvial(INSIDE, PASSWORD), ["node", "b", "b-two"]).unwrap();

    let source = federation.folder().join("source");
    tree::make(&source, 23, 50, 20_000);
    fs::write(source.join("large.bin"), tree::bytes(7, 48 << 20)).unwrap();
    api.path_storage("here", "a", &source);
    api.path_storage("there", "b", &federation.folder().join("there"));
    api.path_dataset("tree", &source);
    slow(federation);
    api.begin_migration("over", "tree", "there");
    assert_eq!(api.in_mid_copy("over"), "b");
    proxy.kill();
    let certificate = || fs::read(federation.member_dir("b").join("cert.pem")).unwrap();
    let before = certificate();
    let proxy = company.start_proxy();
    api.complete("over");
    same(federation, &source);
    wait_for(DEADLINE, "a new certificate", || if certificate() == before { Err("the same") } else { Ok(()) });

    // The hub reads from the cluster through the proxy too.
    let inside = federation.folder().join("inside");
    fs::create_dir(&inside).unwrap();
    fs::write(inside.join("file"), "from inside").unwrap();
    api.path_storage("inside", "b", &inside);
    api.path_dataset("inside", &inside);
    assert_eq!(api.fluvial(&["dataset", "cat", "inside", "file"]).unwrap(), "from inside");

    // Lift the firewall and kill the proxy. The agent then connects directly, so `doctor` can report the dead proxy.
    company.network().heal();
    proxy.kill();
    wait_for(DEADLINE, "doctor to name the proxy", || {
        let report = String::from_utf8(api.command().arg("doctor").output().unwrap().stdout).unwrap();
        assert!(!report.contains(PASSWORD), "{report}");
        if report.contains(":3128 (HTTPS_PROXY)") { Ok(()) } else { Err(report) }
    });
    assert!(!federation.log("member-b").contains(PASSWORD));
}
