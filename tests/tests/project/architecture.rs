//! Project rules that the compiler does not enforce: allowed crate dependencies (docs/architecture.md), crates banned
//! from the pure core, and source file conventions.
//!
//! Each failure names the location and the rule's reason. The rules are data at the top of this file and the checks are
//! pure functions, so a test can show that they catch a forbidden dependency.

// The demo and the tests share one build, and a test fails if they would compile a dependency twice. So
// `[workspace.dependencies]` gives each dependency the same features everywhere, and debug assertions, not features,
// enable simulation hooks and contract suites.

use cargo_metadata::{DependencyKind, Metadata, MetadataCommand, Package};
use fluvial_tests::bed::{cargo, repo_root};
use fluvial_tests::federation::stdout_of;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The workspace crates that a crate may depend on, and why. Dev-dependencies are exempt.
struct AllowedDependencies {
    from: &'static str,
    to: &'static [&'static str],
    why: &'static str,
}

const MACROS: &str = "fluvial-macros";

const ALLOWED_DEPENDENCIES: &[AllowedDependencies] = &[
    AllowedDependencies {
        from: "fluvial-base",
        to: &[],
        why: "the base types are pure and depend on no other workspace crate",
    },
    AllowedDependencies {
        from: "fluvial-kinds",
        to: &["fluvial-base"],
        why: "the API kinds are pure, and a change to a decision must not recompile them",
    },
    AllowedDependencies { from: "fluvial-model", to: &["fluvial-kinds", "fluvial-base"], why: "the model is pure" },
    AllowedDependencies {
        from: "fluvial-runtime",
        to: &[],
        why: "the runtime abstraction sits between the other crates and the operating system",
    },
    AllowedDependencies {
        from: "fluvial-blocks",
        to: &["fluvial-base", "fluvial-runtime"],
        why: "hubs and agents keep manifest blocks in the same way",
    },
    AllowedDependencies { from: "fluvial-checksums", to: &[], why: "hubs and agents both check their own files" },
    AllowedDependencies { from: MACROS, to: &[], why: "every crate may use it" },
    AllowedDependencies {
        from: "fluvial-certs",
        to: &["fluvial-runtime"],
        why: "certificate handling is a low-level crate shared by hub and agent",
    },
    AllowedDependencies {
        from: "fluvial-kube",
        to: &["fluvial-base"],
        why: "client settings are shared by the CLI and the agent",
    },
    AllowedDependencies {
        from: "fluvial-diagnostics",
        to: &["fluvial-base"],
        why: "commands, hubs and agents all measure their machine and send traces",
    },
    AllowedDependencies {
        from: "fluvial-proto",
        to: &["fluvial-base"],
        why: "the wire protocol carries only base types, and objects as JSON",
    },
    AllowedDependencies {
        from: "base2histogram",
        to: &[],
        why: "it replaces a third-party crate, so it must not depend on Fluvial's crates",
    },
    AllowedDependencies {
        from: "fluvial-raft",
        to: &["fluvial-checksums", "fluvial-base", "fluvial-proto", "fluvial-runtime"],
        why: "the store holds bytes, and must not depend on the model or the hub",
    },
    AllowedDependencies {
        from: "fluvial-etcd",
        to: &["fluvial-base", "fluvial-certs", "fluvial-proto", "fluvial-raft"],
        why: "the etcd store shares the Raft store's trait, catalog and contract tests, and must not depend on the hub",
    },
    AllowedDependencies {
        from: "fluvial-stores",
        to: &["fluvial-base", "fluvial-certs", "fluvial-runtime"],
        why: "the store clients know nothing of copies, and a change to a copy must not recompile them",
    },
    AllowedDependencies {
        from: "fluvial-transfer",
        to: &[
            "fluvial-stores",
            "fluvial-blocks",
            "fluvial-checksums",
            "fluvial-base",
            "fluvial-proto",
            "fluvial-runtime",
        ],
        why: "the transfer layer is below the engines that use it",
    },
    AllowedDependencies {
        from: "fluvial-contents",
        to: &["fluvial-base", "fluvial-stores", "fluvial-transfer"],
        why: "it reads files as a copy does, and knows no API kind",
    },
    AllowedDependencies {
        from: "fluvial-iceberg",
        to: &["fluvial-base"],
        why: "it rewrites bytes, and the agent does its I/O",
    },
    AllowedDependencies {
        from: "fluvial-backup",
        to: &["fluvial-base", "fluvial-runtime", "fluvial-stores", "fluvial-transfer"],
        why: "backups only read and write storage backends, and sit below the agent",
    },
    AllowedDependencies {
        from: "fluvial-engine",
        to: &["fluvial-base", "fluvial-proto", "fluvial-runtime", "fluvial-stores", "fluvial-transfer"],
        why: "mount → engine → transfer → stores, never back",
    },
    AllowedDependencies {
        from: "fluvial-mount",
        to: &[
            "fluvial-base",
            "fluvial-proto",
            "fluvial-runtime",
            "fluvial-engine",
            "fluvial-stores",
            "fluvial-transfer",
        ],
        why: "mount → engine → transfer → stores, never back",
    },
    AllowedDependencies {
        from: "fluvial-operator",
        to: &["fluvial-base", "fluvial-kinds", "fluvial-certs", "fluvial-model", "fluvial-proto"],
        why: "the operator talks to Kubernetes and must not depend on the engine crate",
    },
    AllowedDependencies {
        from: "fluvial-member-agent",
        to: &[
            "fluvial-base",
            "fluvial-kinds",
            "fluvial-checksums",
            "fluvial-diagnostics",
            "fluvial-model",
            "fluvial-proto",
            "fluvial-certs",
            "fluvial-kube",
            "fluvial-backup",
            "fluvial-contents",
            "fluvial-iceberg",
            "fluvial-engine",
            "fluvial-stores",
            "fluvial-transfer",
            "fluvial-mount",
            "fluvial-operator",
            "fluvial-runtime",
        ],
        why: "an agent reaches the hub over the wire only, never through raft or hub",
    },
    AllowedDependencies {
        from: "fluvial-hub-core",
        to: &["fluvial-kinds", "fluvial-base", "fluvial-raft", "fluvial-certs", "fluvial-runtime"],
        why: "every part of the hub uses it, and a change to a decision must not recompile it",
    },
    AllowedDependencies {
        from: "fluvial-hub-api",
        to: &[
            "fluvial-hub-core",
            "fluvial-kinds",
            "fluvial-base",
            "fluvial-raft",
            "fluvial-certs",
            "fluvial-runtime",
            "fluvial-hub-sql",
        ],
        why: "the REST API stores objects and decides nothing",
    },
    AllowedDependencies {
        from: "fluvial-hub-sql",
        to: &["fluvial-base", "fluvial-certs", "fluvial-runtime"],
        why: "it translates statements and encodes rows, and reaches the catalog only through the hub's checks",
    },
    AllowedDependencies {
        from: "fluvial-hub-planner",
        to: &[
            "fluvial-base",
            "fluvial-kinds",
            "fluvial-diagnostics",
            "fluvial-hub-core",
            "fluvial-model",
            "fluvial-raft",
            "fluvial-certs",
        ],
        why: "the planner meets the API and the agents only in the store",
    },
    AllowedDependencies {
        from: "fluvial-hub-fleet",
        to: &[
            "fluvial-base",
            "fluvial-kinds",
            "fluvial-blocks",
            "fluvial-checksums",
            "fluvial-diagnostics",
            "fluvial-hub-core",
            "fluvial-model",
            "fluvial-proto",
            "fluvial-raft",
            "fluvial-certs",
            "fluvial-runtime",
        ],
        why: "sessions meet the API and the planner only in the store",
    },
    AllowedDependencies {
        from: "fluvial-hub",
        to: &[
            "fluvial-base",
            "fluvial-kinds",
            "fluvial-hub-core",
            "fluvial-hub-api",
            "fluvial-hub-planner",
            "fluvial-hub-fleet",
            "fluvial-hub-sql",
            "fluvial-model",
            "fluvial-proto",
            "fluvial-raft",
            "fluvial-etcd",
            "fluvial-certs",
            "fluvial-runtime",
        ],
        why: "a hub reaches its agents over the wire only, never through member-agent",
    },
    AllowedDependencies {
        from: "fluvial-client",
        to: &[
            "fluvial-stores",
            "fluvial-diagnostics",
            "fluvial-kinds",
            "fluvial-base",
            "fluvial-certs",
            "fluvial-kube",
            "fluvial-mount",
            "fluvial-runtime",
        ],
        why: "clients use the hub's API, and a change to a decision, the hub or the agent must not recompile them",
    },
    AllowedDependencies {
        from: "fluvial-cli-member",
        to: &[
            "fluvial-base",
            "fluvial-engine",
            "fluvial-kinds",
            "fluvial-client",
            "fluvial-kube",
            "fluvial-member-agent",
            "fluvial-model",
            "fluvial-mount",
            "fluvial-operator",
        ],
        why: "a change to the hub must not recompile the commands for agents",
    },
    AllowedDependencies {
        from: "fluvial",
        to: &[
            "fluvial-base",
            "fluvial-kinds",
            "fluvial-hub-api",
            "fluvial-hub-core",
            "fluvial-hub-fleet",
            "fluvial-diagnostics",
            "fluvial-client",
            "fluvial-cli-member",
            "fluvial-model",
            "fluvial-proto",
            "fluvial-raft",
            "fluvial-certs",
            "fluvial-hub",
            "fluvial-backup",
            "fluvial-engine",
            "fluvial-stores",
            "fluvial-transfer",
            "fluvial-mount",
            "fluvial-operator",
            "fluvial-member-agent",
            "fluvial-runtime",
        ],
        why: "the binary links all production crates and no test crates",
    },
    AllowedDependencies {
        from: "fluvial-simulation",
        to: &[
            "fluvial-base",
            "fluvial-kinds",
            "fluvial-hub-core",
            "fluvial-hub-fleet",
            "fluvial-model",
            "fluvial-runtime",
            "fluvial-raft",
            "fluvial-certs",
            "fluvial-hub",
            "fluvial-member-agent",
        ],
        why: "the simulation covers hubs and agents, not user-facing components",
    },
    AllowedDependencies {
        from: "fluvial-tests",
        to: &[
            "fluvial-base",
            "fluvial-kinds",
            "fluvial-hub-fleet",
            "fluvial-simulation",
            "fluvial-model",
            "fluvial-proto",
            "fluvial-raft",
            "fluvial-certs",
            "fluvial-hub",
            "fluvial-backup",
            "fluvial-engine",
            "fluvial-stores",
            "fluvial-transfer",
            "fluvial-mount",
            "fluvial-operator",
            "fluvial-member-agent",
        ],
        why: "tests run the binary as a subprocess, as users do",
    },
];

/// The crates that the pure core (`model`) may not depend on, each with what it would bring in.
const NOT_IN_MODEL: &[(&str, &str)] = &[
    ("tokio", "a runtime"),
    ("tonic", "networking"),
    ("kube", "a client"),
    ("openraft", "consensus"),
    ("rustls", "networking"),
    ("rand", "randomness"),
    ("tracing", "logging"),
];

// --- the checks ---------------------------------------------------------------------------------------------------

/// A message for each dependency (from, to) in `drawn` that [`ALLOWED_DEPENDENCIES`] does not allow.
fn forbidden<'a>(drawn: impl IntoIterator<Item = (&'a str, &'a str)>) -> Vec<String> {
    drawn
        .into_iter()
        .filter_map(|(from, to)| match ALLOWED_DEPENDENCIES.iter().find(|arrows| arrows.from == from) {
            None => {
                Some(format!("{from} → {to}: {from} has no row in ALLOWED_DEPENDENCIES; decide what it may depend on"))
            }
            Some(arrows) if to == MACROS || arrows.to.contains(&to) => None,
            Some(arrows) => Some(format!("{from} → {to}: {}", arrows.why)),
        })
        .collect()
}

/// The convention violations in one source file, as messages that begin with `name`.
fn convention_violations(name: &str, text: &str) -> Vec<String> {
    let mut faults = Vec::new();
    // A one-line file needs no header.
    let code = text.trim_start();
    if code.lines().count() > 1 && !code.starts_with("//!") {
        faults.push(format!("{name}: missing a `//!` header that describes its purpose"));
    }
    // The attribute's name is spelled in two parts, so that this file does not match the check itself.
    if text.contains(concat!("#[", "ignore")) {
        faults.push(format!("{name}: an ignored test checks nothing: fix it or remove it"));
    }
    faults
}

// --- workspace inspection ---

fn workspace() -> Metadata {
    MetadataCommand::new()
        .manifest_path(repo_root().join("Cargo.toml"))
        .no_deps()
        .other_options(["--locked".to_owned(), "--offline".to_owned()])
        .exec()
        .unwrap()
}

/// The names of the direct dependencies that end up in the crate or its build script.
fn shipped_dependencies(package: &Package) -> impl Iterator<Item = &str> {
    let shipped = package.dependencies.iter().filter(|dependency| dependency.kind != DependencyKind::Development);
    shipped.map(|dependency| dependency.name.as_str())
}

fn folder(package: &Package) -> &Path {
    package.manifest_path.parent().unwrap().as_std_path()
}

/// Every `.rs` file below `folder`, which may be absent.
fn rust_files(folder: &Path) -> Vec<PathBuf> {
    let Ok(entries) = std::fs::read_dir(folder) else { return Vec::new() };
    let mut files = Vec::new();
    for path in entries.map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            files.extend(rust_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    files.sort();
    files
}

// --- the rules ----------------------------------------------------------------------------------------------------

#[test]
fn crates_have_only_allowed_dependencies() {
    let workspace = workspace();
    let members: BTreeSet<&str> = workspace.packages.iter().map(|package| package.name.as_str()).collect();
    let drawn = workspace.packages.iter().flat_map(|package| {
        let ours = shipped_dependencies(package).filter(|name| members.contains(name));
        ours.map(|to| (package.name.as_str(), to))
    });
    assert_eq!(forbidden(drawn), Vec::<String>::new());

    let without_row: Vec<_> =
        members.iter().filter(|name| !ALLOWED_DEPENDENCIES.iter().any(|arrows| arrows.from == **name)).collect();
    assert_eq!(without_row, Vec::<&&str>::new(), "every workspace member needs a row in ALLOWED_DEPENDENCIES");
}

#[test]
fn forbidden_dependency_is_reported_with_its_reason() {
    let drawn =
        [("fluvial-raft", "fluvial-base"), ("fluvial-member-agent", "fluvial-raft"), ("fluvial-new", "fluvial")];
    assert_eq!(
        forbidden(drawn),
        [
            "fluvial-member-agent → fluvial-raft: an agent reaches the hub over the wire only, never through raft or hub",
            "fluvial-new → fluvial: fluvial-new has no row in ALLOWED_DEPENDENCIES; decide what it may depend on",
        ]
    );
}

#[test]
fn the_model_stays_pure() {
    let workspace = workspace();
    let mut faults = Vec::new();
    for pure in ["fluvial-base", "fluvial-kinds", "fluvial-model"] {
        let package = workspace.packages.iter().find(|package| package.name.as_str() == pure).unwrap();
        let used: BTreeSet<&str> = shipped_dependencies(package).collect();
        let banned = NOT_IN_MODEL.iter().filter(|(name, _)| used.contains(name));
        faults.extend(banned.map(|(name, brings)| format!("{pure} → {name}: brings {brings} into the pure core")));
    }
    assert_eq!(faults, Vec::<String>::new());
}

/// The features of each crate that is built with `package`, by name and version.
fn features_in_build_of(package: &str) -> BTreeMap<String, BTreeSet<String>> {
    let mut tree = cargo();
    tree.args(["tree", "--frozen", "--edges=normal,build", "--prefix=none", "--format={p}|{f}", "--package", package]);
    let mut features = BTreeMap::<String, BTreeSet<String>>::new();
    for line in stdout_of(tree.current_dir(repo_root()).output().unwrap()).unwrap().lines() {
        let (name, enabled) = line.trim_end_matches(" (*)").split_once('|').unwrap();
        features.entry(name.to_owned()).or_default().insert(enabled.to_owned());
    }
    features
}

#[test]
fn benchmarks_build_dependencies_with_the_features_of_the_program() {
    let program = features_in_build_of("fluvial");
    let benchmarks = features_in_build_of("fluvial-tests");
    assert!(program.len() > 300, "{program:?}");
    for (name, features) in &program {
        assert_eq!(benchmarks.get(name).unwrap_or(features), features, "{name} and its dependents are built twice");
    }
}

#[test]
fn release_builds_exclude_simulation_hooks() {
    let workspace = workspace();
    // The hooks and known bugs need debug assertions, which profiles inheriting `release` lack by default.
    for file in ["common/runtime/src/lib.rs", "raft/src/lib.rs"] {
        let text = std::fs::read_to_string(repo_root().join(file)).unwrap();
        let (before, _) = text.split_once("mod simulation;").unwrap();
        let attribute = before.trim_end_matches("pub ").trim_end().lines().last();
        assert_eq!(attribute, Some("#[cfg(debug_assertions)]"), "{file}");
    }
    let manifest: toml::Table = std::fs::read_to_string(repo_root().join("Cargo.toml")).unwrap().parse().unwrap();
    let asserts = |profile: &toml::Value| profile.get("debug-assertions").and_then(toml::Value::as_bool) == Some(true);
    let profiles = manifest["profile"].as_table().unwrap().iter();
    let asserting: Vec<&str> =
        profiles.filter(|(_, profile)| asserts(profile)).map(|(name, _)| name.as_str()).collect();
    assert_eq!(asserting, ["simulation"]);
    let uses: Vec<&str> = workspace
        .packages
        .iter()
        .filter(|package| shipped_dependencies(package).any(|name| name == "fluvial-simulation"))
        .map(|package| package.name.as_str())
        .collect();
    assert_eq!(uses, ["fluvial-tests"]);
}

#[test]
fn every_crate_inherits_the_workspace_lints() {
    let without: Vec<String> = workspace()
        .packages
        .iter()
        .filter(|package| {
            let manifest: toml::Table = std::fs::read_to_string(&package.manifest_path).unwrap().parse().unwrap();
            let inherits =
                manifest.get("lints").and_then(|lints| lints.get("workspace")).and_then(toml::Value::as_bool);
            inherits != Some(true)
        })
        .map(|package| format!("{}: its manifest lacks `lints.workspace = true`", package.name))
        .collect();
    assert_eq!(without, Vec::<String>::new());
}

#[test]
fn states_of_copies_change_only_by_named_transitions() {
    let files = ["model/src", "hub"].into_iter().flat_map(|folder| rust_files(&repo_root().join(folder)));
    let sets_state = |file: &PathBuf| {
        let text = std::fs::read_to_string(file).unwrap();
        text.split("#[cfg(test)]").next().unwrap().contains(" = CopyState::")
    };
    let found: Vec<_> = files.filter(|file| !file.to_string_lossy().contains("/tests")).filter(sets_state).collect();
    assert_eq!(found, [repo_root().join("model/src/copies/copy_state.rs")]);
}

#[test]
fn source_files_are_tidy() {
    let mut faults = Vec::new();
    let mut seen = 0;
    for package in &workspace().packages {
        for part in ["src", "tests", "benches", "build", "build.rs"] {
            let place = folder(package).join(part);
            let files = if place.is_file() { vec![place] } else { rust_files(&place) };
            for file in files.iter().filter(|file| !file.components().any(|part| part.as_os_str() == "generated")) {
                let name = file.strip_prefix(repo_root()).unwrap().display().to_string();
                faults.extend(convention_violations(&name, &std::fs::read_to_string(file).unwrap()));
                seen += 1;
            }
        }
    }
    assert_eq!(faults, Vec::<String>::new());
    assert!(seen > 0, "no source file was found, so nothing was checked");
}

#[test]
fn every_convention_violation_is_reported_with_its_file() {
    let headless = convention_violations("a.rs", "use std::fs;\nfn main() {}\n");
    assert_eq!(headless, ["a.rs: missing a `//!` header that describes its purpose"]);
    let ignored = concat!("//! A header.\n#[", "ignore = \"slow\"]\nfn a() {}\n");
    assert_eq!(convention_violations("b.rs", ignored), ["b.rs: an ignored test checks nothing: fix it or remove it"]);
    assert_eq!(convention_violations("main.rs", "fn main() {}\n"), Vec::<String>::new());
}

// --- import cycles ---

/// A path such as `crate::api::Verb`, or a module's path from its crate's root.
type Segments<'a> = Vec<&'a str>;

/// The words and punctuation of a file, apart from its comments and tests.
fn tokens(text: &str) -> Vec<&str> {
    let code = text.split("mod tests {").next().unwrap();
    let mut tokens = Vec::new();
    for mut rest in code.lines().map(str::trim).filter(|line| !line.starts_with("//")) {
        // The path in a visibility is not an import.
        if rest.starts_with("pub(in ") {
            rest = rest.split_once(')').unwrap().1.trim_start();
        }
        while let Some(first) = rest.chars().next() {
            let word = rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len());
            let length = if rest.starts_with("::") { 2 } else { word.max(first.len_utf8()) };
            tokens.push(&rest[..length]);
            rest = rest[length..].trim_start();
        }
    }
    tokens
}

/// The paths among these tokens, with groups such as `a::{b, c}` expanded.
fn paths<'a>(mut tokens: &[&'a str]) -> Vec<Segments<'a>> {
    let mut found = Vec::new();
    let mut groups = Vec::new();
    let mut path = Vec::new();
    while let [token, rest @ ..] = tokens {
        match *token {
            "::" => {}
            "{" if !path.is_empty() => groups.push(path.clone()),
            _ if rest.first() == Some(&"::") => path.push(*token),
            _ => {
                if *token == "}" {
                    groups.pop();
                } else if !path.is_empty() && *token != "," {
                    path.push(*token);
                    found.push(path);
                }
                path = groups.last().cloned().unwrap_or_default();
            }
        }
        tokens = rest;
    }
    found
}

/// The module of this crate that defines what `path` names in `from`, following re-exports.
fn resolve<'a>(
    modules: &BTreeMap<Segments<'a>, Vec<&'a str>>,
    from: &[&'a str],
    path: &[&'a str],
) -> Option<Segments<'a>> {
    let mut module = from.to_vec();
    for (position, segment) in path.iter().enumerate() {
        match *segment {
            "crate" => module.clear(),
            "super" => module.truncate(module.len().saturating_sub(1)),
            "self" => {}
            name if modules.contains_key(&[&module[..], &[name]].concat()) => module.push(name),
            _ if position == 0 => return None,
            name if name.starts_with(char::is_alphabetic) && name != "as" => {
                let declarations = modules.get(&module)?.split(|token| *token == "use").skip(1);
                let mut imports =
                    declarations.flat_map(|rest| paths(rest.split(|token| *token == ";").next().unwrap()));
                let import = imports.find(|import| import.last() == Some(&name) && *import != path);
                // The name may be a module that is re-exported, so the rest of the path is followed too.
                let whole = import.map(|import| [&import, &path[position + 1..]].concat());
                return whole.and_then(|whole| resolve(modules, &module, &whole)).or(Some(module));
            }
            _ => break,
        }
    }
    Some(module)
}

/// The modules that each module imports.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// The import cycles of a crate, given its files by path without `.rs`.
///
/// It finds cycles between files, and between sibling modules, each of which counts with everything below it.
fn import_cycles(files: &[(String, String)]) -> BTreeSet<String> {
    let modules: BTreeMap<Segments<'_>, _> = files
        .iter()
        .map(|(name, text)| (name.split('/').filter(|part| !["lib", "main"].contains(part)).collect(), tokens(text)))
        .collect();
    let mut of_files = Imports::new();
    let mut of_siblings = Imports::new();
    let name = |module: &[&str]| if module.is_empty() { "crate".to_owned() } else { module.join("/") };
    for (from, tokens) in &modules {
        for to in paths(tokens).iter().filter_map(|path| resolve(&modules, from, path)).filter(|to| to != from) {
            of_files.entry(name(from)).or_default().insert(name(&to));
            if let Some(level) = from.iter().zip(&to).position(|(ours, theirs)| ours != theirs) {
                of_siblings.entry(name(&from[..=level])).or_default().insert(name(&to[..=level]));
            }
        }
    }
    &cycles(&of_files) | &cycles(&of_siblings)
}

/// What `module` imports, directly or through others.
fn reachable<'a>(imports: &'a Imports, module: &'a str) -> BTreeSet<&'a str> {
    let mut reached = BTreeSet::new();
    let mut pending = vec![module];
    while let Some(next) = pending.pop() {
        pending.extend(imports.get(next).into_iter().flatten().map(String::as_str).filter(|to| reached.insert(*to)));
    }
    reached
}

/// Each group of modules that all reach each other, as a list of their names.
fn cycles(imports: &Imports) -> BTreeSet<String> {
    let reach: BTreeMap<_, _> = imports.keys().map(|module| (module.as_str(), reachable(imports, module))).collect();
    let groups = reach.iter().map(|(module, reached)| {
        let mutual = reached.iter().filter(|other| reach.get(*other).is_some_and(|back| back.contains(module)));
        mutual.copied().collect::<Vec<_>>().join(", ")
    });
    groups.filter(|group| !group.is_empty()).collect()
}

#[test]
fn modules_have_no_import_cycles() {
    let mut faults = Vec::new();
    for package in &workspace().packages {
        let roots = package.targets.iter().map(|target| target.src_path.as_std_path());
        for root in roots.filter(|root| root.ends_with("lib.rs") || root.ends_with("main.rs")) {
            let source = root.parent().unwrap();
            let read = |file: &PathBuf| {
                let name = file.strip_prefix(source).unwrap().with_extension("").display().to_string();
                let is_module = !source.ends_with("tests") && !name.contains("tests") && !name.starts_with("bin/");
                is_module.then(|| (name, std::fs::read_to_string(file).unwrap()))
            };
            let files: Vec<_> = rust_files(source).iter().filter_map(read).collect();
            faults.extend(import_cycles(&files).iter().map(|cycle| format!("{}: {cycle}", package.name)));
        }
    }
    faults.sort();
    assert_eq!(faults, Vec::<String>::new(), "move what these modules share into a lower-level module");
}

#[test]
fn import_cycles_are_found_at_every_level_and_through_re_exports() {
    let files = [
        ("lib", "pub use a::A;"),
        ("top", "use crate::a;"),
        ("a", "use crate::{base::{self, C}, b::B};"),
        ("b", "mod inner;"),
        ("b/inner", "crate::A::new()"),
        ("base", "// crate::top"),
        ("base/x", "use super::{C, y};"),
        ("base/y", "super::x::f()"),
        ("parent", "use self::{child::f, leaf::g};"),
        ("parent/child", "use super::State;"),
        ("parent/leaf", "use super::{types::{A, B}, types::C};\npub(in crate::parent) fn g() {}"),
        ("parent/types", ""),
    ];
    let files = files.map(|(name, text)| (name.to_owned(), text.to_owned()));
    assert_eq!(Vec::from_iter(import_cycles(&files)), ["a, b", "base/x, base/y", "parent, parent/child"]);
}
