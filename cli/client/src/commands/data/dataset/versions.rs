//! `fluvial dataset versions|tag|untag|rollback|lineage`: a dataset's history.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, Subcommand};
use fluvial_base::helpers::text;
use fluvial_kinds::display;
use fluvial_kinds::kinds::data::dataset::history::{Lineage, Run, VersionId, VersionInfo};
use fluvial_kinds::kinds::data::dataset::reference::split_path;
use http::Method;
use kube::Client;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::common::{copies_of, name_and_version, path, scan_now};
use super::erase::EraseArgs;
use super::file_history::FileHistory;
use crate::args::{Namespace, duration};
use crate::client::{self, JSON};
use crate::commands::common::times::{explain_listed_time, explain_time};
use crate::objects;
use crate::output::{self, Form};
use crate::wait::{self, Check};

const ALLOW_LOSS: (&str, &str) = ("allowLoss", "true");

/// How long `tag` waits for agents to record a new tag in each copy that keeps the version. A copy's claim, its
/// ownership record in the Storage, lists the tags.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(5);
/// The most characters that the table of a lineage spends on the names of a job's inputs.
const MAX_INPUTS_WIDTH: usize = 80;
const UNREADABLE_RESPONSE: &str = "reading the hub's response";

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the versions of a dataset, with their tags and where their bytes are. NAME:PATH shows one file's history.
    Versions {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        erase: EraseArgs,
    },
    /// Name a version, by default the sources as they are now. Copies that have it then keep its bytes.
    Tag {
        #[command(flatten)]
        target: Target,
        tag: String,
        /// Move the tag if another version has it.
        #[arg(long)]
        force: bool,
        /// Set the tag even if nothing keeps its bytes, or if moving it loses the last copy of another version.
        #[arg(long)]
        allow_loss: bool,
        /// How long to wait for a running sync to tell whether it has kept the bytes.
        #[arg(long, default_value = "1m", value_parser = duration)]
        timeout: Duration,
    },
    /// Remove a tag. Bytes that only it has kept are deleted.
    Untag {
        #[command(flatten)]
        target: Target,
        tag: Option<String>,
        /// Remove the tag even if it alone keeps the last copy of its version.
        #[arg(long)]
        allow_loss: bool,
    },
    /// Make an earlier version the current one until --release. The sources are not changed.
    Rollback {
        #[command(flatten)]
        target: Target,
        /// The same as NAME@REF.
        #[arg(value_name = "REF")]
        reference: Option<String>,
        /// Follow the sources again.
        #[arg(long)]
        release: bool,
    },
    /// Show the jobs that made a dataset or one of its versions, and what was made from it.
    Lineage(Target),
}

#[derive(Debug, Args)]
pub struct Target {
    /// A dataset, and a version's number, tag, root or time.
    #[arg(value_name = "NAME[@REF]")]
    dataset: String,
    #[command(flatten)]
    namespace: Namespace,
    #[arg(short, long, value_enum, default_value_t)]
    output: Form,
}

/// Makes the API calls about one dataset's history, and prints their results.
struct History<'a> {
    client: &'a Client,
    name: &'a str,
    path: String,
    output: Form,
}

/// Runs `fluvial dataset versions`, `tag`, `untag`, `rollback` or `lineage`.
pub(super) async fn run(client: &Client, command: &Command) -> Result<()> {
    let (Command::Versions { target, .. }
    | Command::Lineage(target)
    | Command::Tag { target, .. }
    | Command::Untag { target, .. }
    | Command::Rollback { target, .. }) = command;
    // Parse `NAME[@REF]`. Only `versions` also takes a path, as `NAME:PATH`.
    let (dataset, file) =
        if matches!(command, Command::Versions { .. }) { split_path(&target.dataset) } else { (&*target.dataset, "") };
    let (name, version) = name_and_version(dataset, None)?;
    let namespace = target.namespace.of(client);
    let file = file.trim_start_matches("./").trim_matches('/');
    let file_history = FileHistory { client, namespace, name, file, output: target.output };
    if matches!(command, Command::Lineage(_)) {
        explain_listed_time(client, namespace, (name, version)).await;
    } else {
        explain_time(client, namespace, (name, version)).await;
    }
    let history = History { client, name, path: path(namespace, name)?, output: target.output };

    match command {
        Command::Versions { erase, .. } if erase.erase => {
            ensure!(!file.is_empty() && version.is_none(), "--erase takes a path and no version, as in {name}:PATH");
            Box::pin(file_history.erase(erase)).await
        }
        Command::Versions { .. } if !file.is_empty() => {
            Box::pin(file_history.print(history.versions(version).await?)).await
        }
        Command::Versions { .. } => {
            let answer = history.get("versions", version).await?;
            history.print(&(version_table(&answer["items"])? + &kept_space(&answer["keptBytes"])), &answer["items"])
        }
        Command::Tag { tag, force, allow_loss, timeout, .. } => {
            // Without `@REF`, the tag is for the sources as they are now, so scan them first.
            if version.is_none() {
                Box::pin(scan_now(client, namespace, name)).await?;
            }
            let options = [force.then_some(("force", "true")), allow_loss.then_some(ALLOW_LOSS)];
            history.tag(tag, version, &Vec::from_iter(options.into_iter().flatten()), *timeout).await
        }
        Command::Untag { tag, allow_loss, .. } => {
            // The tag may be given as `NAME@TAG` or as a second argument, but not both.
            let tag = version
                .xor(tag.as_deref())
                .with_context(|| format!("name one tag: fluvial dataset untag {name} TAG"))?;
            let query = Vec::from_iter([("tag", tag)].into_iter().chain(allow_loss.then_some(ALLOW_LOSS)));
            let info = history.change(Method::DELETE, "tags", &query).await?;
            history.print(&format!("tag {tag} removed from {name}@{}", info.version.number), &json!(info))
        }
        Command::Rollback { reference, release, .. } => match (version, reference.as_deref(), release) {
            (None, None, true) => history.release().await,
            (Some(version), None, false) | (None, Some(version), false) => history.roll_back(version).await,
            _ => bail!("give either one version, as in {name}@1, or --release"),
        },
        Command::Lineage(_) => {
            let answer = history.get("lineage", version).await?;
            let lineage = serde_json::from_value(answer.clone()).context(UNREADABLE_RESPONSE)?;
            history.print(&lineage_text(name, &lineage), &answer)
        }
    }
}

impl History<'_> {
    /// Reads the dataset's subresource `route`, optionally for one version.
    async fn get(&self, route: &str, version: Option<&str>) -> Result<Value> {
        let url = client::with_query(&format!("{}/{route}", self.path), version.map(|version| ("version", version)));
        Ok(client::get(self.client, &url, JSON).await?)
    }

    async fn versions(&self, version: Option<&str>) -> Result<Vec<VersionInfo>> {
        objects::decode_answer(&self.get("versions", version).await?["items"])
    }

    /// Writes to the dataset's subresource `route`, and returns the affected version.
    async fn change(&self, method: Method, route: &str, query: &[(&str, &str)]) -> Result<VersionInfo> {
        let url = client::with_query(&format!("{}/{route}", self.path), query.iter().copied());
        objects::decode_answer(&client::write(self.client, method, &url, None).await?)
    }

    /// Prints `text` for a person, or `value` if JSON or YAML was requested.
    fn print(&self, text: &str, value: &Value) -> Result<()> {
        if self.output == Form::Table { output::print(text) } else { output::value(value, self.output) }
    }

    /// Tags a version, waits until the copies have kept its bytes and recorded the tag, and prints the result.
    /// Fails if the bytes turn out not to be kept, unless `options` allow that.
    async fn tag(&self, tag: &str, version: Option<&str>, options: &[(&str, &str)], timeout: Duration) -> Result<()> {
        let mut query = vec![("tag", tag)];
        query.extend(version.map(|version| ("version", version)));
        query.extend(options);
        let mut info = self.change(Method::PUT, "tags", &query).await?;
        let deadline = Instant::now() + timeout;
        // Wait until running syncs have shown whether they kept the bytes. After a timeout, `info` has the warning.
        if info.pending {
            _ = wait::until(timeout, async |_| {
                info = self.versions(Some(tag)).await?.pop().context(UNREADABLE_RESPONSE)?;
                Ok(if info.pending {
                    Check::Waiting(info.warning.clone().unwrap_or_default())
                } else {
                    Check::Done(())
                })
            })
            .await?;
            if let Some(why) = info.warning.as_deref().filter(|_| info.kept_in.is_empty()) {
                ensure!(options.contains(&ALLOW_LOSS), "the tag {tag} is set, but {}", text::plain(why));
            }
        }

        // Wait briefly until the copies have recorded the tag. `unclaimed_in` lists the Storages that have yet to.
        if !info.unclaimed_in.is_empty() {
            _ = wait::until(CLAIM_TIMEOUT.min(deadline.saturating_duration_since(Instant::now())), async |_| {
                info.unclaimed_in = self.versions(Some(tag)).await?.pop().context(UNREADABLE_RESPONSE)?.unclaimed_in;
                Ok(if info.unclaimed_in.is_empty() { Check::Done(()) } else { Check::QUIET })
            })
            .await?;
        }
        if !info.unclaimed_in.is_empty() {
            eprintln!(
                "warning: the tag is not yet recorded in {}; until an agent has done that, a hub restored from an earlier snapshot \
                 would not keep its bytes",
                info.unclaimed_in.join(", ")
            );
        }
        let mut text = format!("{}@{tag} is {}", self.name, version_summary(&info));
        match &info.warning {
            Some(warning) => eprintln!("warning: {}", text::plain(warning)),
            None => text += &format!("; its bytes are kept in {}", info.kept_in.join(", ")),
        }
        self.print(&text, &json!(info))
    }

    /// Makes `version` the current version until the rollback is released, and prints the result.
    async fn roll_back(&self, version: &str) -> Result<()> {
        let name = self.name;
        let info = self.change(Method::PUT, "rollback", &[("version", version)]).await?;
        let text =
            format!("{name} stays at {} until `fluvial dataset rollback {name} --release`", version_summary(&info));
        self.print(&text, &json!(info))
    }

    /// Ends a rollback, so that the dataset follows its sources again.
    async fn release(&self) -> Result<()> {
        let info = self.change(Method::DELETE, "rollback", &[]).await?;
        self.print(&format!("{} follows its sources, and is at {}", self.name, version_summary(&info)), &json!(info))
    }
}

/// Describes a version in one phrase: its number, time, size and root hash.
fn version_summary(VersionInfo { version, .. }: &VersionInfo) -> String {
    let files = text::count(version.files, "file", "files");
    let size = display::human_bytes(version.bytes);
    format!("version {} of {:.0} ({files}, {size}, root {:.12})", version.number, version.time, version.root)
}

fn or_dash(text: String) -> String {
    if text.is_empty() { "-".to_owned() } else { text }
}

/// The NOTE column for a version: when it became current again, and whether it is current, held by a rollback, in use
/// or a restore point.
fn version_notes(info: &VersionInfo) -> String {
    let version = &info.version;
    let restore_point = match info.kept_until {
        Some(expiry) => format!("restore point until {expiry:.0}"),
        None => "restore point".to_owned(),
    };
    let returned = version.gaps.last().map(|gap| format!("again from {:.0}", gap.until)).unwrap_or_default();
    let states = [
        (!returned.is_empty(), returned.as_str()),
        (info.current, "current"),
        (info.held, "rolled back"),
        (version.in_use, "in use"),
        (version.restore_point.is_some(), &restore_point),
    ];
    states.iter().filter_map(|(applies, state)| applies.then_some(*state)).collect::<Vec<_>>().join(", ")
}

/// Formats the hub's list of versions as a table. Also prints the warnings about untagged versions to stderr.
fn version_table(answer: &Value) -> Result<String> {
    let versions: Vec<VersionInfo> = objects::decode_answer(answer)?;
    let row = |info: &VersionInfo| {
        let version = &info.version;
        vec![
            version.number.to_string(),
            format!("{:.0}", version.time),
            format!("{:.12}", version.root),
            version.files.to_string(),
            display::human_bytes(version.bytes),
            version.cause.as_str().to_owned(),
            or_dash(version.tags.join(",")),
            copies_of(info),
            version_notes(info),
        ]
    };
    let headings = ["VERSION", "TIME", "ROOT", "FILES", "SIZE", "CAUSE", "TAGS", "COPIES", "NOTE"];
    let untagged = versions.iter().filter(|info| info.version.tags.is_empty());
    untagged.filter_map(|info| info.warning.as_ref()).for_each(|why| eprintln!("warning: {}", text::plain(why)));
    Ok(output::table(&headings, versions.iter().map(row).collect(), &[3, 4]))
}

/// The line below the table of versions that says how much space earlier versions take in each Storage; empty if they
/// take none.
fn kept_space(by_storage: &Value) -> String {
    let in_storage = |(storage, bytes): (&String, &Value)| {
        Some(format!("{} in {}", display::human_bytes(bytes.as_u64()?), text::plain(storage)))
    };
    let all: Vec<String> = by_storage.as_object().into_iter().flatten().filter_map(in_storage).collect();
    if all.is_empty() { String::new() } else { format!("\nrestore points and tagged versions take {}", all.join(", ")) }
}

/// Names the inputs that fit in [`MAX_INPUTS_WIDTH`], and counts the rest. The first is cut if it is longer than that.
fn first_inputs(inputs: &[String]) -> String {
    let Some((first, rest)) = inputs.split_first() else { return String::new() };
    let mut listed = format!("{first:.MAX_INPUTS_WIDTH$}");
    if listed.len() < first.len() {
        listed.push('…');
    }
    for (at, input) in rest.iter().enumerate() {
        let longer = format!("{listed}, {input}");
        if longer.chars().count() > MAX_INPUTS_WIDTH {
            return format!("{listed} and {} more (see -o json)", rest.len() - at);
        }
        listed = longer;
    }
    listed
}

/// A table row for one job in a lineage: its name, the versions that it read and wrote, its creator and its time.
fn lineage_row(Run { job, outputs, inherited_by }: &Run) -> Vec<String> {
    let version_text = |id: &VersionId| format!("{id}{}", if id.deleted { " (deleted)" } else { "" });
    let runs = format!(" ({} runs)", job.run_count());
    let marks = [(job.run_count() > 1, runs.as_str()), (job.failed, " (failed)"), (job.reported, " (reported)")];
    let marks: String = marks.iter().filter_map(|(applies, mark)| applies.then_some(*mark)).collect();
    let inputs = job.inputs.iter().map(version_text).chain(job.other_inputs.iter().cloned());
    let inputs: Vec<String> = inputs.map(|input| text::plain(&input)).collect();
    // If later versions still have files that the job wrote, name the last of them.
    let output_text = |id: &VersionId| match inherited_by.iter().rfind(|later| later.uid == id.uid) {
        Some(later) => format!("{} (still in @{})", version_text(id), later.version),
        None => version_text(id),
    };
    vec![
        text::plain(&job.name) + &marks,
        or_dash(first_inputs(&inputs)),
        or_dash(outputs.iter().map(output_text).collect::<Vec<_>>().join(", ")),
        or_dash(text::plain(&job.creator)),
        format!("{:.0}", job.time),
    ]
}

/// Formats a lineage as two tables: the jobs that made the dataset, and those that read it.
fn lineage_text(name: &str, lineage: &Lineage) -> String {
    let subject = lineage.version.map_or_else(|| name.to_owned(), |number| format!("{name}@{number}"));
    let section = |title: &str, runs: &[Run]| match runs {
        [] => format!("{title} {subject}: no job is recorded that you may see\n"),
        _ => {
            let headings = ["JOB", "READ", "WROTE", "CREATOR", "TIME"];
            format!(
                "{title} {subject}:\n{}",
                output::full_table(&headings, runs.iter().map(lineage_row).collect(), &[])
            )
        }
    };
    let mut parts = vec![section("What made", &lineage.upstream), section("What was made from", &lineage.downstream)];
    if !lineage.warnings.is_empty() {
        let gaps: Vec<String> = lineage.warnings.iter().map(|gap| text::plain(gap)).collect();
        parts.push(format!("This lineage is incomplete:\n  {}\n", gaps.join("\n  ")));
    }
    parts.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lineage_names_the_first_inputs_and_counts_the_rest() {
        let name = "é".repeat(30);
        for (inputs, expected) in [
            (Vec::new(), String::new()),
            (vec![name.clone(); 2], format!("{name}, {name}")),
            (vec![name.clone(); 1000], format!("{name}, {name} and 998 more (see -o json)")),
            (vec![name.repeat(9); 2], format!("{}… and 1 more (see -o json)", "é".repeat(80))),
        ] {
            assert_eq!(first_inputs(&inputs), expected);
        }
    }
}
