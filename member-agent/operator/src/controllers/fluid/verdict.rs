//! Says how Fluvial will serve a Dataset that was written for Fluid, or why it cannot. Pure.

use fluvial_kinds::decoding::field::FieldErrors;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::engines::definition::Access;
use fluvial_model::engines::{self, NATIVE_FIELDS, Runtime, Settings};

/// Says what will serve a Dataset with this runtime, without knowing which engines are enabled. The error says why
/// nothing can serve it.
pub(super) fn service(dataset: &Dataset, runtime: Option<&Runtime>) -> Result<String, String> {
    let mut errors = FieldErrors::default();
    dataset.validate(None, &mut errors);
    if let Some(error) = errors.0.first() {
        return Err(format!("the hub will refuse it: {error}"));
    }
    let Some(runtime) = runtime else { return Ok("it has no runtime, so it is only listed on the hub".to_owned()) };
    // Find the reason why the native cache cannot serve the Dataset, if there is one.
    let native_obstacle = match dataset.spec.unsupported_mount() {
        Some(unsupported) => Some(unsupported.to_string()),
        None => dataset.spec.mounts.is_empty().then(|| "it has no mounts".to_owned()),
    };
    let engine = runtime.engine.as_deref().and_then(|name| Some((name, engines::definition(name)?)));
    match (engine.map(|(name, definition)| (name, definition.check_dataset(dataset))), native_obstacle) {
        (Some((name, Ok(()))), None) => {
            Ok(format!("{name} serves it if that is enabled, and otherwise the native cache"))
        }
        (Some((name, Ok(()))), Some(_)) => Ok(format!("only {name} can serve it: enable that engine")),
        (Some((_, Err(why))), None) => Ok(format!("the native cache serves it, because {why}")),
        (Some((_, Err(why))), Some(native_obstacle)) => {
            Err(format!("nothing can serve it: {why}, and {native_obstacle}"))
        }
        (None, None) => Ok("the native cache serves it".to_owned()),
        (None, Some(native_obstacle)) => Err(format!("nothing can serve it: {native_obstacle}")),
    }
}

/// Lists the fields of a runtime that Fluvial ignores even if the runtime's engine is enabled.
pub(super) fn ignored_fields(runtime: &Runtime) -> Vec<String> {
    let engine = runtime.engine.as_deref().and_then(engines::definition);
    runtime.settings.ignored(|field| {
        let is_native = Settings::matches(NATIVE_FIELDS, field);
        // A field has an effect if the engine uses it, or if the native cache is in use and uses it.
        match engine {
            Some(engine) => engine.honours_in_pods(field) || (engine.access == Access::Cached && is_native),
            None => is_native,
        }
    })
}
