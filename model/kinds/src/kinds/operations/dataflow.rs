//! ① DataFlow: operations that depend on each other, as one object with one status.

use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::helpers::defaults::is_default;
use jiff::Timestamp;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use serde_with::skip_serializing_none;

use crate::decoding::field::{FieldError, FieldErrors, Path};
use crate::decoding::names::NameRule;
use crate::kinds::operations::databackup::DataBackup;
use crate::kinds::operations::dataload::DataLoad;
use crate::kinds::operations::datamigrate::DataMigrate;
use crate::kinds::operations::dataprocess::DataProcess;
use crate::kinds::operations::datarestore::DataRestore;
use crate::kinds::parts::common_spec::{self, CommonSpec};
use crate::kinds::parts::operation::{self, OperationStatus};
use crate::kinds::parts::trigger::{self, EventKind};
use crate::resource::{AGE, Kind, KindInfo, PrinterColumn, Resource, common_methods, object};
use crate::substitution::{self, references};

object!(
    /// Operations that depend on each other.
    DataFlow,
    DataFlowSpec,
    DataFlowStatus
);

/// Maximum steps per flow.
pub const MAX_STEPS: usize = 100;
/// The most text that all steps together may have once their parameters are substituted.
const MAX_EXPANDED_BYTES: usize = 32 << 20;
/// Characters reserved for the run number at the end of an operation's name.
const RUN_SUFFIX: usize = 4;
/// Fields that a step's spec must not set, because the flow controls when it runs.
const FLOW_CONTROLLED_FIELDS: [&str; 6] = ["runAfter", "policy", "schedule", "trigger", "cancel", "pause"];

/// The steps of the flow and their order.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DataFlowSpec {
    /// Values that steps can refer to as `${parameters.NAME}`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub parameters: BTreeMap<String, String>,
    pub steps: Vec<FlowStep>,
    /// Increase this to rerun the failed steps and their dependents.
    #[serde(skip_serializing_if = "is_default")]
    pub attempt: u32,
    #[serde(flatten)]
    pub common: CommonSpec,
}

/// One step of a flow, which runs one operation.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(extend("required" = ["name", "kind", "spec"]))]
pub struct FlowStep {
    pub name: String,
    pub kind: StepKind,
    /// The operation's spec. Strings may contain `${parameters.NAME}`, and `${steps.NAME.FIELD}` for a status field of
    /// an earlier step's operation.
    pub spec: StepSpec,
    /// The steps that must have ended before this step starts.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub depends_on: Vec<String>,
    /// The required outcome of the dependencies. Defaults to `Complete`.
    pub run_when: Option<RunWhen>,
    /// The step is skipped unless all of these hold.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<StepCondition>,
    /// How many times a failed step is retried, each time with a new operation.
    pub retries: Option<u32>,
    /// Seconds after which the operation is stopped and counts as failed.
    pub timeout_seconds: Option<u32>,
}

/// The kinds of operations that steps may be.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum StepKind {
    #[default]
    DataLoad,
    DataMigrate,
    DataBackup,
    DataRestore,
    DataProcess,
}

impl StepKind {
    /// The API kind of the step's operation.
    pub fn kind(self) -> Kind {
        match self {
            Self::DataLoad => Kind::of::<DataLoad>(),
            Self::DataMigrate => Kind::of::<DataMigrate>(),
            Self::DataBackup => Kind::of::<DataBackup>(),
            Self::DataRestore => Kind::of::<DataRestore>(),
            Self::DataProcess => Kind::of::<DataProcess>(),
        }
    }
}

/// The spec of an operation, in the schema of its kind.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct StepSpec(pub Map<String, Value>);

impl JsonSchema for StepSpec {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        "StepSpec".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true })
    }
}

/// The required outcome of a step's dependencies.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RunWhen {
    /// All completed or were skipped by their conditions.
    #[default]
    Complete,
    /// At least one failed, or could not run because of a failure. Use this for cleanup.
    Failed,
    /// Any outcome.
    Ended,
}

/// A condition for running a step.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(extend("required" = ["value", "operator", "values"]))]
pub struct StepCondition {
    /// A string that may refer to parameters and step fields, as in a spec.
    pub value: String,
    pub operator: ConditionOperator,
    pub values: Vec<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum ConditionOperator {
    /// The value equals one of `values`.
    #[default]
    In,
    /// The value equals none of `values`.
    NotIn,
}

/// The phase of a step.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum StepPhase {
    #[default]
    Pending,
    Running,
    Complete,
    Failed,
    Cancelled,
    /// The step did not run, because its conditions do not hold.
    Skipped,
    /// The step did not run, because its dependencies did not have the required outcome.
    Omitted,
}

impl StepPhase {
    /// Whether the phase is final, unless the flow is retried.
    pub const fn has_ended(self) -> bool {
        !matches!(self, Self::Pending | Self::Running)
    }
}

/// The observed state of a step.
#[skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct StepStatus {
    pub name: String,
    pub phase: StepPhase,
    /// The name of the step's latest operation.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub operation: String,
    /// The number of operations created for the step.
    pub runs: u32,
    /// The number of operations that failed in this attempt.
    pub failures: u32,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub started_time: Option<Timestamp>,
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub finished_time: Option<Timestamp>,
}

/// The observed state of the flow.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DataFlowStatus {
    /// The progress is the sum over the operations of all steps.
    #[serde(flatten)]
    pub operation: OperationStatus,
    /// The attempt that this status describes.
    pub attempt: u32,
    pub steps: Vec<StepStatus>,
}

impl DataFlow {
    /// The name of the operation for one run of a step: `FLOW-STEP` for run 1, and `FLOW-STEP-RUN` for later runs.
    pub fn operation_name(&self, step: &str, run: u32) -> String {
        let name = format!("{}-{step}", self.metadata.name);
        if run > 1 { format!("{name}-{run}") } else { name }
    }

    /// Builds the JSON object for a step's first run, with the flow's parameters filled in. Returns `None` if a
    /// reference cannot be filled yet, such as the result of another step.
    pub fn first_operation(&self, step: &FlowStep) -> Option<Value> {
        let lookup = |reference: &str| Some(self.spec.parameters.get(reference.strip_prefix("parameters.")?)?.clone());
        let spec = substitution::fill(&Value::Object(step.spec.0.clone()), &lookup).ok()?;
        let name = self.operation_name(&step.name, 1);
        Some(serde_json::json!({ "metadata": { "namespace": self.metadata.namespace, "name": name }, "spec": spec }))
    }

    /// Returns the flow's namespace and an empty dataset name. The `Recurring` trait asks for a dataset, but a flow has
    /// none of its own.
    fn no_dataset(&self) -> (&str, &str) {
        (&self.metadata.namespace, "")
    }

    /// Checks each step's name, its dependencies and its spec.
    fn check_steps(&self, errors: &mut FieldErrors) {
        let list_path = Path::root("spec").key("steps");
        let steps = &self.spec.steps;
        if steps.is_empty() {
            errors.required(&list_path, "the steps to run");
        }
        if steps.len() > MAX_STEPS {
            errors.push(&list_path, format!("too many items: {}, must have at most {MAX_STEPS}", steps.len()));
            return;
        }
        let dependencies = self.transitive_dependencies();
        for (number, step) in steps.iter().enumerate() {
            let step_path = list_path.index(number);
            // The name must be unique, and short enough for `FLOW-STEP-RUN` to be a valid object name.
            let max_name_length =
                NameRule::Dns1035Label.longest().saturating_sub(self.metadata.name.len() + 1 + RUN_SUFFIX);
            if let Some(problem) = NameRule::Dns1035Label.problem(&step.name) {
                errors.invalid(&step_path.key("name"), &step.name, problem);
            } else if step.name.len() > max_name_length {
                let why =
                    format!("must have at most {max_name_length} characters, because operations are called FLOW-STEP");
                errors.invalid(&step_path.key("name"), &step.name, why);
            } else if steps[..number].iter().any(|other| other.name == step.name) {
                errors.invalid(&step_path.key("name"), &step.name, "is the name of another step");
            }

            // Each dependency must exist. One that has this step among its transitive dependencies closes a cycle.
            let step_dependencies = dependencies.get(step.name.as_str());
            let closes_cycle =
                |dependency: &str| dependencies.get(dependency).is_some_and(|names| names.contains(step.name.as_str()));
            for (index, name) in step.depends_on.iter().enumerate() {
                let dependency_path = step_path.key("dependsOn").index(index);
                if !steps.iter().any(|other| other.name == *name) {
                    errors.invalid(&dependency_path, name, "is not a step of this flow");
                } else if closes_cycle(name) {
                    errors.invalid(&dependency_path, name, "itself depends on this step, forming a cycle");
                }
            }
            for field in FLOW_CONTROLLED_FIELDS.iter().filter(|field| step.spec.0.contains_key(**field)) {
                errors.push(
                    &step_path.key("spec").key(field),
                    "is not allowed in a step: the flow determines when it runs",
                );
            }
            self.check_references(step, step_dependencies, &step_path, errors);
        }
    }

    /// Checks the size of the steps after the parameters are substituted. The results of other steps are not known yet,
    /// and are checked when a step starts.
    fn check_expansion(&self, errors: &mut FieldErrors) {
        let steps_path = Path::root("spec").key("steps");
        let parameter_value = |reference: &str| {
            let value = reference.strip_prefix("parameters.").and_then(|name| self.spec.parameters.get(name));
            Some(value.cloned().unwrap_or_default())
        };
        let mut total_bytes = 0;
        for (number, step) in self.spec.steps.iter().enumerate() {
            let conditions = step.conditions.iter().map(|condition| condition.value.as_str()).collect();
            for (field, value) in [("spec", Value::Object(step.spec.0.clone())), ("conditions", conditions)] {
                match substitution::filled_bytes(&value, &parameter_value) {
                    Ok(bytes) => total_bytes += bytes,
                    Err(error) => return errors.push(&steps_path.index(number).key(field), error.to_string()),
                }
            }
            if total_bytes > MAX_EXPANDED_BYTES {
                let why =
                    format!("their references expand to more than {MAX_EXPANDED_BYTES} bytes in all: split the flow");
                return errors.push(&steps_path, why);
            }
        }
    }

    /// Maps each step's name to the steps that it depends on, directly or not. Names that are not steps are left out.
    fn transitive_dependencies(&self) -> BTreeMap<&str, BTreeSet<&str>> {
        let is_step = |name: &&str| self.spec.steps.iter().any(|step| step.name == *name);
        let mut dependencies: BTreeMap<&str, BTreeSet<&str>> = self
            .spec
            .steps
            .iter()
            .map(|step| (step.name.as_str(), step.depends_on.iter().map(String::as_str).filter(is_step).collect()))
            .collect();
        // Each round adds the dependencies of the known dependencies. No chain is longer than the number of steps.
        for _ in 0..self.spec.steps.len() {
            let previous_round = dependencies.clone();
            for step_dependencies in dependencies.values_mut() {
                let indirect_dependencies =
                    step_dependencies.iter().filter_map(|name| previous_round.get(name)).flatten().copied();
                let indirect_dependencies: Vec<&str> = indirect_dependencies.collect();
                step_dependencies.extend(indirect_dependencies);
            }
        }
        dependencies
    }

    /// Checks the `${…}` references of a step. `dependencies` are the steps that it depends on, directly or not.
    /// If it uses no result of another step, its operation is validated too.
    fn check_references(
        &self,
        step: &FlowStep,
        dependencies: Option<&BTreeSet<&str>>,
        step_path: &Path,
        errors: &mut FieldErrors,
    ) {
        let mut used_references = references(&Value::Object(step.spec.0.clone()));
        let conditions = step.conditions.iter().map(|condition| Value::String(condition.value.clone()));
        used_references.extend(conditions.flat_map(|text| references(&text)));
        let mut uses_step_results = false;
        for reference in used_references {
            let problem = match reference.split('.').collect::<Vec<_>>().as_slice() {
                ["parameters", name] if self.spec.parameters.contains_key(*name) => continue,
                ["parameters", ..] => "is not a parameter of this flow",
                ["steps", name, _, ..] if dependencies.is_some_and(|dependencies| dependencies.contains(name)) => {
                    uses_step_results = true;
                    continue;
                }
                ["steps", ..] => "must be a field of a step that this one depends on: steps.NAME.FIELD",
                _ => "must begin with parameters or steps",
            };
            errors.invalid(&step_path.key("spec"), &format!("${{{reference}}}"), problem);
        }
        // Step outputs are not known yet, so such an operation is validated when it is created.
        if uses_step_results || !errors.is_empty() {
            return;
        }
        let Some(object) = self.first_operation(step) else { return };
        match (step.kind.kind().validate)(&object, None) {
            Err(error) => errors.push(&step_path.key("spec"), fluvial_base::reporting::causes::chain(&error)),
            Ok(step_errors) => {
                let with_step_path =
                    |error: FieldError| FieldError { field: format!("{step_path}.{}", error.field), ..error };
                errors.0.extend(step_errors.0.into_iter().map(with_step_path));
            }
        }
    }
}

operation::operation!(DataFlow, DataFlow::no_dataset, no_run_after);

impl Resource for DataFlow {
    const INFO: KindInfo = KindInfo {
        kind: "DataFlow",
        plural: "dataflows",
        singular: "dataflow",
        short_names: &["flow"],
        name_rule: NameRule::Dns1035Label,
        columns: &[
            PrinterColumn { name: "Phase", kind: "string", pointer: "/status/phase", priority: 0 },
            PrinterColumn { name: "Message", kind: "string", pointer: "/status/message", priority: 0 },
            PrinterColumn { name: "Duration", kind: "string", pointer: "/status/duration", priority: 0 },
            AGE,
        ],
        ..KindInfo::FLUVIAL
    };

    common_methods!();
    common_spec::unknown_flattened!(DataFlowSpec);

    /// Checks the flow's steps and its trigger, and that an update changes only what may change.
    fn validate(&self, old: Option<&Self>, errors: &mut FieldErrors) {
        // Check the expanded size only for a new flow. Its steps cannot change later, and a failed check must not block
        // its cancellation.
        if old.is_none() {
            self.check_expansion(errors);
        }
        self.check_steps(errors);
        let timing_fields =
            (self.spec.common.policy.as_str(), self.spec.common.schedule.as_str(), self.spec.common.trigger.as_ref());
        let has_run_after = false;
        trigger::check(&self.metadata, timing_fields, has_run_after, errors);
        let event_rules = self.spec.common.trigger.iter().flat_map(|trigger| &trigger.events);
        if event_rules.into_iter().any(|rule| matches!(rule.event, EventKind::SourceChanged | EventKind::CacheBelow)) {
            let events_path = Path::root("spec").key("trigger").key("events");
            errors.push(
                &events_path,
                "SourceChanged and CacheBelow apply only to operations on a single dataset: use OperationEnded",
            );
        }
        if let Some(old) = old {
            operation::check_update! {
                DataFlowSpec, old, self, errors;
                fixed: steps, parameters;
                editable: attempt;
            }
            if self.spec.attempt < old.spec.attempt {
                errors.push(&Path::root("spec").key("attempt"), "can only be increased");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn errors_of(steps: &Value) -> String {
        let spec = json!({ "parameters": { "set": "d" }, "steps": steps });
        let mut errors = FieldErrors::default();
        DataFlow::new("n", "flow", serde_json::from_value(spec).unwrap()).validate(None, &mut errors);
        errors.0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn invalid_flows_are_rejected_with_the_field_path() {
        let load = |name: &str, dataset: &str, more: Value| {
            let mut step = json!({ "name": name, "kind": "DataLoad", "spec": { "dataset": { "name": dataset } } });
            step.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            step
        };
        let first = || load("a", "${parameters.set}", json!({}));
        assert_eq!(errors_of(&json!([first(), load("b", "${steps.a.message}", json!({ "dependsOn": ["a"] }))])), "");
        let circle =
            [load("b", "d", json!({ "dependsOn": ["a", "c"] })), load("c", "d", json!({ "dependsOn": ["b"] }))];
        let errors = errors_of(&json!([first(), circle[0], circle[1]]));
        assert!(errors.contains("steps[1].dependsOn[1]") && !errors.contains("steps[1].dependsOn[0]"), "{errors}");
        for (steps, field) in [
            (json!([]), "spec.steps:"),
            (json!([first(), first()]), "spec.steps[1].name"),
            (json!([load("a", "d", json!({ "dependsOn": ["b"] }))]), "spec.steps[0].dependsOn[0]"),
            (json!([load("a", "d", json!({ "dependsOn": ["a"] }))]), "spec.steps[0].dependsOn[0]"),
            (json!([load("a", "${parameters.other}", json!({}))]), "spec.steps[0].spec"),
            (json!([first(), load("b", "${steps.a.message}", json!({}))]), "spec.steps[1].spec"),
            (json!([load("a", "", json!({}))]), "spec.steps[0].spec.dataset.name"),
            (json!([load("A", "d", json!({}))]), "spec.steps[0].name"),
        ] {
            let message = errors_of(&steps);
            assert!(message.starts_with(field), "{field}: {message}");
        }
    }
}
