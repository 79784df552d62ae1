//! Measures one run of a program: wall time, CPU time and peak memory.

use std::fs::File;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;
use tokio::process::Command;

use crate::common::footprint::cpu_seconds;

/// Memory poll interval. The kernel tracks the peak, so only growth just before exit can be missed.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Timeout for one run. A peer needs more than ten minutes to copy a million objects.
const LIMIT: Duration = Duration::from_hours(1);

/// One run's resource usage.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Usage {
    pub(crate) seconds: f64,
    pub(crate) cpu_seconds: f64,
    pub(crate) peak_mib: f64,
}

impl Usage {
    /// Combines two sequential runs.
    pub(crate) fn and_then(self, next: Self) -> Self {
        Self {
            seconds: self.seconds + next.seconds,
            cpu_seconds: self.cpu_seconds + next.cpu_seconds,
            peak_mib: self.peak_mib.max(next.peak_mib),
        }
    }
}

/// Runs a program that must succeed, with its stderr in `log`. The program is killed if the future is dropped.
///
/// CPU time includes every child that exited meanwhile, so callers must run one at a time.
pub(crate) async fn run(mut command: Command, log: &Path) -> Result<Usage> {
    let name = command.as_std().get_program().display().to_string();
    let output = || File::create(log).with_context(|| format!("writing {}", log.display()));
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(output()?).kill_on_drop(true);
    let before = children_cpu()?;
    let started = Instant::now();
    let mut child = command.spawn().with_context(|| format!("starting {name}"))?;
    let status =
        Path::new("/proc").join(child.id().context("a running child has a process id")?.to_string()).join("status");
    let mut peak_kib = 0;
    let exit = loop {
        tokio::select! {
            exit = child.wait() => break exit?,
            () = tokio::time::sleep(POLL_INTERVAL) => {
                let text = std::fs::read_to_string(&status).unwrap_or_default();
                peak_kib = peak_kib.max(high_water_kib(&text).unwrap_or_default());
                ensure!(started.elapsed() < LIMIT, "{name} did not exit within {LIMIT:?}");
            }
        }
    };
    let seconds = started.elapsed().as_secs_f64();
    let printed = || std::fs::read_to_string(log).unwrap_or_default();
    ensure!(exit.success(), "{name} ended with {exit}: {}", printed());
    Ok(Usage { seconds, cpu_seconds: children_cpu()? - before, peak_mib: peak_kib as f64 / 1024.0 })
}

/// Measures `act`: the CPU time of running `processes` and of the children that exit meanwhile, and the peak memory of the
/// largest of `processes`.
pub(crate) fn during(processes: &[u32], act: impl FnOnce() -> Result<()>) -> Result<Usage> {
    let cpu = || processes.iter().map(|process| cpu_seconds(*process)).chain([children_cpu()]).sum::<Result<f64>>();
    for process in processes {
        std::fs::write(format!("/proc/{process}/clear_refs"), "5").context("resetting the peak memory")?;
    }
    let before = cpu()?;
    let started = Instant::now();
    act()?;
    let seconds = started.elapsed().as_secs_f64();
    let peak = |process| high_water_kib(&std::fs::read_to_string(format!("/proc/{process}/status")).ok()?);
    let peak_kib = processes.iter().filter_map(peak).max().unwrap_or_default();
    Ok(Usage { seconds, cpu_seconds: cpu()? - before, peak_mib: peak_kib as f64 / 1024.0 })
}

fn children_cpu() -> Result<f64> {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    Ok((usage.user_time() + usage.system_time()).num_microseconds() as f64 / 1e6)
}

/// Parses the peak resident memory, `VmHWM`, from the text of `/proc/PID/status`.
pub(crate) fn high_water_kib(status: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    line.trim().strip_suffix(" kB")?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vm_hwm_is_parsed_from_status() {
        let status = "Name:\tcat\nVmPeak:\t    9999 kB\nVmHWM:\t    1684 kB\nVmRSS:\t    1000 kB\n";
        assert_eq!(high_water_kib(status), Some(1684));
        assert_eq!(high_water_kib("Name:\tgone\nState:\tZ (zombie)\n"), None);
    }

    #[test]
    fn sequential_runs_sum_time_and_keep_peak_memory() {
        let one = Usage { seconds: 1.0, cpu_seconds: 2.0, peak_mib: 30.0 };
        let two = Usage { seconds: 0.5, cpu_seconds: 1.0, peak_mib: 20.0 };
        let both = one.and_then(two);
        assert_eq!((both.seconds, both.cpu_seconds, both.peak_mib), (1.5, 3.0, 30.0));
    }

    #[tokio::test]
    async fn failed_program_error_includes_stderr() {
        let folder = tempfile::tempdir().unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", "echo no room >&2; exit 3"]);
        let error = run(command, &folder.path().join("log")).await.unwrap_err().to_string();
        assert!(error.contains("exit status: 3") && error.contains("no room"), "{error}");
    }
}
