//! JuiceFS Community Edition 1.3 and later: one client on each node, each with its own cache.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;

use super::definition::{Access, Definition, Sources, Usage};
use super::plan::{Node, Plan, Probe};
use super::script::{Script, command};
use super::settings::Settings;
use super::topology::Role;
use super::work::{EngineMount, EngineWork};

pub(super) const ENGINE: Definition = Definition {
    name: "juicefs",
    kind: "JuiceFSRuntime",
    template_field: None,
    program: "juicefs",
    access: Access::Direct,
    sources: Sources::Own(check),
    distributed: false,
    honours,
    render,
    usage,
};

/// The options of `juicefs format` that a Dataset may set.
const FORMAT_OPTIONS: &str =
    "storage bucket storage-class block-size compress hash-prefix shards capacity inodes trash-days";
/// The options of `juicefs mount` that a Dataset or runtime may set. None names a path or an address. `writeback` is
/// left out, because the cache is disposable.
const MOUNT_OPTIONS: &str = "attr-cache entry-cache dir-entry-cache negative-entry-cache open-cache open-cache-limit \
    readdir-cache buffer-size max-readahead prefetch cache-partial-only cache-large-write cache-eviction cache-expire \
    free-space-ratio verify-cache-checksum get-timeout put-timeout io-retries max-uploads max-deletes upload-limit \
    download-limit backup-meta heartbeat no-bgjob atime-mode";
/// The credential options, each with the environment variable in which it is passed to JuiceFS.
const KEYS: [(&str, &str); 3] =
    [("access-key", "ACCESS_KEY"), ("secret-key", "SECRET_KEY"), ("session-token", "SESSION_TOKEN")];
/// The allowed parameters of a `metaurl` for MySQL, TiKV or etcd. Other parameters name files on the node, or let the
/// server read such files.
const METADATA_PARAMETERS: &str = "tls timeout readTimeout writeTimeout charset table_prefix max_open_conns \
    max_idle_conns max_idle_time max_life_time gc-interval";
/// The bytes that JuiceFS's cache counts for each block in addition to its data.
const BLOCK_OVERHEAD: u64 = 4096;

/// Whether a list of names that are separated by whitespace contains `option`.
fn is_in(list: &str, option: &str) -> bool {
    list.split_whitespace().any(|known| known == option)
}

/// Whether a field of a JuiceFSRuntime has an effect.
fn honours(field: &str) -> bool {
    let option = field.strip_prefix("fuse.options.").or_else(|| field.strip_prefix("worker.options."));
    option.is_some_and(|option| is_in(MOUNT_OPTIONS, option))
        || Settings::matches(&["replicas", "worker.replicas", "tieredstore.levels[].quota*"], field)
}

/// Checks that the dataset has exactly one `juicefs://` mount, with a `metaurl` and only allowed options.
fn check(mounts: &[EngineMount]) -> Result<(), String> {
    let [mount] = mounts else { return Err(format!("JuiceFS mounts one volume, not {}", mounts.len())) };
    if mount.scheme() != "juicefs" {
        return Err("JuiceFS mounts only its own volumes (juicefs:///PATH)".to_owned());
    }
    let option_names = || mount.endpoint.options.keys().chain(mount.endpoint.secrets.keys());
    if option_names().any(|name| name == "token") {
        return Err("JuiceFS Enterprise (\"token\") needs a ThinRuntime with a profile for its client".to_owned());
    }
    if !option_names().any(|name| name == "metaurl") {
        return Err("JuiceFS needs the option \"metaurl\", such as redis://HOST:6379/1".to_owned());
    }
    let allowed_options =
        format!("metaurl {} {FORMAT_OPTIONS} {MOUNT_OPTIONS}", KEYS.map(|(option, _)| option).join(" "));
    match option_names().find(|name| !is_in(&allowed_options, name)) {
        Some(name) => Err(format!("JuiceFS option \"{name}\" is not one of: {}", allowed_options.replace(' ', ", "))),
        None => Ok(()),
    }
}

/// The metadata database.
struct Metadata {
    /// The database's URL, without the password.
    url: String,
    password: Option<String>,
    /// The directory of an SQLite database.
    folder: Option<String>,
}

impl Metadata {
    /// Parses the option `metaurl` and takes the password out of it. Rejects forms that would expose a password on the
    /// command line, or reach files and sockets of the node.
    fn parse(url: &str) -> Result<Self, String> {
        let (scheme, rest) = url.trim().split_once("://").unwrap_or(("redis", url.trim()));
        let mut metadata = Self { url: format!("{scheme}://{rest}"), password: None, folder: None };
        match scheme {
            "sqlite3" => {
                let file = rest.split('?').next().filter(|file| file.starts_with('/'));
                let folder = file.and_then(|file| file.rsplit_once('/')).map(|(folder, _)| format!("{folder}/"));
                metadata.folder = Some(folder.ok_or("\"metaurl\" needs an absolute path: sqlite3:///DIR/FILE")?);
            }
            _ if rest.contains("password=") => {
                return Err("write the password in \"metaurl\" as SCHEME://USER:PASSWORD@HOST".to_owned());
            }
            // The TiKV and etcd clients take a password only from the command line, which every user can read.
            "tikv" | "etcd" if rest.contains('@') => {
                return Err(format!("\"metaurl\" cannot have a user or password with {scheme}://"));
            }
            "redis" | "rediss" | "postgres" | "mysql" | "tikv" | "etcd" => {
                if let Some((login, server)) = rest.rsplit_once('@')
                    && let Some((user, password)) = login.split_once(':')
                {
                    metadata.url = format!("{scheme}://{user}:@{server}");
                    metadata.password = Some(percent_decode_str(password).decode_utf8_lossy().into_owned());
                }
            }
            _ => {
                let schemes = "redis://, rediss://, postgres://, mysql://, tikv://, etcd:// or sqlite3://";
                return Err(format!("\"metaurl\" must begin with {schemes}"));
            }
        }
        // These clients could reach files or sockets of the node through URL parameters or a Unix address.
        if ["mysql", "tikv", "etcd"].contains(&scheme) {
            let (server, query) = metadata.url.split_once('?').unwrap_or((&metadata.url, ""));
            let mut names = query.split_terminator('&').map(|pair| pair.split('=').next().unwrap_or_default());
            if !names.all(|name| is_in(METADATA_PARAMETERS, name)) {
                return Err(format!(
                    "\"metaurl\" may have only these parameters with {scheme}://: {METADATA_PARAMETERS}"
                ));
            }
            if scheme == "mysql" && (server.contains("@unix") || rest.starts_with("unix")) {
                return Err("\"metaurl\" must name a server: mysql://USER:PASSWORD@(HOST:PORT)/DATABASE".to_owned());
            }
        }
        Ok(metadata)
    }
}

/// The options whose names are in `list`, as quoted flags of a command line.
fn flags(options: &BTreeMap<String, String>, list: &str) -> String {
    command(options.iter().filter(|(name, _)| is_in(list, name)).map(|(name, value)| match value.as_str() {
        "" => format!("--{name}"),
        value => format!("--{name}={value}"),
    }))
}

/// The JuiceFS client for one node. If the mount names a bucket, the first worker formats the volume before it mounts
/// it.
fn render(work: &EngineWork, node: &Node<'_>) -> Result<Plan, String> {
    check(&work.mounts)?;
    let mount = &work.mounts[0];
    // Merge the mount's options with the runtime's, and reject combinations that cannot work.
    let mut options = node.options(mount)?;
    let runtime_options = work.settings.below("worker.options").chain(work.settings.below("fuse.options"));
    options.extend(runtime_options.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let Metadata { url, password, folder } = Metadata::parse(&options["metaurl"])?;
    if folder.is_some() && !node.runs(Role::Master) {
        return Err("metadata in SQLite serves one node: use Redis or PostgreSQL for more".to_owned());
    }
    let is_local = options.get("storage").is_none_or(|storage| ["file", "sqlite3"].contains(&storage.as_str()));
    let bucket = options.get("bucket");
    if is_local && bucket.is_some_and(|bucket| !bucket.starts_with('/')) {
        return Err("\"bucket\" must be an absolute directory, unless \"storage\" names an object store".to_owned());
    }

    // Credentials go into the environment, where other users cannot see them.
    let credentials = KEYS.iter().filter_map(|(option, variable)| Some((variable, options.get(*option)?.trim())));
    let mut script = Script::inside(node)
        .env(credentials)
        .env(password.map(|password| ("META_PASSWORD", password)))
        // Disable the EC2 metadata service, so that JuiceFS cannot obtain the machine's cloud credentials.
        .env([("AWS_EC2_METADATA_DISABLED", "true")]);
    let juicefs = command([node.program, "--no-agent", "--no-color"]);
    if bucket.is_some() && node.runs(Role::Master) {
        let name = if mount.name.is_empty() { &work.runtime } else { &mount.name };
        let volume = command([&url, name.trim_start_matches('-')]);
        script = script.line(&format!("{juicefs} format --no-update {} {volume}", flags(&options, FORMAT_OPTIONS)));
    }

    // Build the mount command. `--cache-size` is in MiB.
    let quota = work.settings.quota_bytes("tieredstore");
    let mut arguments = vec![
        format!("--cache-dir={}", node.cache(work)),
        format!("--cache-size={}", quota >> 20),
        format!("--metrics=127.0.0.1:{}", node.port),
        format!("--subdir=/{}", mount.mount_point.trim_start_matches("juicefs://").trim_matches('/')),
    ];
    arguments.extend((!work.writable || mount.read_only).then(|| "--read-only".to_owned()));
    arguments.extend([url, node.mount_point()]);
    let fixed_flags = "--no-usage-report --no-syslog --prefix-internal --hide-internal";
    let mount_command =
        format!("{juicefs} mount {fixed_flags} {} {}", flags(&options, MOUNT_OPTIONS), command(arguments));
    let internal_file_probe = |name| Probe::File(format!("{}/.jfs.{name}", node.mount_point()));
    let local_bucket = if is_local { bucket.cloned() } else { None };
    Ok(Plan {
        components: vec![script.exec(Role::Client, &mount_command, Some(Probe::Mounted(1)))],
        folders: folder.into_iter().chain(local_bucket).collect(),
        usage: vec![internal_file_probe("stats"), internal_file_probe("config")],
        control_file: Some(".jfs.control"),
        ..Plan::default()
    })
}

/// Reads the version and the cache's usage from the contents of the mount's files `.jfs.stats` and `.jfs.config`.
fn usage(answers: &[String]) -> Option<Usage> {
    let [stats, config] = answers else { return None };
    let gauge = |name| stats.lines().find_map(|line| line.strip_prefix(name)?.parse::<u64>().ok());
    let overhead = gauge("juicefs_blockcache_blocks ")?.saturating_mul(BLOCK_OVERHEAD);
    let config: serde_json::Value = serde_json::from_str(config).ok()?;
    Some(Usage {
        version: config["Version"].as_str()?.split('+').next()?.to_owned(),
        cached_bytes: gauge("juicefs_blockcache_bytes ")?.saturating_sub(overhead),
        capacity_bytes: config["Chunk"]["CacheSize"].as_u64()?,
        objects: None,
    })
}
