//! Runs simulated members in child processes, because many machines limit a process to 20,000 open files, and the hubs'
//! CPU share must not depend on how the members are scheduled.
//!
//! Each process reads one command per line and replies with a JSON [`Count`].

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use fluvial_tests::members::{CertificateIssuer, Count, MemberStats, members};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

/// Members per process.
const EACH: usize = 2_500;
/// Reply timeout. Generating 10,000 keys and certificates takes several seconds.
const ANSWER: Duration = Duration::from_secs(60);

/// Arguments of a member process.
#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// A hub's data directory, for its CA.
    #[arg(long)]
    hub: PathBuf,
    /// HOST:PORT of each hub.
    #[arg(long, value_delimiter = ',')]
    hubs: Vec<String>,
    /// The number of the first member.
    #[arg(long)]
    from: usize,
    /// Number of members.
    #[arg(long)]
    count: usize,
}

/// Runs a member process until stdin closes.
pub(crate) async fn serve(arguments: Arguments) -> Result<()> {
    let Arguments { hub, hubs, from, count } = arguments;
    let crowd = Arc::new(MemberStats::default());
    let mut waiting = members(&CertificateIssuer::of_hub(&hub)?, &hubs, from..from + count, &crowd)?;
    let mut running = tokio::task::JoinSet::new();
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    let mut out = tokio::io::stdout();
    while let Some(line) = lines.next_line().await? {
        match line.split_once(' ').unwrap_or((&line, "")) {
            ("go", _) => waiting.drain(..).for_each(|member| drop(running.spawn(member.run()))),
            ("expect", marker) => crowd.expect(marker),
            ("flap", _) => crowd.flap(true),
            ("calm", _) => crowd.flap(false),
            ("status", _) => {}
            (word, _) => bail!("unknown command for simulated members: \"{word}\""),
        }
        let mut answer = serde_json::to_string(&crowd.count())?;
        answer.push('\n');
        out.write_all(answer.as_bytes()).await?;
        out.flush().await?;
    }
    Ok(())
}

struct Process {
    // Killed on drop.
    _child: Child,
    words: ChildStdin,
    answers: Lines<BufReader<ChildStdout>>,
}

/// All simulated members, spread over as many processes as needed.
pub(crate) struct MemberProcesses {
    processes: Vec<Process>,
}

impl MemberProcesses {
    /// Starts the processes. Members connect only after `go` is sent with [`MemberProcesses::send`].
    pub(crate) async fn start(hub: &Path, hubs: &[String], members: usize) -> Result<Self> {
        let program = std::env::current_exe().context("finding this program")?;
        let mut processes = Vec::new();
        for from in (0..members).step_by(EACH) {
            let count = EACH.min(members - from).to_string();
            let mut child = Command::new(&program)
                .args(["members", "--hubs", &hubs.join(","), "--from", &from.to_string(), "--count", &count, "--hub"])
                .arg(hub)
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .kill_on_drop(true)
                .spawn()?;
            let (words, answers) =
                child.stdin.take().zip(child.stdout.take()).context("the child's stdin or stdout is not piped")?;
            processes.push(Process { _child: child, words, answers: BufReader::new(answers).lines() });
        }
        let mut crowds = Self { processes };
        crowds.send("status").await?;
        Ok(crowds)
    }

    /// Sends a command to every process and sums the replies.
    pub(crate) async fn send(&mut self, word: &str) -> Result<Count> {
        for process in &mut self.processes {
            process.words.write_all(format!("{word}\n").as_bytes()).await?;
        }
        let mut sum = Count::default();
        for process in &mut self.processes {
            let line = tokio::time::timeout(ANSWER, process.answers.next_line())
                .await
                .context("the simulated members did not respond")?;
            let Count { connected, welcomes, stored, seen } =
                serde_json::from_str(&line?.context("a process of simulated members exited")?)?;
            sum.connected += connected;
            sum.welcomes += welcomes;
            sum.stored += stored;
            sum.seen.extend(seen);
        }
        Ok(sum)
    }
}
