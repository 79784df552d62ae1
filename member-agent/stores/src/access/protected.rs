//! The paths that no `file://` location may read or change: the files of this process's cloud identity, and Fluvial's
//! own keys and state. Changing them is as dangerous as reading them, because a profile can name an endpoint and a
//! program to run.
//!
//! Further paths are *closed*: only administrators may use them. [`check`] decides whether a user may name a path.
//!
//! Invariant: a directory or link on the way to such a path is neither moved nor replaced, or the path would lead
//! elsewhere.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::storage::folder_access::FolderAccess;

use crate::access::environment::Environment;
use crate::access::{credentials, data_dirs};

/// Why a path is refused.
pub const REASON: &str =
    "it is reserved for the agent's cloud identity, keys and start-up files, or Fluvial's own state";
/// `/proc` is protected because it shows the environment variables of processes.
pub const PROC: &str = "/proc";

/// The paths that the agents and hubs of this process have registered.
struct Registry {
    /// The paths given to [`add`], which nobody may use.
    own: BTreeSet<PathBuf>,
    /// The paths given to [`close`], which only administrators may use.
    closed: BTreeSet<PathBuf>,
    /// The directories given to [`keep_open`], which users may name even inside a data directory.
    kept_open: BTreeSet<PathBuf>,
}

/// Locks the process-wide registry of protected paths. Paths are only ever added to it.
///
/// The registry is a static on purpose, and not part of a `TransferContext`. Under `fluvial up`, several agents and
/// hubs run in one process, and each agent must refuse the keys and data of all of them. A location that was created
/// without its agent's context must refuse them too.
fn registry() -> MutexGuard<'static, Registry> {
    static REGISTRY: Mutex<Registry> =
        Mutex::new(Registry { own: BTreeSet::new(), closed: BTreeSet::new(), kept_open: BTreeSet::new() });
    REGISTRY.locked()
}

/// The paths in the agent's home directory that only administrators may use, because they hold keys or start programs.
const CLOSED_IN_HOME: &str = ".bash_aliases .bash_history .bash_login .bash_logout .bash_profile .bashrc .bashrc.d \
    .cache/huggingface/stored_tokens .cache/huggingface/token .config/autostart .config/environment.d .config/fish \
    .config/fluvial .config/gh .config/git .config/rclone .config/systemd .cshrc .docker .git-credentials .gitconfig .gnupg \
    .kshrc .kube .local/share/keyrings .local/share/systemd .login .netrc .npmrc .pam_environment .passwd-s3fs .pgpass .profile \
    .pypirc .s3cfg .ssh .tcshrc .vault-token .xprofile .zlogin .zlogout .zprofile .zsh_history .zshenv .zshrc";

/// Resolves the links in a path. Components that do not exist yet are appended unchanged.
pub fn real_path(path: &Path) -> PathBuf {
    for ancestor in path.ancestors() {
        if let (Ok(resolved), Ok(missing)) = (ancestor.canonicalize(), path.strip_prefix(ancestor)) {
            return resolved.components().chain(missing.components()).collect();
        }
    }
    path.to_owned()
}

/// All spellings of a path: as given, and after each link on its way is resolved.
fn spellings(path: &Path) -> Vec<PathBuf> {
    if real_path(path) == path {
        return vec![path.to_owned()];
    }
    let resolved_up_to =
        |part: &Path| Some(real_path(part).components().chain(path.strip_prefix(part).ok()?.components()).collect());
    path.ancestors().filter_map(resolved_up_to).collect()
}

/// Protects a file or directory from now on, whether it exists or not.
pub fn add(path: &Path) {
    let spellings = spellings(&std::path::absolute(path).unwrap_or_else(|_| path.to_owned()));
    registry().own.extend(spellings);
}

/// Protects the credential files that a command's variables name, like those of this process's own identity.
pub(crate) fn add_identity(environment: &Environment) {
    let home = environment.get("HOME").map(PathBuf::from);
    credentials::files::all(environment, home.as_deref()).iter().for_each(|path| add(path));
}

/// Reserves a file or directory for administrators from now on, so that other users may not name it.
pub fn close(path: &Path) {
    let spellings = spellings(&std::path::absolute(path).unwrap_or_else(|_| path.to_owned()));
    registry().closed.extend(spellings);
}

/// Lets users name a directory even if it is inside a data directory.
pub fn keep_open(directory: &Path) {
    let real = real_path(directory);
    registry().kept_open.insert(real);
}

/// The granted folders that are not inside another granted folder. A user could replace an inner folder with a link, so
/// only these are trusted.
pub fn outermost(granted: &[String]) -> impl Iterator<Item = &Path> {
    let all = move || granted.iter().map(Path::new).filter(|folder| folder.is_absolute());
    all().filter(move |folder| !all().any(|other| other != *folder && folder.starts_with(other)))
}

/// Whether a resolved path is inside a granted folder. Always true if the access is not limited to granted folders.
pub fn is_granted(access: &FolderAccess, real: &Path) -> bool {
    access.granted().is_none_or(|granted| outermost(granted).any(|folder| real.starts_with(real_path(folder))))
}

/// Checks a path that a user with this access has named. A directory that merely contains closed paths passes.
///
/// # Errors
/// Why it is refused. The text has no path, since that may come from a Secret or lead to another team's folder.
pub fn check(access: &FolderAccess, path: &Path) -> Result<(), &'static str> {
    if access.is_unrestricted() {
        return Ok(());
    }
    let real = real_path(&std::path::absolute(path).unwrap_or_else(|_| path.to_owned()));
    check_resolved(access, &real, &real)
}

/// Like [`check`], for the path `real`, whose links are resolved. The search for an enclosing data directory of a hub
/// or an agent starts at `innermost`, and goes upwards.
pub fn check_resolved(access: &FolderAccess, real: &Path, innermost: &Path) -> Result<(), &'static str> {
    if real.components().any(|part| part == Component::ParentDir) {
        return Err("it has `..` after a directory that does not exist");
    }
    if !is_granted(access, real) {
        return Err(
            "no AccessGrant gives the namespace the folder that it leads to; an administrator can add one with \
                    `fluvial namespace allow NAMESPACE --folder CLUSTER:PATH`",
        );
    }
    let kept_open = registry().kept_open.clone();
    let mut above = innermost.ancestors().take_while(|directory| !kept_open.contains(*directory));
    if Protected::closed().covers(real) || above.any(data_dirs::is_data_dir) { Err(REASON) } else { Ok(()) }
}

/// A set of protected paths. Everything below them is protected too.
#[derive(Debug, Clone, Default)]
pub struct Protected {
    paths: Arc<[PathBuf]>,
    /// If set, the data directories of all hubs and agents are protected too. Relative paths are resolved from this
    /// directory.
    state_base: Option<Arc<Path>>,
}

impl FromIterator<PathBuf> for Protected {
    fn from_iter<I: IntoIterator<Item = PathBuf>>(paths: I) -> Self {
        let mut sorted = Vec::from_iter(paths);
        sorted.sort();
        // Drop each path that is below another one, which already covers it.
        sorted.dedup_by(|path, above| path.starts_with(above));
        Self { paths: sorted.into(), state_base: None }
    }
}

impl Protected {
    /// All paths that are protected in this process, as absolute paths. This reads the configuration files that name
    /// credential files.
    pub fn all() -> Self {
        let identity = credentials::files::all(&Environment::default(), std::env::home_dir().as_deref());
        let own = registry().own.clone();
        identity.iter().flat_map(|path| spellings(path)).chain(own).chain([PROC.into()]).collect()
    }

    /// Returns the absolute paths that only administrators may use: the registered ones, sensitive files in the home
    /// directory, and the state of hubs and agents.
    pub fn closed() -> Self {
        let mut paths = registry().closed.clone();
        if let Some(home) = std::env::home_dir().filter(|home| home.is_absolute()) {
            paths.extend(CLOSED_IN_HOME.split(' ').flat_map(|name| spellings(&home.join(name))));
        }
        Self::from_iter(paths).with_state(Some(Path::new("/")))
    }

    /// All paths that a user with this access must not use.
    pub fn against(access: &FolderAccess) -> Self {
        if access.is_unrestricted() {
            return Self::all();
        }
        Self::from_iter([Self::all().paths(), Self::closed().paths()].concat()).with_state(Some(Path::new("/")))
    }

    /// Returns a set that also protects the state of hubs and agents, which [`data_dirs`] recognizes. Relative paths
    /// are resolved from `base`. `None` turns this protection off.
    #[must_use]
    pub fn with_state(self, base: Option<&Path>) -> Self {
        Self { state_base: base.map(Arc::from), ..self }
    }

    /// Whether this set protects the state of hubs and agents, and `path` is part of such state.
    fn is_state(&self, path: &Path) -> bool {
        self.state_base.as_ref().is_some_and(|base| data_dirs::is_state(&base.join(path)))
    }

    /// The protected paths inside a directory, relative to that directory. The result has the empty path if the
    /// directory itself is protected.
    pub fn inside(&self, directory: &Path) -> Self {
        let real = real_path(directory);
        let below = self.paths.iter().filter_map(|path| Some(path.strip_prefix(&real).ok()?.to_owned()));
        let inside: Self = below.chain(self.covers(&real).then(PathBuf::new)).collect();
        inside.with_state(self.state_base.is_some().then_some(real.as_path()))
    }

    /// Returns the protected paths. None of them is below another.
    pub fn paths(&self) -> &[PathBuf] {
        &self.paths
    }

    /// Whether a path is protected.
    pub fn covers(&self, path: &Path) -> bool {
        self.paths.iter().any(|protected| path.starts_with(protected)) || self.is_state(path)
    }

    /// A protected path at, above or below `path`. If there is one, `path` must not be moved or replaced.
    pub fn overlap<'a>(&'a self, path: &'a Path) -> Option<&'a Path> {
        let listed = self
            .paths
            .iter()
            .map(PathBuf::as_path)
            .find(|protected| path.starts_with(protected) || protected.starts_with(path));
        listed.or_else(|| self.is_state(path).then_some(path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_protected_where_it_is_named_and_where_its_links_lead() {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join("dotfiles")).unwrap();
        std::os::unix::fs::symlink("dotfiles", home.path().join(".config")).unwrap();
        add(&home.path().join(".config/keys"));
        add(&home.path().join(".config/keys/one"));
        let inside = |directory: &str| Protected::all().inside(&home.path().join(directory));
        assert_eq!(inside("").paths(), [".config/keys", "dotfiles/keys"].map(PathBuf::from));
        assert!(inside(".config/keys/below").covers(Path::new("any")));
        assert!(!inside("").covers(Path::new(".config/keys2")) && inside("").overlap(Path::new(".config")).is_some());
    }
}
