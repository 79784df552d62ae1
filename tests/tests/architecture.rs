//! Project rules that the compiler does not enforce: allowed crate dependencies (docs/architecture.md), crates banned
//! from the pure core, and source file conventions.
//!
//! Each failure names the location and the rule's reason. The rules are data at the top of this file and the checks are
//! pure functions, so a test can show that they catch a forbidden dependency.

use cargo_metadata::{DependencyKind, Metadata, MetadataCommand, Package};
use fluvial_tests::bed::repo_root;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The workspace crates that a crate may depend on, and why. Dev-dependencies are exempt.
struct Arrows {
    from: &'static str,
    to: &'static [&'static str],
    why: &'static str,
}

const ARROWS: &[Arrows] = &[
    Arrows { from: "fluvial-model", to: &[], why: "the pure core knows nobody" },
    Arrows { from: "fluvial-seams", to: &[], why: "it stands between all the others and their machine" },
    Arrows { from: "fluvial-certs", to: &["fluvial-seams"], why: "trust is a leaf: hub and agent use it alike" },
    Arrows { from: "fluvial-proto", to: &["fluvial-model"], why: "the wire carries the model's words" },
    Arrows { from: "base2histogram", to: &[], why: "it stands in for a crate of others, which knows none of ours" },
    Arrows {
        from: "fluvial-raft",
        to: &["fluvial-model", "fluvial-proto", "fluvial-seams"],
        why: "the store keeps the model's words and knows no hub",
    },
    Arrows {
        from: "fluvial-etcd",
        to: &["fluvial-model", "fluvial-proto", "fluvial-raft"],
        why: "the store over etcd has the trait, the catalog and the contract of the other one, and knows no hub",
    },
    Arrows {
        from: "fluvial-transfer",
        to: &["fluvial-model", "fluvial-proto"],
        why: "copying is below the engines that use it",
    },
    Arrows {
        from: "fluvial-backup",
        to: &["fluvial-model", "fluvial-transfer"],
        why: "a backup reads and writes places, and nothing rests on it but the agent",
    },
    Arrows {
        from: "fluvial-engine",
        to: &["fluvial-model", "fluvial-proto", "fluvial-transfer"],
        why: "mount → engine → transfer, never back",
    },
    Arrows {
        from: "fluvial-mount",
        to: &["fluvial-model", "fluvial-proto", "fluvial-engine", "fluvial-transfer"],
        why: "mount → engine → transfer, never back",
    },
    Arrows {
        from: "fluvial-operator",
        to: &["fluvial-model", "fluvial-proto"],
        why: "the operator speaks Kubernetes, not engines",
    },
    Arrows {
        from: "fluvial-member-agent",
        to: &[
            "fluvial-model",
            "fluvial-proto",
            "fluvial-certs",
            "fluvial-backup",
            "fluvial-engine",
            "fluvial-transfer",
            "fluvial-mount",
            "fluvial-operator",
            "fluvial-seams",
        ],
        why: "an agent reaches the hub over the wire only, never through raft or hub",
    },
    Arrows {
        from: "fluvial-hub",
        to: &["fluvial-model", "fluvial-proto", "fluvial-raft", "fluvial-etcd", "fluvial-certs", "fluvial-seams"],
        why: "a hub reaches its agents over the wire only, never through member-agent",
    },
    Arrows {
        from: "fluvial",
        to: &[
            "fluvial-model",
            "fluvial-proto",
            "fluvial-raft",
            "fluvial-certs",
            "fluvial-hub",
            "fluvial-backup",
            "fluvial-engine",
            "fluvial-transfer",
            "fluvial-mount",
            "fluvial-operator",
            "fluvial-member-agent",
        ],
        why: "the binary wires everything that runs, and no tests",
    },
    Arrows {
        from: "fluvial-simulation",
        to: &["fluvial-model", "fluvial-seams", "fluvial-raft", "fluvial-certs", "fluvial-hub", "fluvial-member-agent"],
        why: "it simulates what runs in clusters and between them, not what a user sees",
    },
    Arrows {
        from: "fluvial-tests",
        to: &[
            "fluvial-simulation",
            "fluvial-model",
            "fluvial-proto",
            "fluvial-raft",
            "fluvial-certs",
            "fluvial-hub",
            "fluvial-backup",
            "fluvial-engine",
            "fluvial-transfer",
            "fluvial-mount",
            "fluvial-operator",
            "fluvial-member-agent",
        ],
        why: "the tests see the binary from outside, as its users do",
    },
];

/// What the pure core may not use, and what it would bring in.
const NOT_IN_MODEL: &[(&str, &str)] = &[
    ("tokio", "a runtime"),
    ("tonic", "the wire"),
    ("kube", "a client"),
    ("openraft", "consensus"),
    ("rustls", "the wire"),
    ("rand", "randomness"),
    ("tracing", "logging"),
];

/// A file that has grown past this holds more than one idea.
const MOST_LINES: usize = 700;

// --- the checks ---------------------------------------------------------------------------------------------------

/// A message for each dependency (from, to) in `drawn` that [`ARROWS`] does not allow.
fn forbidden<'a>(drawn: impl IntoIterator<Item = (&'a str, &'a str)>) -> Vec<String> {
    drawn
        .into_iter()
        .filter_map(|(from, to)| match ARROWS.iter().find(|arrows| arrows.from == from) {
            None => Some(format!("{from} → {to}: {from} has no row in ARROWS; decide what it may depend on")),
            Some(arrows) if arrows.to.contains(&to) => None,
            Some(arrows) => Some(format!("{from} → {to}: {}", arrows.why)),
        })
        .collect()
}

/// What is wrong with one source file, as sentences that begin with `name`.
fn untidy(name: &str, text: &str) -> Vec<String> {
    let mut faults = Vec::new();
    let lines = text.lines().count();
    if lines > MOST_LINES {
        faults.push(format!("{name}: {lines} lines, more than {MOST_LINES}: move one idea out"));
    }
    // A file of a single line says all that a header could.
    let code = text.trim_start();
    if code.lines().count() > 1 && !code.starts_with("//!") {
        faults.push(format!("{name}: begins without a `//!` header that says its job"));
    }
    // Spelled in two parts, so that this file does not match itself.
    if text.contains(concat!("#[", "ignore")) {
        faults.push(format!("{name}: an ignored test checks nothing: mend it or remove it"));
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
        members.iter().filter(|name| !ARROWS.iter().any(|arrows| arrows.from == **name)).collect();
    assert_eq!(without_row, Vec::<&&str>::new(), "every member has a row in ARROWS");
}

#[test]
fn forbidden_dependency_is_reported_with_its_reason() {
    let drawn =
        [("fluvial-raft", "fluvial-model"), ("fluvial-member-agent", "fluvial-raft"), ("fluvial-new", "fluvial")];
    assert_eq!(
        forbidden(drawn),
        [
            "fluvial-member-agent → fluvial-raft: an agent reaches the hub over the wire only, never through raft or hub",
            "fluvial-new → fluvial: fluvial-new has no row in ARROWS; decide what it may depend on",
        ]
    );
}

#[test]
fn the_model_stays_pure() {
    let workspace = workspace();
    let model = workspace.packages.iter().find(|package| package.name.as_str() == "fluvial-model").unwrap();
    let used: BTreeSet<&str> = shipped_dependencies(model).collect();
    let faults: Vec<String> = NOT_IN_MODEL
        .iter()
        .filter(|(name, _)| used.contains(name))
        .map(|(name, brings)| format!("fluvial-model → {name}: brings {brings} into the pure core"))
        .collect();
    assert_eq!(faults, Vec::<String>::new());
}

#[test]
fn release_builds_exclude_simulation_hooks() {
    let workspace = workspace();
    // The hooks and known bugs need debug assertions, which profiles inheriting `release` lack by default.
    for file in ["seams/src/lib.rs", "raft/src/lib.rs"] {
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
fn every_member_takes_the_lints_of_the_workspace() {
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
fn source_files_are_tidy() {
    let mut faults = Vec::new();
    let mut seen = 0;
    for package in &workspace().packages {
        for part in ["src", "tests", "benches", "build.rs"] {
            let place = folder(package).join(part);
            let files = if place.is_file() { vec![place] } else { rust_files(&place) };
            for file in files.iter().filter(|file| !file.components().any(|part| part.as_os_str() == "generated")) {
                let name = file.strip_prefix(repo_root()).unwrap().display().to_string();
                faults.extend(untidy(&name, &std::fs::read_to_string(file).unwrap()));
                seen += 1;
            }
        }
    }
    assert_eq!(faults, Vec::<String>::new());
    assert!(seen > 0, "no source file was found, so nothing was checked");
}

#[test]
fn an_untidy_file_is_named_with_each_of_its_faults() {
    let long = format!("fn main() {{}}\n{}", "\n".repeat(MOST_LINES));
    assert_eq!(
        untidy("a.rs", &long),
        ["a.rs: 701 lines, more than 700: move one idea out", "a.rs: begins without a `//!` header that says its job"]
    );
    let ignored = concat!("//! A header.\n#[", "ignore = \"slow\"]\nfn a() {}\n");
    assert_eq!(untidy("b.rs", ignored), ["b.rs: an ignored test checks nothing: mend it or remove it"]);
    assert_eq!(untidy("main.rs", "fn main() {}\n"), Vec::<String>::new());
}

/// The crates whose top-level modules do not import each other in a cycle. Add a crate once its cycles are gone.
const LAYERED: [&str; 7] = ["certs", "cli", "hub", "member-agent/engine", "member-agent/mount", "proto", "seams"];

/// The top-level modules that a file names by `crate::`, apart from its comments and tests.
fn imported_modules(text: &str) -> BTreeSet<String> {
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let code: String = code.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let paths = code.split("crate::").skip(1).flat_map(|rest| match rest.strip_prefix('{') {
        Some(group) => group.split(';').next().unwrap().split(',').collect(),
        None => vec![rest],
    });
    paths.map(|path| path.trim_start().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect()).collect()
}

/// The modules that are on an import cycle, or between two.
fn on_cycles(mut imports: BTreeMap<String, BTreeSet<String>>) -> Vec<String> {
    loop {
        let before = imports.clone();
        imports.retain(|module, used| {
            let mut others = before.iter().filter(|(other, _)| *other != module);
            others.clone().any(|(other, _)| used.contains(other)) && others.any(|(_, theirs)| theirs.contains(module))
        });
        if imports.len() == before.len() {
            return imports.into_keys().collect();
        }
    }
}

#[test]
fn layered_crates_have_no_import_cycles() {
    for name in LAYERED {
        let source = repo_root().join(name).join("src");
        let mut imports: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for file in rust_files(&source) {
            let path = file.strip_prefix(&source).unwrap().to_str().unwrap();
            if !path.contains("tests") {
                let module = path.split(['/', '.']).next().unwrap().to_owned();
                imports.entry(module).or_default().extend(imported_modules(&std::fs::read_to_string(&file).unwrap()));
            }
        }
        assert!(!imports.is_empty(), "{name} has no modules");
        assert_eq!(
            on_cycles(imports),
            Vec::<String>::new(),
            "{name}: move what these modules share into one below them"
        );
    }
}

#[test]
fn an_import_cycle_is_found() {
    let files = [
        ("top", "use crate::a;"),
        ("a", "use crate::{base, b::B};"),
        ("b", "crate::a::f()"),
        ("base", "// crate::top"),
    ];
    assert_eq!(on_cycles(files.map(|(name, text)| (name.to_owned(), imported_modules(text))).into()), ["a", "b"]);
}
