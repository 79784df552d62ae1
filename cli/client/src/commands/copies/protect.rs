//! `fluvial protect`: creates or changes a CopyRule, or shows what it would do.

mod summary;

use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use fluvial_base::helpers::text;
use fluvial_kinds::display::{self, amount};
use fluvial_kinds::kinds::data::copyrule::{CopyRule, DatasetPlan, RETRY_REQUESTED, RulePlan, StorageChoice};
use fluvial_kinds::kinds::data::dataset::reference::split_reference;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetCopy};
use fluvial_kinds::kinds::data::placement::DatasetChoice;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::meta::{Condition, ConditionStatus, ObjectMeta};
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::rule_change::{RuleChange, outcome};
use fluvial_kinds::selector::LabelSelector;
use fluvial_kinds::status::readiness::READY;
use http::Method;
use kube::Client;
use serde_json::{Value, json};

use crate::args::{Namespace, duration, namespace_flag};
use crate::client::{self, JSON};
use crate::commands::common::migration;
use crate::commands::common::operation::DAY;
use crate::commands::common::places::{self, AccessArgs, FilterArgs};
use crate::commands::common::progress::Progress;
use crate::kinds::in_path;
use crate::left_out::{Consent, LeftOut};
use crate::location::is_location;
use crate::objects;
use crate::output::{self, Line};
use crate::reboot::Reboot;
use crate::scans::scan_problem;
use crate::wait::{self, Check, WaitReason, interruptible};

/// The maximum number of datasets for which the command explains why the rule cannot be met.
const EXPLAINED: usize = 3;
/// The maximum number of warnings about copies and restore points that a rule would remove.
const NAMED_LOSSES: usize = 10;
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub struct Arguments {
    /// The datasets, folders or URIs to protect.
    #[arg(value_name = "SOURCE", required_unless_present = "dataset_selector")]
    datasets: Vec<String>,
    /// Also the datasets with these labels, such as tier=gold, now and later.
    #[arg(short = 'l', long, visible_alias = "selector", value_name = "LABELS", value_parser = LabelSelector::parse)]
    dataset_selector: Option<LabelSelector>,
    /// How many copies to keep beside the source, each in another Storage. Default: one for each --to.
    #[arg(long, value_name = "N")]
    copies: Option<u32>,
    /// Keep no two copies in the same cloud, region, zone or cluster, or with the same value of this label.
    #[arg(long, value_name = "KEY")]
    spread_by: Option<String>,
    /// A Storage, folder or URI to choose from; repeat it for more. Default: the Storages of `fluvial storage create`.
    /// With a folder or a URI at either end, the command waits, and starts a local fleet if none is configured.
    #[arg(long, visible_alias = "storage", value_name = "TARGET")]
    to: Vec<String>,
    #[command(flatten)]
    filter: FilterArgs,
    #[command(flatten)]
    access: AccessArgs,
    /// Choose from the Storages with these labels. This and --to replace the rule's earlier choice; '' means all again.
    #[arg(long, value_name = "LABELS", value_parser = LabelSelector::parse)]
    storage_selector: Option<LabelSelector>,
    /// Replace a copy that has been unreachable for this long. Default: 1h.
    #[arg(long, value_name = "DURATION")]
    replace_after: Option<String>,
    /// Read, check and repair each copy this often. Default: 7d.
    #[arg(long, value_name = "DURATION")]
    verify_every: Option<String>,
    /// The pause between two listings of a source. Default: from 10s to 10m, longer while nothing changes.
    #[arg(long, value_name = "DURATION")]
    interval: Option<String>,
    /// Keep earlier versions for this long, thinned to about ten restore points; 0 keeps none. Default: 7d.
    #[arg(long, value_name = "DURATION")]
    keep: Option<String>,
    /// Where one store has both ends, have it copy the objects that its own checksums can prove. They get no digests.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    server_side: Option<bool>,
    /// Have this cluster's agent read the sources, and relay them, compressed, to the Storages of other clusters. ''
    /// ends that.
    #[arg(long, value_name = "CLUSTER")]
    through: Option<String>,
    /// The rule's name. An existing rule keeps the settings that are not given. Default: that of the dataset, or of the
    /// labels.
    #[arg(long)]
    name: Option<String>,
    /// Only show which Storages would be chosen, and the cost.
    #[arg(long, conflicts_with = "wait")]
    dry_run: bool,
    /// Wait until all copies are complete; exit with 1 if the rule cannot be met.
    #[arg(long)]
    wait: bool,
    /// How long to wait; the rule stays afterwards. Default: 24h.
    #[arg(long, value_parser = duration)]
    timeout: Option<Duration>,
    #[command(flatten)]
    pub(crate) left_out: Consent,
    #[command(flatten)]
    pub(crate) reboot: Reboot,
    #[command(flatten)]
    namespace: Namespace,
    #[arg(short, long, value_enum, default_value_t)]
    output: output::Form,
}

impl Arguments {
    /// Whether any source or target is a folder or a URI.
    pub(crate) fn has_locations(&self) -> bool {
        self.datasets.iter().chain(&self.to).any(|text| is_location(text))
    }

    pub(crate) const fn is_dry_run(&self) -> bool {
        self.dry_run
    }

    /// The change that the command's options make to a rule, for the datasets and Storages with these names. An option
    /// that was not given leaves its setting as it is.
    fn change(&self, datasets: &[String], storages: &[String]) -> RuleChange {
        let selector = self.storage_selector.clone();
        let has_choice = !storages.is_empty() || selector.is_some();
        RuleChange {
            datasets: DatasetChoice { names: datasets.to_vec(), selector: self.dataset_selector.clone() },
            copies: self.copies,
            storages: has_choice.then(|| StorageChoice {
                names: storages.to_vec(),
                selector,
                ..StorageChoice::default()
            }),
            spread_by: self.spread_by.clone(),
            replace_after: self.replace_after.clone(),
            verify_every: self.verify_every.clone(),
            interval: self.interval.clone(),
            keep: self.keep.clone(),
            server_side: self.server_side,
            through: self.through.clone(),
        }
    }
}

/// The hub's answer to the command.
struct Applied {
    /// The rule as the hub has stored it. `None` after a dry run, which stores nothing.
    rule: Option<Value>,
    /// The word for the user: `created`, `configured` or `unchanged`.
    outcome: String,
    /// What the rule will do. `None` if the plan could not be fetched: a user may have the right to change a rule, but
    /// not to see its plan.
    plan: Option<RulePlan>,
}

/// Runs `fluvial protect`: creates or changes the rule, or shows its plan. With `--wait`, or for folders and URIs, then
/// waits until the rule is met.
pub(crate) async fn run(client: &Client, arguments: Arguments) -> Result<()> {
    let namespace = in_path("namespace", arguments.namespace.of(client))?;
    places::refuse_bare_folders(client, namespace, &arguments.datasets, &arguments.to).await?;
    // Warn if `--through` names an unknown cluster. That is allowed, since the cluster may join later, but a misspelt
    // name would go unnoticed for as long as the copies are current.
    if let Some(cluster) = arguments.through.as_deref().filter(|cluster| !cluster.is_empty())
        && let Err(error) = objects::check_exists::<Cluster>(client, "", cluster).await
    {
        eprintln!("warning: the rule can copy nothing through {cluster:?}: {error:#}");
    }

    // Store the rule. A dry run stores none, and ends by showing the plan.
    let Applied { rule, outcome, plan } = if arguments.has_locations() {
        Box::pin(apply_locations(client, namespace, &arguments)).await?
    } else {
        Box::pin(apply_names(client, namespace, &arguments)).await?
    };
    let is_table = arguments.output == output::Form::Table;
    let Some(stored_rule) = rule else {
        let plan = plan.context("the hub has answered with neither a rule nor a plan")?;
        plan.warnings.iter().for_each(|line| eprintln!("warning: {}", text::plain(line)));
        return if is_table { show_plan(&plan) } else { output::value(&json!(plan), arguments.output) };
    };

    // Report the change, with warnings about what the rule would remove.
    let rule = objects::decode::<CopyRule>(&stored_rule)?;
    let name = &rule.metadata.name;
    plan.iter().flat_map(loss_warnings).for_each(|line| eprintln!("warning: {line}"));
    let should_wait = arguments.wait || arguments.has_locations();
    if is_table && (!should_wait || output::is_verbose()) {
        output::say(&[Line::plain(format!("copyrule.fluvial.io/{name} {outcome}"))])?;
    }
    if !should_wait {
        plan.iter().flat_map(unmet_reasons).for_each(|line| eprintln!("warning: {line}"));
        return if is_table { Ok(()) } else { output::value(&stored_rule, arguments.output) };
    }

    // Wait until the rule is met, while showing the progress of its syncs. Then sum up the copies.
    let rule_label = format!("copyrule {name}");
    let timeout = arguments.timeout.unwrap_or(DAY);
    let waiting = Box::pin(async {
        let met_rule = wait_until_met(client, &rule, timeout).await?;
        if arguments.has_locations() { Box::pin(catch_up(client, met_rule, timeout)).await } else { Ok(met_rule) }
    });
    let met_rule = tokio::select! {
        met_rule = interruptible(&rule_label, waiting) => met_rule?,
        never = Box::pin(show_progress(client, &rule)) => match never {},
    };
    if is_table {
        output::say(&summary::lines(client, &met_rule).await)?;
        if arguments.has_locations() && outcome != "created" {
            eprintln!("note: files that were copied earlier have not been read again; `fluvial verify` checks them");
        }
    } else {
        output::value(&met_rule.to_value()?, arguments.output)?;
    }
    Box::pin(require_all_data(client, &met_rule)).await
}

/// Fails with [`LeftOut`] if a source of the rule has data that is in no version, and therefore not protected.
async fn require_all_data(client: &Client, rule: &CopyRule) -> Result<()> {
    let namespace = &rule.metadata.namespace;
    let choice = &rule.spec.datasets;
    let mut datasets = Vec::new();
    for name in &choice.names {
        datasets.extend(objects::get::<Dataset>(client, namespace, name).await?);
    }
    if let Some(selector) = &choice.selector {
        let all = objects::list::<Dataset>(client, namespace).await?;
        datasets.extend(all.into_iter().filter(|dataset| selector.matches(&dataset.metadata.labels)));
    }
    for dataset in datasets {
        let report = dataset.status.and_then(|status| status.report);
        if let Some(entries @ 1..) = report.map(|report| report.data_left_out()) {
            let flag = namespace_flag(namespace, client.default_namespace());
            bail!(LeftOut { entries, listed_by: format!("fluvial dataset report {}{flag}", dataset.metadata.name) });
        }
    }
    Ok(())
}

/// Creates or changes a rule for folders and URIs, which the hub resolves to datasets and Storages.
async fn apply_locations(client: &Client, namespace: &str, arguments: &Arguments) -> Result<Applied> {
    let mut request = places::request(client, &arguments.datasets, &arguments.to, &arguments.access).await?;
    arguments.filter.apply(&mut request);
    request.rule = Some(json!({ "metadata": { "name": arguments.name }, "spec": arguments.change(&[], &[]) }));
    request.dry_run = arguments.dry_run;
    let answer = places::send(client, namespace, &request).await?;
    Ok(Applied { rule: answer.rule, outcome: answer.rule_outcome, plan: answer.rule_plan })
}

/// Creates or changes a rule for named datasets and Storages, and retries if the rule changes concurrently. A dry run
/// only fetches the plan.
async fn apply_names(client: &Client, namespace: &str, arguments: &Arguments) -> Result<Applied> {
    const ATTEMPTS: usize = 8;
    ensure!(
        arguments.access.is_empty() && arguments.filter.is_empty(),
        "options are for URIs, and filters for folders and URIs: see `fluvial dataset set-source` and `fluvial storage set`"
    );
    for dataset in arguments.datasets.iter().filter(|name| !name.contains('@')) {
        objects::check_exists::<Dataset>(client, namespace, dataset).await?;
    }
    for storage in &arguments.to {
        objects::check_exists::<Storage>(client, "", storage).await?;
    }
    let change = arguments.change(&arguments.datasets, &arguments.to);
    // A rule cannot protect `DATASET@REF`. Drop `@REF` from the default rule name, so that the name is valid and the
    // hub gets to explain why it refuses the rule.
    let name = arguments.name.clone().unwrap_or_else(|| split_reference(&change.default_name()).0.to_owned());
    let path = objects::path(&CopyRule::INFO, namespace, Some(in_path("rule", &name)?));

    // Read the rule, apply the change, and write it back.
    let mut first_plan = None;
    for attempt in 0..ATTEMPTS {
        let existing_rule = objects::get::<CopyRule>(client, namespace, &name).await?;
        let old_spec = existing_rule.as_ref().map(|existing_rule| &existing_rule.spec);
        let mut rule = CopyRule::new(namespace, &name, change.apply_to(old_spec).map_err(anyhow::Error::msg)?);
        let outcome = outcome(old_spec, &rule.spec).to_owned();
        if arguments.dry_run {
            return Ok(Applied { rule: None, outcome, plan: Some(fetch_plan(client, &path, &rule).await?) });
        }
        if attempt == 0 {
            // The plan is only needed for warnings, so a failure to fetch it is ignored.
            first_plan = fetch_plan(client, &path, &rule).await.ok();
        }
        let write_result = match existing_rule {
            Some(existing_rule) if existing_rule.spec == rule.spec => Ok(existing_rule.to_value()?),
            Some(existing_rule) => {
                rule.metadata = existing_rule.metadata;
                client::write(client, Method::PUT, &path, Some((JSON, &rule.to_value()?))).await
            }
            None => {
                let rules_path = objects::path(&CopyRule::INFO, namespace, None);
                client::create(client, &rules_path, &rule.to_value()?).await
            }
        };
        match write_result {
            // The hub has updated the rule's status meanwhile, so read the rule again and retry.
            Err(failure) if failure.code() == Some(409) => {}
            write_result => return Ok(Applied { rule: Some(write_result?), outcome, plan: first_plan }),
        }
    }
    bail!("rule \"{name}\" keeps changing")
}

/// Asks the hub what `rule` would do, without storing it. `path` is the API path of the rule.
async fn fetch_plan(client: &Client, path: &str, rule: &CopyRule) -> Result<RulePlan> {
    objects::decode_answer(
        &client::write(client, Method::POST, &format!("{path}/plan"), Some((JSON, &rule.to_value()?))).await?,
    )
}

/// Says why a rule cannot be met, for the first few datasets.
fn unmet_reasons(plan: &RulePlan) -> Vec<String> {
    let line =
        |item: &DatasetPlan| Some(format!("{}: the rule cannot be met: {}", item.dataset, item.problem.as_ref()?));
    plan.items.iter().filter_map(line).take(EXPLAINED).map(|line| text::plain(&line)).collect()
}

/// One line for each copy that the rule would remove, and for each dataset that would lose restore points.
fn loss_warnings(plan: &RulePlan) -> Vec<String> {
    let mut lines = Vec::new();
    for DatasetPlan { dataset, removes, expiring_restore_points: expiring, .. } in &plan.items {
        if !removes.is_empty() {
            let storages = removes.join(", ");
            lines.push(format!("{dataset}: the rule removes its copy in {storages}, once the others are verified"));
        }
        if *expiring > 0 {
            let points = text::count(*expiring, "restore point", "restore points");
            lines.push(format!("{dataset}: the rule gives up {points}"));
        }
    }
    let omitted_lines = lines.len().saturating_sub(NAMED_LOSSES);
    lines.truncate(NAMED_LOSSES);
    if omitted_lines > 0 {
        lines.push(format!("and {omitted_lines} more; --dry-run -o json lists them"));
    }
    lines.iter().map(|line| text::plain(line)).collect()
}

/// Shows the progress of a rule's running syncs, if the rule has a single dataset. Never returns; the caller drops the
/// future.
///
/// Errors are ignored, because a failed sync also appears in the rule's status.
async fn show_progress(client: &Client, rule: &CopyRule) -> Infallible {
    let namespace = &rule.metadata.namespace;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if let Some(name) = rule.spec.datasets.only()
            && let Ok(Some(Dataset { status: Some(status), .. })) = objects::get(client, namespace, name).await
            && let Some(task) =
                status.protection.iter().flat_map(|protection| &protection.tasks).find(|task| task.running)
        {
            let _ = migration::follow(client, namespace, &task.operation, DAY, &mut Progress::stderr()).await;
        }
    }
}

/// The rule's condition `Ready`. `None` until the hub has evaluated the current generation of the rule's spec.
fn ready_condition(rule: &CopyRule) -> Option<&Condition> {
    let status = rule.status.as_ref().filter(|status| status.observed_generation == rule.metadata.generation)?;
    status.conditions.iter().find(|condition| condition.kind == READY)
}

/// Waits until the rule is met, which means that all its copies are complete, and returns the updated rule.
///
/// Fails after `limit`, or as soon as the hub reports an obstacle other than copying in progress.
async fn wait_until_met(client: &Client, rule: &CopyRule, limit: Duration) -> Result<CopyRule> {
    let ObjectMeta { namespace, name, .. } = &rule.metadata;
    if ready_condition(rule).is_some_and(|ready| ready.status != ConditionStatus::True) {
        // Ask the hub to retry now, because the user may have fixed the problem since its last attempt.
        let patch = json!({ "metadata": { "annotations": { RETRY_REQUESTED: jiff::Timestamp::now().to_string() } } });
        let path = objects::path(&CopyRule::INFO, namespace, Some(name));
        match client::patch(client, &path, &patch).await {
            // A user who may not change the rule (403) can still wait for it.
            Err(failure) if failure.code() != Some(403) => return Err(failure.into()),
            _ => {}
        }
    }
    let mut wait_reason = WaitReason::patient();
    let rule_if_met = |rule: Option<CopyRule>| {
        let rule = rule.with_context(|| format!("rule \"{name}\" was deleted meanwhile"))?;
        let Some(ready) = ready_condition(&rule) else { return Ok(None) };
        if ready.status == ConditionStatus::True {
            return Ok(Some(rule));
        }
        if ready.reason != "Copying" {
            bail!("rule \"{name}\" is not met, and stays in force: {}", text::plain(&ready.message));
        }
        wait_reason.update(&ready.message);
        Ok(None)
    };
    objects::until(client, namespace, name, limit, &format!("rule \"{name}\""), rule_if_met).await
}

/// Rescans the sources of a rule that is met, and waits until its copies have the files that the scan found.
///
/// The wait matters because the user may unplug the disk as soon as the command has ended.
async fn catch_up(client: &Client, mut rule: CopyRule, limit: Duration) -> Result<CopyRule> {
    let deadline = tokio::time::Instant::now() + limit;
    let namespace = &rule.metadata.namespace.clone();
    for name in &rule.spec.datasets.names.clone() {
        let scan_failure = Box::pin(crate::commands::data::dataset::try_scan(client, namespace, name)).await?;
        if let Some(why) = scan_problem(client, namespace, name).await.or(scan_failure) {
            bail!("rule \"{}\" stays in force, but its copies are of an earlier listing: {why}", rule.metadata.name);
        }
        let mut scanned_version = None;
        let time_left = || deadline.saturating_duration_since(tokio::time::Instant::now());
        let mut is_first_check = true;
        let wait_result = wait::until(time_left(), async |_| {
            // From the second check on, first wait for the rule to be met again. That fails if a sync cannot go on.
            if !std::mem::take(&mut is_first_check) {
                rule = wait_until_met(client, &rule, time_left()).await?;
            }
            let status = objects::require::<Dataset>(client, namespace, name).await?.status.unwrap_or_default();
            // The version at the first check is the one that the scan produced.
            let scanned_version = *scanned_version.get_or_insert(status.version);

            // Count the copies in the rule's Storages that have the scanned version or a later one.
            let rules = status.protection.iter().flat_map(|protection| &protection.rules);
            let storages: Vec<_> =
                rules.filter(|state| state.rule == rule.metadata.name).flat_map(|state| &state.storages).collect();
            let copies = status.homes.iter().filter(|copy| storages.contains(&&copy.storage));
            // A sync may find that the scanned files equal an earlier version, which then becomes current again. So the
            // current version counts even if its number is lower.
            let has_scanned_version = |copy: &&DatasetCopy| {
                status.has_current(copy)
                    || status.version_of(&copy.root).is_some_and(|version| version.number >= scanned_version)
            };
            let caught_up_copies = copies.filter(has_scanned_version);
            Ok(if caught_up_copies.count() >= rule.spec.copies as usize { Check::Done(()) } else { Check::QUIET })
        })
        .await?;
        let scanned_version = scanned_version.unwrap_or_default();
        ensure!(
            wait_result.is_ok(),
            "the copies of {name} lack version {scanned_version} after {limit:?}; the rule stays in force"
        );
    }
    Ok(rule)
}

/// Formats an amount of money, or `unknown` if there is none.
fn cost_text(cost: Option<f64>) -> String {
    cost.map_or_else(|| "unknown".to_owned(), amount)
}

/// A table with a row for each copy in `plan`: its Storage, whether it exists, its sizes and its costs.
fn copies_table(plan: &RulePlan) -> String {
    let mut rows = Vec::new();
    for item in &plan.items {
        for copy in &item.copies {
            let state = if copy.exists { "exists" } else { "new" };
            rows.push(vec![
                text::plain(&item.dataset),
                text::plain(&copy.storage),
                text::plain(&copy.cloud),
                state.to_owned(),
                display::human_bytes(copy.bytes),
                display::human_bytes(copy.kept_bytes),
                cost_text(copy.cost),
                cost_text(copy.cost_per_month),
            ]);
        }
    }
    let headings = ["DATASET", "STORAGE", "CLOUD", "COPY", "TO COPY", "KEPT", "COST", "A MONTH"];
    let right_aligned = [4, 5, 6, 7];
    output::table(&headings, rows, &right_aligned).trim_end().to_owned()
}

/// Prints the result of a dry run: the copies that a rule would make, what stands in their way, and their cost.
fn show_plan(plan: &RulePlan) -> Result<()> {
    let mut lines = vec![copies_table(plan), String::new()];
    lines.extend(unmet_reasons(plan));
    // Details are shown only for a single dataset; for many they would bury the table.
    if let [dataset_plan] = &plan.items[..] {
        for copy in dataset_plan.copies.iter().filter(|copy| plan.spec.storages.paths.contains_key(&copy.storage)) {
            lines.push(text::plain(&format!("the copy in {} is at {}", copy.storage, copy.uri)));
        }
        // If the rule names its Storages, the others were never candidates, so only `-v` says why they were not chosen.
        let named_storages = &plan.spec.storages.names;
        let is_candidate =
            |storage: &String| named_storages.is_empty() || named_storages.contains(storage) || output::is_verbose();
        for (storage, why) in dataset_plan.reasons.iter().filter(|(storage, _)| is_candidate(storage)) {
            let storage = if storage == "*" { "the other Storages" } else { storage };
            lines.push(text::plain(&format!("not chosen: {storage}: {why}")));
        }
    }

    // Say what would be removed, and how long earlier versions are kept.
    lines.extend(loss_warnings(plan));
    let restore_points: u64 = plan.items.iter().map(|item| item.restore_points).sum();
    lines.push(match plan.keep_seconds {
        0 => "no restore points are kept".to_owned(),
        seconds => format!(
            "restore points are kept for {}, at the cost of the files that change; there are {restore_points} now",
            summary::keep_text(seconds)
        ),
    });

    // End with the totals. For many datasets, the hub plans only the first ones.
    let subset_prefix = if plan.items.len() as u64 == plan.datasets {
        String::new()
    } else {
        format!("the first {} of ", plan.items.len())
    };
    let costs = match (plan.cost, plan.cost_per_month) {
        (None, None) => "; without prices, the cost is unknown".to_owned(),
        (once, monthly) => format!("; cost: {} once, {} a month", cost_text(once), cost_text(monthly)),
    };
    lines.push(format!(
        "planned only: for {subset_prefix}{}, at most {} to copy{costs}",
        text::count(plan.datasets, "dataset", "datasets"),
        display::human_bytes(plan.bytes),
    ));
    if plan.unmet > 1 {
        lines.push(format!("the rule cannot be met for {} of them", plan.unmet));
    }
    output::print(&lines.join("\n"))
}
