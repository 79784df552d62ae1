//! The state of the machine that runs a hub, an agent or a node, and the problems that `fluvial doctor` finds in it.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

/// From this kernel on, reads of cached files bypass the mount process.
const PASSTHROUGH_KERNEL: (u32, u32) = (6, 9);
/// Clock offsets up to this size get no warning, because they may just be the delay of the answer.
const CLOCK_WARNING: SignedDuration = SignedDuration::from_secs(5);
const CLOCK_ERROR: SignedDuration = SignedDuration::from_mins(5);
const FULL_BYTES: u64 = 32 << 20;
/// A disk with this much free space never counts as nearly full, however large it is.
const AMPLE_BYTES: u64 = 4 << 30;
/// With fewer free inodes than this, a shortage of inodes is an error and not only a warning.
const FULL_INODES: u64 = 100;
/// A disk with this many free inodes never counts as short of them, however large it is.
const AMPLE_INODES: u64 = 1_000_000;

/// What a hub, an agent or a node has measured about its own machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Machine {
    pub name: String,
    pub version: String,
    pub kernel: String,
    /// Whether the process has FUSE and root privileges. `None` if it serves no mounts.
    pub mounts: Option<Mounts>,
    pub disks: Vec<Disk>,
    /// How much new data a hub's disk can take. Agents and nodes do not report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub room: Option<Room>,
    /// For a hub: the datasets that have a version whose manifest it lacks and cannot fetch. At most 100 are named.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lost_manifests: Vec<String>,
    /// The machine's clock at the time of the answer.
    pub time: Timestamp,
    /// How far the machine's clock is ahead of the clock of the last process that forwarded this report.
    pub clock_offset_ms: i64,
    /// When the process's certificate was issued, and when it expires.
    pub certificate: Option<(Timestamp, Timestamp)>,
    /// The addresses of the hubs and nodes to which the process cannot connect.
    pub unreachable: Vec<String>,
    /// The hubs that the process cannot reach through its proxy, each with the reason.
    pub proxy_failures: Vec<String>,
    /// For a cluster's agent: the reports of its nodes, and (`silent_nodes`) the nodes that did not answer.
    pub nodes: Vec<Machine>,
    pub silent_nodes: Vec<String>,
    /// The nodes that have recently lost their connection to this agent, each with the time of the loss.
    pub disconnected_nodes: BTreeMap<String, Timestamp>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Mounts {
    pub has_fuse: bool,
    pub is_root: bool,
}

/// The space on the file system that holds a directory. A size of 0 means that the file system did not answer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Disk {
    pub path: String,
    pub available_bytes: u64,
    pub size_bytes: u64,
    pub available_inodes: u64,
    /// The total number of inodes; 0 if the file system sets no limit.
    pub inodes: u64,
}

/// How much new data a hub's disk can take.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Room {
    /// The free space less the hub's reserve for snapshots, deletions and running work. It can be negative.
    pub bytes: i64,
    /// When `bytes` falls below this, administrators are warned.
    pub warning_bytes: i64,
    /// When `bytes` falls below this, only small writes are admitted.
    pub margin_bytes: i64,
    pub free_bytes: u64,
    /// How many bytes of old revisions this hub can keep.
    pub history_limit: u64,
    /// How many bytes of audit records this hub can keep.
    pub audit_limit: u64,
}

impl Room {
    pub const fn is_low(&self) -> bool {
        self.bytes < self.warning_bytes
    }

    /// Whether the hub refuses an object of the largest size, which takes 6 MiB with its copies in snapshots.
    pub const fn refuses_writes(&self) -> bool {
        self.bytes < self.margin_bytes.saturating_add(6 << 20)
    }

    /// Returns a warning or an error about the disk of the hub `subject`, if it is low on space. The text says which
    /// writes are refused, or when they will be.
    pub fn finding(&self, subject: &str) -> Option<Finding> {
        let effect = if self.bytes <= 0 {
            "teams' writes and new manifests are refused".to_owned()
        } else if self.refuses_writes() {
            "large writes and manifests are refused, and so are the teams that have added most".to_owned()
        } else {
            format!("writes will be refused after {} MiB more", (self.bytes - self.margin_bytes) >> 20)
        };
        self.is_low().then(|| Finding {
            severity: if self.refuses_writes() { Severity::Error } else { Severity::Warning },
            subject: subject.to_owned(),
            check: "disk",
            problem: format!("the disk of its data has {} MiB left: {effect}", self.free_bytes >> 20),
            advice: "enlarge the disk, or delete datasets and other objects that are not needed".to_owned(),
        })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Something does not work.
    Error,
    /// Something will stop working, or works only in part.
    Warning,
    Note,
}

/// One thing that is wrong, and what to do about it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub severity: Severity,
    pub subject: String,
    pub check: &'static str,
    pub problem: String,
    pub advice: String,
}

/// Collects the findings about one machine.
struct Findings<'a> {
    subject: &'a str,
    all: Vec<Finding>,
}

impl Findings<'_> {
    fn add(&mut self, severity: Severity, check: &'static str, problem: String, advice: &str) {
        let subject = self.subject.to_owned();
        self.all.push(Finding { severity, subject, check, problem, advice: advice.to_owned() });
    }
}

impl Machine {
    /// Recomputes the clock offsets of this machine and its nodes relative to the receiver, whose clock shows `now`
    /// when the report arrives.
    #[must_use]
    pub fn received_at(mut self, now: Timestamp) -> Self {
        self.clock_offset_ms = self.time.as_millisecond().saturating_sub(now.as_millisecond());
        for node in &mut self.nodes {
            node.clock_offset_ms = node.clock_offset_ms.saturating_add(self.clock_offset_ms);
        }
        self
    }

    /// The problems of this machine, without those of its nodes. `version` is the release of the hub that was asked.
    pub fn findings(&self, subject: &str, version: &str) -> Vec<Finding> {
        let mut findings = Findings { subject, all: Vec::new() };
        findings.all.extend(self.room.and_then(|room| room.finding(subject)));
        self.check_manifests(&mut findings);
        self.check_version(version, &mut findings);
        self.check_clock(&mut findings);
        self.check_certificate(&mut findings);
        self.check_disks(&mut findings);
        self.check_connections(&mut findings);
        self.check_mounts(&mut findings);
        findings.all
    }

    fn check_manifests(&self, findings: &mut Findings<'_>) {
        if !self.lost_manifests.is_empty() {
            let problem = format!("it has lost parts of the manifests of {}", self.lost_manifests.join(", "));
            let advice = "start the agents that have scanned or copied them; `fluvial dataset rescan` restores a \
                          current version";
            findings.add(Severity::Error, "manifests", problem, advice);
        }
    }

    fn check_version(&self, version: &str, findings: &mut Findings<'_>) {
        if self.version != version {
            let problem = format!("it runs version {}, and the hub {version}", self.version);
            findings.add(
                Severity::Warning,
                "version",
                problem,
                "finish the upgrade: hubs first, then agents, then nodes",
            );
        }
    }

    fn check_clock(&self, findings: &mut Findings<'_>) {
        let offset = SignedDuration::from_millis(self.clock_offset_ms);
        if offset.abs() > CLOCK_WARNING {
            let side = if offset.is_negative() { "behind" } else { "ahead of" };
            let problem =
                format!("its clock is {:#} {side} the hub's", SignedDuration::from_secs(offset.abs().as_secs()));
            let severity = if offset.abs() > CLOCK_ERROR { Severity::Error } else { Severity::Warning };
            findings.add(
                severity,
                "clock",
                problem,
                "turn on NTP there: certificates and signed requests depend on the time",
            );
        }
    }

    fn check_certificate(&self, findings: &mut Findings<'_>) {
        if let Some((issued, expires)) = self.certificate {
            // Renewal is due at about half of the lifetime, so with only a quarter left it is overdue.
            let left = expires.duration_since(self.time);
            if left < expires.duration_since(issued) / 4 {
                let (severity, verb) =
                    if left.is_negative() { (Severity::Error, "expired") } else { (Severity::Warning, "expires") };
                let problem = format!("its certificate was not renewed, and {verb} at {expires:.0}");
                findings.add(
                    severity,
                    "certificate",
                    problem,
                    "see its log; renewal needs a hub with a leader and a writable disk",
                );
            }
        }
    }

    /// Adds a finding for each disk that does not answer, or is low on space or inodes. Low means that less than a
    /// tenth is free, but never more than `AMPLE_BYTES` or `AMPLE_INODES`.
    fn check_disks(&self, findings: &mut Findings<'_>) {
        for Disk { path, available_bytes: left, size_bytes: size, available_inodes, inodes } in &self.disks {
            if *available_inodes < (inodes / 10).min(AMPLE_INODES) {
                findings.add(
                    if *available_inodes < FULL_INODES { Severity::Error } else { Severity::Warning },
                    "disk",
                    format!("the disk of {path} has {available_inodes} inodes left of {inodes}"),
                    "delete files that are not needed, or enlarge it",
                );
            }
            if *size == 0 {
                findings.add(
                    Severity::Error,
                    "disk",
                    format!("the disk of {path} does not answer"),
                    "check that it is mounted, and `dmesg`",
                );
            } else if self.room.is_none() && *left < (size / 10).clamp(FULL_BYTES, AMPLE_BYTES) {
                // A hub that reports its `room` gets the more precise finding of `Room::finding` instead.
                let problem = format!("the disk of {path} has {} MiB left of {} MiB", left >> 20, size >> 20);
                findings.add(
                    if *left < FULL_BYTES { Severity::Error } else { Severity::Warning },
                    "disk",
                    problem,
                    "free some space, or enlarge it",
                );
            }
        }
    }

    /// Adds a warning for each address that the process cannot reach, and for each node that is silent or disconnected.
    fn check_connections(&self, findings: &mut Findings<'_>) {
        for address in &self.unreachable {
            let advice = "check that it is running, and the DNS names and firewalls between them";
            findings.add(Severity::Warning, "reachability", format!("it cannot connect to {address}"), advice);
        }
        for failure in &self.proxy_failures {
            let advice = "correct HTTPS_PROXY or the proxy's rules; if the hub needs no proxy, add it to NO_PROXY";
            findings.add(Severity::Warning, "proxy", format!("it cannot connect to {failure}"), advice);
        }
        for node in &self.silent_nodes {
            findings.add(Severity::Warning, "nodes", format!("node {node} did not answer"), "see its log");
        }
        for (node, since) in &self.disconnected_nodes {
            let advice = "start its agent; if you removed the node, this warning ends after a day";
            findings.add(
                Severity::Warning,
                "nodes",
                format!("node {node} has been disconnected since {since:.0}"),
                advice,
            );
        }
    }

    /// Adds a finding for the most serious limit on mounts: no FUSE, no root privileges, or a kernel without
    /// passthrough.
    fn check_mounts(&self, findings: &mut Findings<'_>) {
        match self.mounts {
            Some(Mounts { has_fuse: false, .. }) => {
                let advice = "run `modprobe fuse`; in a container, pass the device";
                findings.add(
                    Severity::Warning,
                    "fuse",
                    "it has no /dev/fuse, so it cannot mount datasets".to_owned(),
                    advice,
                );
            }
            Some(Mounts { is_root: false, .. }) => {
                findings.add(
                    Severity::Note,
                    "fuse",
                    "it does not run as root".to_owned(),
                    "run it as root if it should mount datasets or run jobs",
                );
            }
            Some(_) if self.kernel_version().is_some_and(|kernel| kernel < PASSTHROUGH_KERNEL) => {
                let advice = "with Linux 6.9 or newer, cached files are read at the speed of the disk";
                findings.add(
                    Severity::Note,
                    "kernel",
                    format!("Linux {} has no FUSE passthrough", self.kernel),
                    advice,
                );
            }
            _ => {}
        }
    }

    /// The major and minor number of the kernel's version.
    fn kernel_version(&self) -> Option<(u32, u32)> {
        let mut numbers = self.kernel.split(|c: char| !c.is_ascii_digit()).map(str::parse);
        Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
    }
}

#[cfg(test)]
mod tests {
    use super::Severity::{Error, Note, Warning};
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    #[test]
    fn each_fault_is_found_and_a_sound_machine_has_none() {
        let disks = |mib: u64, of: u64| {
            vec![Disk { path: "/d".into(), available_bytes: mib << 20, size_bytes: of << 20, ..Disk::default() }]
        };
        let inodes = |available_inodes| vec![Disk { available_inodes, inodes: 655_360, ..disks(900, 1000).remove(0) }];
        let sound = || Machine {
            version: "1".into(),
            kernel: "6.12.0-rc1".into(),
            mounts: Some(Mounts { has_fuse: true, is_root: true }),
            disks: disks(20_000, 10_000_000),
            time: at(60),
            certificate: Some((at(0), at(100))),
            ..Machine::default()
        };
        assert_eq!(sound().findings("s", "1"), []);
        for (machine, expected) in [
            (Machine { version: "0".into(), ..sound() }, (Warning, "version")),
            (Machine { lost_manifests: vec!["team/d".into()], ..sound() }, (Error, "manifests")),
            (Machine { clock_offset_ms: -6_000, ..sound() }, (Warning, "clock")),
            (Machine { clock_offset_ms: 3_600_000, ..sound() }, (Error, "clock")),
            (Machine { time: at(80), ..sound() }, (Warning, "certificate")),
            (Machine { time: at(101), ..sound() }, (Error, "certificate")),
            (Machine { disks: disks(900, 10_000), ..sound() }, (Warning, "disk")),
            (Machine { disks: disks(20, 100), ..sound() }, (Error, "disk")),
            (Machine { disks: inodes(60_000), ..sound() }, (Warning, "disk")),
            (Machine { disks: inodes(0), ..sound() }, (Error, "disk")),
            (Machine { disks: disks(0, 0), ..sound() }, (Error, "disk")),
            (Machine { unreachable: vec!["hub:1".into()], ..sound() }, (Warning, "reachability")),
            (Machine { proxy_failures: vec!["hub:1".into()], ..sound() }, (Warning, "proxy")),
            (Machine { disconnected_nodes: [("n1".into(), at(0))].into(), ..sound() }, (Warning, "nodes")),
            (Machine { mounts: Some(Mounts::default()), ..sound() }, (Warning, "fuse")),
            (Machine { kernel: "5.15.0-91-generic".into(), ..sound() }, (Note, "kernel")),
        ] {
            let found: Vec<_> = machine.findings("s", "1").iter().map(|found| (found.severity, found.check)).collect();
            assert_eq!(found, [expected]);
        }
    }

    #[test]
    fn a_right_clock_behind_a_wrong_agent_has_no_offset() {
        let node = Machine { time: at(100), ..Machine::default() }.received_at(at(160));
        let agent = Machine { time: at(160), nodes: vec![node], ..Machine::default() }.received_at(at(100));
        assert_eq!((agent.clock_offset_ms, agent.nodes[0].clock_offset_ms), (60_000, 0));
    }
}
