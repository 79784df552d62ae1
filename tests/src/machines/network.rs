//! A per-test network: one namespace per machine on a bridge, where each direction can be blocked or throttled.
//!
//! The test has address `.1` on the bridge and reaches every machine regardless of partitions. Network ids derive from
//! the pid, with up to three per process. Requires root, `ip`, `nft` and `tc`.

use std::ffi::OsStr;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::output::stdout_of;

/// The modulus that maps pids to network ids.
const PROCESSES: u32 = 64 * 256;
/// The machine number that is reserved for a network's public address.
const PUBLIC: usize = 249;
/// How many networks this process has created.
static MADE: AtomicU32 = AtomicU32::new(0);

/// A test's virtual network. Dropping it removes the network and every connection on it.
#[derive(Debug)]
pub struct Network {
    /// The network's unique id.
    id: u32,
    machines: usize,
}

/// Runs a program of the system, which must succeed.
#[track_caller]
fn run<I: AsRef<OsStr>>(program: &str, arguments: impl IntoIterator<Item = I>) {
    let output = Command::new(program).args(arguments).output();
    let output = output.unwrap_or_else(|error| panic!("{program}: {error}; run `tests/bed/install network` as root"));
    stdout_of(output).unwrap_or_else(|error| panic!("{program} failed: {error}"));
}

/// The number that follows the first `word` of `text`; 0 without one.
fn number_after(text: &str, word: &str) -> u64 {
    let digits =
        text.split_once(word).map_or("", |(_, rest)| rest.split(|c: char| !c.is_ascii_digit()).next().unwrap_or(""));
    digits.parse().unwrap_or(0)
}

#[track_caller]
fn ip(line: &str) {
    run("ip", line.split_whitespace());
}

impl Network {
    /// Creates a network with machines numbered from 1.
    #[track_caller]
    pub fn new(machines: usize) -> Self {
        let nth = MADE.fetch_add(1, Ordering::Relaxed) % 3;
        let mut network = Self { id: std::process::id() % PROCESSES + nth * PROCESSES, machines };
        // Remove leftovers from a killed test with the same id.
        network.remove();
        network.machines = 0;
        let bridge = network.bridge();
        ip(&format!("link add {bridge} type bridge"));
        ip(&format!("addr add {}/24 dev {bridge}", network.address(0)));
        ip(&format!("link set {bridge} up"));
        for _ in 0..machines {
            network.add();
        }
        network
    }

    /// Adds a machine, and returns its number.
    #[track_caller]
    pub fn add(&mut self) -> usize {
        self.machines += 1;
        let machine = self.machines;
        let bridge = self.bridge();
        let space = self.space(machine);
        let link = format!("{bridge}n{machine}");
        // Remove any namespace of this name that a killed test with the same network id has left behind.
        let _ = Command::new("ip").args(["netns", "del", &space]).output();
        ip(&format!("netns add {space}"));
        ip(&format!("link add {link} type veth peer name eth0 netns {space}"));
        ip(&format!("link set {link} master {bridge} up"));
        ip(&format!("-n {space} addr add {}/24 dev eth0", self.address(machine)));
        ip(&format!("-n {space} link set eth0 up"));
        ip(&format!("-n {space} link set lo up"));
        let table = "add table inet faults; add set inet faults deaf { type ipv4_addr; }; \
                     add chain inet faults in { type filter hook input priority 0; }; \
                     add rule inet faults in ip saddr @deaf counter drop; add chain inet faults lossy; \
                     add rule inet faults in jump lossy";
        self.inside(machine, "nft", &[table]);
        machine
    }

    /// Links `machine` directly to machine `theirs` of another network, which it cannot reach otherwise.
    #[track_caller]
    pub fn connect(&self, machine: usize, other: &Self, theirs: usize) {
        let ends = [(self.space(machine), self.address(machine)), (other.space(theirs), other.address(theirs))];
        ip(&format!("-n {} link add wan type veth peer name wan netns {}", ends[0].0, ends[1].0));
        for ((space, own), (_, peer)) in ends.iter().zip(ends.iter().rev()) {
            ip(&format!("-n {space} addr add {own} peer {peer} dev wan"));
            ip(&format!("-n {space} link set wan up"));
        }
    }

    /// Gives `machine` of this network and of `other` their [public addresses](Self::public_address), and links the two
    /// machines. Each gets a route to the other's public address, and to nothing else in that network.
    #[track_caller]
    pub fn connect_public_addresses(&self, other: &Self, machine: usize) {
        ip(&format!("-n {} link add wan type veth peer name wan netns {}", self.space(machine), other.space(machine)));
        for (own, peer) in [(self, other), (other, self)] {
            let space = own.space(machine);
            ip(&format!("-n {space} addr add {} peer {} dev wan", own.public_address(), peer.public_address()));
            ip(&format!("-n {space} link set wan up"));
            // Add the public address to `eth0` as well, so that the test process can reach it.
            ip(&format!("-n {space} addr add {} dev eth0", own.public_address()));
        }
    }

    /// Drops all packets between `machine` and the other network, in both directions.
    #[track_caller]
    pub fn drop_public_packets(&self, machine: usize) {
        let rules = "add table inet cut; \
                     add chain inet cut inbound { type filter hook prerouting priority -400; }; \
                     add chain inet cut outbound { type filter hook postrouting priority 400; }; \
                     add rule inet cut inbound iifname wan drop; add rule inet cut outbound oifname wan drop";
        self.inside(machine, "nft", &[rules]);
    }

    /// Undoes [`Self::drop_public_packets`].
    #[track_caller]
    pub fn pass_public_packets(&self, machine: usize) {
        self.inside(machine, "nft", &["delete table inet cut"]);
    }

    /// The only address that another network can reach, after [`Self::connect_public_addresses`].
    pub fn public_address(&self) -> String {
        self.address(PUBLIC)
    }

    fn bridge(&self) -> String {
        format!("fv{}", self.id)
    }

    fn space(&self, machine: usize) -> String {
        format!("{}-{machine}", self.bridge())
    }

    /// The address of a machine. Number 0 is the test itself.
    pub fn address(&self, machine: usize) -> String {
        format!("10.{}.{}.{}", 64 + self.id / 256, self.id % 256, machine + 1)
    }

    #[track_caller]
    fn inside(&self, machine: usize, program: &str, arguments: &[&str]) {
        self.output_of(machine, program, arguments);
    }

    #[track_caller]
    fn output_of(&self, machine: usize, program: &str, arguments: &[&str]) -> String {
        let output = self.command(machine, program).args(arguments).output();
        stdout_of(output.unwrap_or_else(|error| panic!("nsenter: {error}")))
            .unwrap_or_else(|error| panic!("{program} failed: {error}"))
    }

    /// A command that runs `program` on a machine. Avoids `ip netns exec`, whose separate mount namespace would keep
    /// unmounted disks in use.
    pub fn command(&self, machine: usize, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/{}", self.space(machine))).arg(program);
        command
    }

    /// Drops packets from `from` to `machine`. The reverse direction stays open.
    #[track_caller]
    pub fn drop_packets(&self, machine: usize, from: usize) {
        self.inside(machine, "nft", &[&format!("add element inet faults deaf {{ {} }}", self.address(from))]);
    }

    /// Partitions `machine` from all other machines.
    #[track_caller]
    pub fn isolate(&self, machine: usize) {
        for other in (1..=self.machines).filter(|other| *other != machine) {
            self.drop_packets(machine, other);
            self.drop_packets(other, machine);
        }
    }

    /// Drops `percent` of the packets between machines, but none from the test.
    #[track_caller]
    pub fn lose(&self, percent: u32) {
        for machine in 1..=self.machines {
            let rule = format!(
                "add rule inet faults lossy ip saddr != {} numgen random mod 100 < {percent} counter drop",
                self.address(0)
            );
            self.inside(machine, "nft", &[&rule]);
        }
    }

    /// Limits the egress of `machine` to `kbit` kbit/s.
    #[track_caller]
    pub fn slow(&self, machine: usize, kbit: u32) {
        let rate = format!("{kbit}kbit");
        let shape =
            ["qdisc", "replace", "dev", "eth0", "root", "tbf", "rate", &rate, "burst", "16kb", "latency", "500ms"];
        self.inside(machine, "tc", &shape);
    }

    /// Packets that were dropped so far because a direction was cut.
    #[track_caller]
    pub fn dropped(&self) -> u64 {
        let listed = |machine| self.output_of(machine, "nft", &["list chain inet faults in"]);
        (1..=self.machines).map(|machine| number_after(&listed(machine), "packets ")).sum()
    }

    /// Packets from `machine` that were throttled since [`Network::slow`].
    #[track_caller]
    pub fn overlimits(&self, machine: usize) -> u64 {
        number_after(&self.output_of(machine, "tc", &["-s", "qdisc", "show", "dev", "eth0"]), "overlimits ")
    }

    /// Removes all injected faults.
    #[track_caller]
    pub fn heal(&self) {
        for machine in 1..=self.machines {
            self.inside(machine, "nft", &["flush set inet faults deaf; flush chain inet faults lossy"]);
            // Remove the bandwidth limit. Errors are ignored, because the machine may have none.
            let _ = self.command(machine, "tc").args(["qdisc", "del", "dev", "eth0", "root"]).output();
        }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.remove();
    }
}

impl Network {
    fn remove(&self) {
        // Errors are ignored, because the namespaces may not exist.
        for machine in 1..=self.machines {
            let _ = Command::new("ip").args(["netns", "del", &self.space(machine)]).output();
        }
        let _ = Command::new("ip").args(["link", "del", &self.bridge()]).output();
    }
}
