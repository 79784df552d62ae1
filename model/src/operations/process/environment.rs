//! ③ Tells a job's programs, in an environment variable, which of its datasets were requested with a version.

use std::collections::BTreeMap;

use fluvial_kinds::kinds::operations::dataprocess::{DataProcessSpec, Processor};
use fluvial_kinds::kinds::parts::embedded::EnvVar;
use serde_json::{Map, Value, json};

/// The variable's value is a JSON object. It maps the mount path of each dataset named `NAME@REF` to its `REF`.
const VERSIONS: &str = "FLUVIAL_VERSIONS";

/// The spec's processor, with `FLUVIAL_VERSIONS` in each container that does not have it yet.
pub fn processor(spec: &DataProcessSpec) -> Processor {
    let versions_by_path: BTreeMap<_, _> =
        spec.named_versions().map(|(claim, reference)| (claim.mount_path, reference)).collect();
    let mut processor = spec.processor.clone();
    if versions_by_path.is_empty() {
        return processor;
    }
    let fields = [("name", VERSIONS.to_owned()), ("value", json!(versions_by_path).to_string())];
    let variable: Map<_, _> = fields.into_iter().map(|(key, text)| (key.to_owned(), text.into())).collect();
    if let Some(env) = processor.script.as_mut().map(|script| script.env.get_or_insert_default())
        && env.iter().all(|other| other.0.get("name") != variable.get("name"))
    {
        env.push(EnvVar(variable.clone()));
    }
    let pod = processor.job.as_mut().and_then(|job| job.pod_spec.as_mut());
    let containers = pod.and_then(|pod| pod.0.get_mut("containers")?.as_array_mut());
    for container in containers.into_iter().flatten().filter_map(Value::as_object_mut) {
        if let Some(env) = container.entry("env").or_insert_with(|| json!([])).as_array_mut()
            && env.iter().all(|other| other["name"] != VERSIONS)
        {
            env.push(variable.clone().into());
        }
    }
    processor
}
