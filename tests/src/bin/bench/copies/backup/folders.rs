//! Backups and restores of folders with many small files, by the commands that a user would run, against restic.
//!
//! Each round has new repositories and a new fleet. Every run is timed until its data is on disk, and Fluvial's restores are
//! compared with their source by rsync.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, Result, anyhow, ensure};
use fluvial_tests::bed::bed_bin;
use fluvial_tests::federation::{Federation, stdout_of};
use tempfile::TempDir;

use crate::common::figures::{Case, Report, Unit};
use crate::common::measured::{self, Usage};

pub(super) const AREA: &str = "backup";
pub(super) const PASSWORD: &str = "bench";
/// The test bed's name for a current restic.
pub(super) const RESTIC: &str = "restic-current";

const FLAT_FILES: usize = 200_000;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    First,
    Unchanged,
    Changed,
    Restore,
}

impl Step {
    const fn name(self) -> &'static str {
        match self {
            Self::First => "first",
            Self::Unchanged => "unchanged",
            Self::Changed => "changed",
            Self::Restore => "restore",
        }
    }
}

pub(super) async fn system(original: &Path, rounds: usize, report: &mut Report) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let source = folder.path().join("source");
    output_of(Command::new("cp").arg("--archive").arg(original).arg(&source))?;
    compare("system", &source, &[Step::First, Step::Unchanged, Step::Changed, Step::Restore], rounds, report).await
}

pub(super) async fn flat(rounds: usize, report: &mut Report) -> Result<()> {
    let folder = tempfile::tempdir()?;
    for number in 0..FLAT_FILES {
        fs::write(folder.path().join(format!("image_{number:08}.jpg")), format!("picture {number}\n"))?;
    }
    compare("flat", folder.path(), &[Step::First, Step::Restore], rounds, report).await
}

async fn compare(name: &str, source: &Path, steps: &[Step], rounds: usize, report: &mut Report) -> Result<()> {
    let files = output_of(Command::new("find").arg(source).args(["-type", "f", "-print0"]))?;
    let files: Vec<_> = files.split_terminator('\0').map(PathBuf::from).collect();
    let bytes = files.iter().map(|file| Ok(file.metadata()?.len())).sum::<Result<u64>>()?;
    let mut runs: BTreeMap<Step, Vec<[Usage; 2]>> = BTreeMap::new();
    // Nothing is removed between rounds: ext4 creates files slowly for minutes after it has freed many inodes.
    let mut ended = Vec::new();
    for number in 1..=rounds {
        eprintln!("{name}: round {number} of {rounds}");
        let round = Round::begin(source).await?;
        for step in steps {
            if *step == Step::Changed {
                change_one_percent(&files, number)?;
            }
            runs.entry(*step).or_default().push([round.ours(*step)?, round.restic(*step).await?]);
        }
        ended.push(round.folder);
    }
    for (step, runs) in runs {
        let case = format!("{name}-{}", step.name());
        let side = |side: usize, figure: fn(&Usage) -> f64| Vec::from_iter(runs.iter().map(|run| figure(&run[side])));
        let cpu = [0, 1].map(|index| crate::common::figures::median(&side(index, |run| run.cpu_seconds)));
        report.add(Case {
            area: AREA,
            case: case.clone(),
            unit: Unit::Seconds,
            ours: &side(0, |run| run.seconds),
            peer: &side(1, |run| run.seconds),
            peer_name: "restic",
            bar: Some(if step == Step::Restore { 0.8 } else { 1.0 }),
            note: format!(
                "{} files, {} MiB; {:.1} and {:.1} s of processor time",
                files.len(),
                bytes >> 20,
                cpu[0],
                cpu[1]
            ),
        })?;
        report.add(Case {
            area: AREA,
            case: format!("{case}-rss"),
            unit: Unit::Mib,
            ours: &side(0, |run| run.peak_mib),
            peer: &side(1, |run| run.peak_mib),
            peer_name: "restic",
            bar: None,
            note: "the peak of the whole agent".to_owned(),
        })?;
    }
    Ok(())
}

fn change_one_percent(files: &[PathBuf], round: usize) -> Result<()> {
    for file in files.iter().skip(round).step_by(100) {
        let appended = OpenOptions::new().append(true).open(file).and_then(|mut file| writeln!(file, "round {round}"));
        appended.with_context(|| format!("changing {}", file.display()))?;
    }
    Ok(())
}

/// The setup of one round: a fleet that has the source folder as a dataset, and an empty repository each for Fluvial
/// and restic.
struct Round<'a> {
    source: &'a Path,
    federation: Federation,
    folder: TempDir,
}

impl<'a> Round<'a> {
    async fn begin(source: &'a Path) -> Result<Self> {
        let round = Self { source, federation: Federation::start(1, &["a"]), folder: tempfile::tempdir()? };
        let repository = round.path("ours");
        round.fluvial(&[
            "repository",
            "create",
            "safe",
            "--cluster=a",
            "--uri",
            &repository,
            "--password",
            PASSWORD,
        ])?;
        round.fluvial(&["dataset", "create", "data", "--wait", "--mount", &source.to_string_lossy()])?;
        round.run_restic(&["init"]).await?;
        Ok(round)
    }

    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    fn fluvial(&self, arguments: &[&str]) -> Result<()> {
        self.federation.api.fluvial(arguments).map(drop).map_err(|error| anyhow!("{arguments:?} failed: {error}"))
    }

    fn ours(&self, step: Step) -> Result<Usage> {
        let target = self.path("restored-by-us");
        let restore = ["restore", "--cluster=a", "--directory", &target];
        let command: &[&str] = if step == Step::Restore { &restore } else { &["backup"] };
        let command = [command, &["data", "--repository=safe", "--wait", "--timeout=1h"]].concat();
        let processes = [self.federation.member_process("a"), self.federation.hub_process(1)];
        nix::unistd::sync();
        let usage = until_on_disk(measured::during(&processes, || self.fluvial(&command))?);
        if step == Step::Restore {
            let mut rsync = Command::new("rsync");
            // A backup drops the setuid and setgid bits of files.
            rsync.args(["-nrlpci", "--delete", "--chmod=Fug-s"]).arg(self.source.join("")).arg(target);
            let differences = output_of(&mut rsync)?;
            ensure!(differences.is_empty(), "the restore differs from its source: {differences}");
        }
        Ok(usage)
    }

    async fn restic(&self, step: Step) -> Result<Usage> {
        nix::unistd::sync();
        let usage = match step {
            Step::Restore => {
                self.run_restic(&["restore", "latest", "--target", &self.path("restored-by-restic")]).await
            }
            _ => self.run_restic(&["backup", &self.source.to_string_lossy()]).await,
        };
        usage.map(until_on_disk)
    }

    async fn run_restic(&self, arguments: &[&str]) -> Result<Usage> {
        let mut command = tokio::process::Command::new(bed_bin(RESTIC));
        command.args(["--repo", &self.path("theirs"), "--cache-dir", &self.path("cache")]).args(arguments);
        command.env("RESTIC_PASSWORD", PASSWORD);
        measured::run(command, self.path("restic.log").as_ref()).await
    }
}

/// Syncs the file systems, and adds the time that this takes to `usage`, so that a run is timed until its data is on
/// disk.
fn until_on_disk(usage: Usage) -> Usage {
    let began = Instant::now();
    nix::unistd::sync();
    usage.and_then(Usage { seconds: began.elapsed().as_secs_f64(), ..Usage::default() })
}

fn output_of(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("starting {command:?}"))?;
    stdout_of(output).map_err(|error| anyhow!("{command:?} failed: {error}"))
}
