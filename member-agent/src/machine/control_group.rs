//! ⑥ Cgroups (v1 or v2, see `cgroups(7)`) for child processes that outlive the agent.
//!
//! Stopping a container kills everything in its cgroups, so mount processes move to a separate cgroup to keep serving
//! readers. A cgroup can also limit their CPU and memory.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// The files that a v1 `cpuset` cgroup needs filled before it accepts processes. Their values are copied from its
/// parent.
const CPUSET_FILES: [&str; 2] = ["cpuset.cpus", "cpuset.mems"];
/// CPU quota period, in microseconds.
const PERIOD: u64 = 100_000;

/// Resource limits shared by all processes of a cgroup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// CPU limit in millicores.
    pub cpu_millis: Option<u64>,
    pub memory_bytes: Option<u64>,
}

impl Limits {
    /// Returns the control files that set these limits, as (cgroup v2 file, cgroup v1 file, value). An empty file name
    /// means that the entry does not apply to that version.
    fn files(self) -> Vec<(&'static str, &'static str, String)> {
        // The kernel accepts no quota below one millisecond.
        let quota = self.cpu_millis.map(|millis| (millis * PERIOD / 1000).max(1000));
        let cpu = quota.into_iter().flat_map(|quota| {
            [("cpu.max", "", format!("{quota} {PERIOD}")), ("", "cpu.cfs_quota_us", quota.to_string())]
        });
        let memory = self.memory_bytes.into_iter().flat_map(|bytes| {
            [("memory.max", "", bytes.to_string()), ("", "memory.limit_in_bytes", bytes.to_string())]
        });
        cpu.chain(memory).collect()
    }
}

/// Lists the hierarchies under the cgroup root: one for v2, one per controller for v1.
fn hierarchies(groups: &Path) -> io::Result<Vec<PathBuf>> {
    if is_unified(groups) {
        return Ok(vec![groups.to_owned()]);
    }
    let mut directories = Vec::new();
    for entry in fs::read_dir(groups)? {
        let hierarchy = entry?.path();
        // Co-mounted controllers are symlinks to one directory.
        if hierarchy.is_dir() && !hierarchy.is_symlink() && hierarchy.join("cgroup.procs").exists() {
            directories.push(hierarchy);
        }
    }
    if directories.is_empty() {
        Err(io::Error::new(io::ErrorKind::NotFound, "there are none"))
    } else {
        Ok(directories)
    }
}

/// Whether the machine uses cgroup v2, which has a single hierarchy.
fn is_unified(groups: &Path) -> bool {
    groups.join("cgroup.controllers").exists()
}

/// Moves a process and its threads into the cgroup `name`, and applies the limits. `groups` is the root of the cgroup
/// file system.
///
/// # Errors
/// If the system does not permit it.
pub fn join(groups: &Path, name: &str, process: u32, limits: Limits) -> io::Result<()> {
    let with_context = |error: io::Error| {
        io::Error::new(error.kind(), format!("use control group {name} in {}: {error}", groups.display()))
    };
    let limit_files = limits.files();
    if is_unified(groups) && !limit_files.is_empty() {
        // The controllers may be enabled already. A real failure shows below as missing limit files.
        let _ = fs::write(groups.join("cgroup.subtree_control"), "+cpu +memory");
    }
    let hierarchies = hierarchies(groups).map_err(with_context)?;
    for hierarchy in &hierarchies {
        enter(&hierarchy.join(name), hierarchy, process).map_err(with_context)?;
    }
    for (v2_file, v1_file, value) in limit_files {
        let file = if is_unified(groups) { v2_file } else { v1_file };
        if file.is_empty() {
            continue;
        }
        let missing_error = || io::Error::new(io::ErrorKind::Unsupported, format!("the machine has no {file}"));
        let control_file =
            hierarchies.iter().map(|hierarchy| hierarchy.join(name).join(file)).find(|path| path.exists());
        fs::write(control_file.ok_or_else(|| with_context(missing_error()))?, value).map_err(with_context)?;
    }
    Ok(())
}

/// Creates the cgroup `group` in one hierarchy if necessary, and moves the process into it.
fn enter(group: &Path, hierarchy: &Path, process: u32) -> io::Result<()> {
    fs::create_dir_all(group)?;
    for name in CPUSET_FILES {
        let own = group.join(name);
        if fs::read_to_string(&own).is_ok_and(|value| value.trim().is_empty()) {
            fs::write(&own, fs::read_to_string(hierarchy.join(name))?)?;
        }
    }
    fs::write(group.join("cgroup.procs"), process.to_string())
}

/// How many processes of a cgroup the kernel has killed for lack of memory; 0 if the count cannot be read.
pub fn oom_kills(groups: &Path, name: &str) -> u64 {
    let file = if is_unified(groups) { "memory.events" } else { "memory.oom_control" };
    let count = |hierarchy: &PathBuf| {
        let text = fs::read_to_string(hierarchy.join(name).join(file)).ok()?;
        text.lines().find_map(|line| line.strip_prefix("oom_kill ")?.parse().ok())
    };
    hierarchies(groups).unwrap_or_default().iter().find_map(count).unwrap_or(0)
}

/// Removes an empty cgroup.
pub fn remove(groups: &Path, name: &str) {
    for hierarchy in hierarchies(groups).unwrap_or_default() {
        // Best effort: the cgroup may not exist, and a busy one disappears at reboot.
        let _ = fs::remove_dir(hierarchy.join(name));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_map_to_cgroup_v1_and_v2_files() {
        let limits = Limits { cpu_millis: Some(1500), memory_bytes: Some(1 << 20) };
        let files = limits.files();
        let value = |name: &str| files.iter().find(|file| file.0 == name || file.1 == name).map(|file| file.2.as_str());
        assert_eq!(value("cpu.max"), Some("150000 100000"));
        assert_eq!(value("cpu.cfs_quota_us"), Some("150000"));
        assert_eq!(value("memory.max"), value("memory.limit_in_bytes"));
        assert!(Limits::default().files().is_empty());
    }
}
