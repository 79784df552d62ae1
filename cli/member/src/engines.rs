//! The option that enables external cache engines on a machine.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use fluvial_member_agent::machine::engines::{Config, Installation};
use fluvial_model::engines::{ENGINES, Template};

use fluvial_client::documents;

#[derive(Debug, clap::Args)]
pub struct EngineOptions {
    /// Let runtimes start a cache engine on this machine: juicefs[=PROGRAM], vineyard[=PROGRAM], alluxio[=DIR], or a
    /// file or directory with ThinRuntimeProfiles and CacheRuntimeClasses.
    #[allow(rustdoc::broken_intra_doc_links, reason = "the brackets mark optional parts")]
    #[arg(long = "engine", value_name = "ENGINE")]
    engines: Vec<String>,
}

impl EngineOptions {
    pub fn config(&self) -> Result<Config> {
        let mut enabled = BTreeMap::new();
        for text in &self.engines {
            enabled.extend(resolve_engine_argument(text).with_context(|| format!("--engine {text}"))?);
        }
        Ok(Config { enabled, ..Config::default() })
    }
}

/// Returns the engines that one `--engine` argument enables, each with its name. The argument is `NAME[=PROGRAM]` for a
/// built-in engine, or the path of a manifest with engine templates.
fn resolve_engine_argument(text: &str) -> Result<Vec<(String, Installation)>> {
    let (name, program) = text.split_once('=').map_or((text, None), |(name, program)| (name, Some(program)));
    let built_in = || ENGINES.into_iter().filter(|engine| engine.template_field.is_none());
    if let Some(engine) = built_in().find(|engine| engine.name.eq_ignore_ascii_case(name)) {
        let program = Some(locate(program.unwrap_or(engine.program), engine.name)?);
        return Ok(vec![(engine.name.to_owned(), Installation { program, template: None })]);
    }
    if !Path::new(text).exists() {
        let names: Vec<_> = built_in().map(|engine| engine.name).collect();
        bail!("there is no such file, and the built-in engines are {}", names.join(", "));
    }
    let documents = documents::load(Path::new(text))?;
    let templates: Vec<_> = documents.iter().filter_map(|object| Template::read(&object.body)).collect();
    ensure!(!templates.is_empty(), "it has no ThinRuntimeProfile or CacheRuntimeClass");
    let install = |(name, template): (String, Template)| {
        let has_commands = template.components.values().all(|command| !command.arguments.is_empty());
        ensure!(has_commands, "{name} needs a `command`, because images are not run outside Kubernetes");
        Ok((name, Installation { program: None, template: Some(template) }))
    };
    templates.into_iter().map(install).collect()
}

/// The absolute path of an engine's program or directory. A name without a slash is searched in `$PATH`.
fn locate(program: &str, engine: &str) -> Result<String> {
    let search_path = if program.contains('/') { ".".into() } else { std::env::var_os("PATH").unwrap_or_default() };
    let existing_file =
        std::env::split_paths(&search_path).map(|directory| directory.join(program)).find(|file| file.exists());
    let program_path = existing_file
        .with_context(|| format!("{program} was not found: install it, or write --engine {engine}=PATH"))?;
    Ok(std::path::absolute(program_path)?.display().to_string())
}
