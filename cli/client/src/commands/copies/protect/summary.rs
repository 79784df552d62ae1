//! What `fluvial protect` says about a rule that is met.

use fluvial_base::helpers::text;
use fluvial_kinds::display;
use fluvial_kinds::kinds::data::copyrule::CopyRule;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetCopy, DatasetStatus};
use fluvial_kinds::uri::redacted;
use kube::Client;

use crate::args::namespace_flag;
use crate::commands::common::outcome;
use crate::commands::common::times::when;
use crate::objects;
use crate::output::{Line, Tone};

/// The maximum number of causes to show for entries that were left out of the dataset.
const CAUSES: usize = 3;

/// The summary of a rule that is met: how many copies it keeps, and how to end it. For a single dataset, it also lists
/// the copies.
pub(super) async fn lines(client: &Client, rule: &CopyRule) -> Vec<Line> {
    let namespace = &rule.metadata.namespace;
    let flag = namespace_flag(namespace, client.default_namespace());
    let datasets = rule.status.as_ref().map_or(0, |status| status.protected);
    let only_dataset = if datasets == 1 { rule.spec.datasets.names.first() } else { None };
    let mut lines = match only_dataset {
        Some(name) if let Ok(Some(dataset)) = objects::get(client, namespace, name).await => {
            single_dataset_lines(rule, &dataset, &flag)
        }
        _ => {
            let copies = text::count(rule.spec.copies.into(), "copy", "copies");
            let datasets = text::count(datasets, "dataset", "datasets");
            vec![Line::new(Tone::Good, format!("Protected {datasets}: {copies} each."))]
        }
    };
    let retention_clause = match rule.spec.keep_seconds() {
        0 => String::new(),
        seconds => format!(", and keeping earlier versions for {}", keep_text(seconds)),
    };
    lines.push(Line::plain(format!(
        "Following changes{retention_clause}, until: fluvial delete copyrule {}{flag}",
        rule.metadata.name
    )));
    lines
}

/// Formats how long versions are kept, in days if that is a whole number of days.
pub(super) fn keep_text(seconds: u32) -> String {
    const DAY_SECONDS: u32 = 24 * 3600;
    if seconds.is_multiple_of(DAY_SECONDS) {
        text::count((seconds / DAY_SECONDS).into(), "day", "days")
    } else {
        format!("{:#}", jiff::SignedDuration::from_secs(seconds.into()))
    }
}

/// The summary of a rule with a single dataset: its size, each copy, and the entries that were left out.
/// `namespace_option` is appended to suggested commands.
fn single_dataset_lines(rule: &CopyRule, dataset: &Dataset, namespace_option: &str) -> Vec<Line> {
    let empty_status = DatasetStatus::default();
    let status = dataset.status.as_ref().unwrap_or(&empty_status);
    let name = &dataset.metadata.name;
    // A dataset that a command created for a folder or URI is shown by that location, since the user never chose its
    // name.
    let source = match dataset.sources() {
        [only] if fluvial_kinds::answers::locations::is_registered(&dataset.metadata) => redacted(&only.mount_point),
        _ => name.clone(),
    };
    let files = text::count(status.files, "file", "files");
    let copies = text::count(rule.spec.copies.into(), "copy", "copies");
    let size = display::human_bytes(status.total_bytes);
    let headline = format!("Protected {source} ({files}, {size}) with {copies} of version {}:", status.version);
    let mut lines = vec![Line::new(Tone::Good, headline)];

    // List the copies in the rule's Storages. A copy that differs from the source gets a warning.
    let rule_states = status
        .protection
        .iter()
        .flat_map(|protection| &protection.rules)
        .filter(|state| state.rule == rule.metadata.name);
    for storage in rule_states.flat_map(|state| &state.storages) {
        // A Storage may hold other copies of the dataset, so if the rule names a path there, list only the copy at that
        // path.
        let path = rule.spec.storages.paths.get(storage).map_or("", |path| path.trim_matches('/'));
        let is_copy_of_rule = |dataset_copy: &&DatasetCopy| {
            dataset_copy.storage == *storage && (path.is_empty() || dataset_copy.uri.ends_with(&format!("/{path}")))
        };
        lines.extend(status.homes.iter().filter(is_copy_of_rule).map(copy_line));
    }
    if lines.iter().any(|line| line.tone == Tone::Warning) {
        let sql = format!("select path, message from copy_entries where dataset = '{name}'");
        lines.push(Line::new(Tone::Faint, format!("To list them: `fluvial query \"{sql}\"`")));
    }

    // List the entries that the scan left out of the dataset, such as sockets.
    if let Some(report) = status.report.as_ref().filter(|report| report.left_out > 0) {
        lines.push(Line::new(Tone::Warning, "The source also has entries that no version can hold:"));
        let (causes, names_every_file) = outcome::causes(&[report], CAUSES);
        lines.extend(causes);
        lines.extend(
            (!names_every_file).then(|| {
                Line::new(Tone::Faint, format!("To list them: fluvial dataset report {name}{namespace_option}"))
            }),
        );
    }
    lines
}

/// A line with the copy's URI, and a warning if its last comparison with the source found differences.
fn copy_line(dataset_copy: &DatasetCopy) -> Line {
    match dataset_copy.account.as_ref().filter(|account| !account.counts.is_equal()) {
        None => Line::plain(format!("  {}", dataset_copy.uri)),
        // Say when the comparison was made. It may be old, because a rule does not sync a copy that has the current
        // version.
        Some(account) => {
            let verdict = account.counts.qualify(&format!("matched its source {}", when(account.time)));
            Line::new(Tone::Warning, format!("  {} {verdict}", dataset_copy.uri))
        }
    }
}
