//! The commands and options of rclone, rsync, gsutil, mc and the AWS CLI, with what Fluvial has in their place.

/// What Fluvial has for another tool's command on folders and URIs.
pub(super) struct Verb {
    /// The other tools' names, separated by spaces.
    pub names: &'static str,
    /// Fluvial's command, with the options that make it do the same. Empty if there is none.
    pub command: &'static str,
    pub remark: &'static str,
}

const fn verb(names: &'static str, command: &'static str, remark: &'static str) -> Verb {
    Verb { names, command, remark }
}

pub(super) const VERBS: &[Verb] = &[
    verb("sync mirror rsync", "sync", ""),
    verb("copy cp copyto copyurl upload download push pull put", "sync --no-delete", ""),
    verb("backup", "backup", "a backup is encrypted, and needs --password; 'fluvial sync' makes a plain copy"),
    verb("move mv moveto", "sync --no-delete", "no command removes a source: do that yourself after the copy"),
    verb("verify check diff compare", "verify", ""),
    verb("ls list lsd lsf", "ls", ""),
    verb("tree", "ls --recursive", ""),
    verb("lsl", "ls --recursive --long", ""),
    verb("lsjson", "ls --output json", ""),
    verb("size du ncdu about", "ls --total", ""),
    verb("cat", "dataset cat", "for a file in a dataset, write 'fluvial dataset cat NAME:FILE'"),
    verb("head", "dataset cat", "pipe it into head for the first lines; 'fluvial ls --long' shows an object's headers"),
    verb("rcat pipe", "sync -", ""),
    verb("stat", "ls --long", ""),
    verb("find", "ls --recursive", "a pattern goes into the URI, as in \"s3://BUCKET/**/*.png\""),
    verb("buckets list-buckets", "", "try 'fluvial ls s3://', or gs:// or az://"),
    verb("head-object get-object-tagging", "", "'fluvial ls s3://BUCKET/KEY --long' shows headers, metadata and tags"),
    verb("get-object", "", "'fluvial dataset cat s3://BUCKET/KEY' prints an object"),
    verb("setmeta", "", "no command changes the headers of an object; 'fluvial ls URI --long' shows them"),
    verb(
        "rm remove delete deletefile purge rmdir rmdirs rb",
        "",
        "no command deletes the files at a location; 'fluvial dataset remove-copy NAME --from STORAGE' removes a copy that \
         Fluvial made, 'fluvial dataset delete NAME' forgets a source, and 'fluvial dataset list' has the names",
    ),
    verb(
        "mb mkdir touch",
        "",
        "a sync creates the folders that it needs, and with --create-bucket its bucket; no command creates empty files",
    ),
    verb("bisync", "", "no command syncs both ways: run 'fluvial sync A --to B --no-delete', and then the reverse"),
    verb(
        "md5sum sha1sum hashsum checksum hash",
        "",
        "no command prints checksums; 'fluvial verify A B' compares contents",
    ),
    verb(
        "presign signurl sign-url",
        "",
        "no command makes public links; 'fluvial dataset share' lets other users read a dataset",
    ),
    verb("config configure listremotes login alias", "", NO_REMOTES),
];

pub(super) const NO_REMOTES: &str = "there are no remotes to configure: write a URI such as s3://BUCKET/PREFIX, which uses the \
     settings of that cloud's own tools, or add --profile NAME or --endpoint-url URL; two servers are told apart with \
     --option source.profile=NAME --option target.profile=NAME";

pub(super) const INCLUDE_AFTER_EXCLUDE: &str = "--include does not undo an --exclude, but selects the only files to copy: to make an \
     exception, write a second --exclude whose pattern begins with !";

/// What becomes of another tool's option.
#[derive(Clone, Copy)]
pub(super) enum Meaning {
    /// The option is replaced by these words. Its value follows them, without a space if they end in `=`.
    Is(&'static str),
    /// The option is not needed in Fluvial, for the given reason.
    Needless(&'static str),
    /// Fluvial cannot do this, so no command is proposed.
    Missing(&'static str),
}

use Meaning::{Is, Missing, Needless};

/// Other tools' options that take no value: their spellings, separated by spaces, and what they become in Fluvial.
pub(super) const SWITCHES: &[(&str, Meaning)] = &[
    ("-n --dryrun", Is("--dry-run")),
    ("--s3-requester-pays", Is("--option enable_request_payer=true")),
    ("--server-side-across-configs", Is("--server-side")),
    ("-P --progress", Needless("a terminal always shows the progress")),
    ("-v -vv --verbose", Is("--verbose")),
    ("-q --quiet --no-progress --only-show-errors", Is("--quiet")),
    ("--delete --delete-after --delete-during --remove", Is("--delete-foreign")),
    ("-r -R --recursive --create-empty-src-dirs", Needless("a folder is always taken with everything below it")),
    (
        "-a -av -avz -avP -avh --archive -M --metadata -l --links --no-follow-symlinks",
        Needless("modes, times and links are kept"),
    ),
    (
        "-c --checksum --size-only --exact-timestamps --download",
        Needless("contents are always verified, and unchanged files are not copied"),
    ),
    ("--fast-list --track-renames --s3-no-check-bucket --partial --human-readable", Needless("that is the default")),
    (
        "-u --update --ignore-existing --no-overwrite --immutable",
        Missing("a file that differs is replaced; --keep-foreign stops instead if Fluvial did not write it"),
    ),
    ("--backup", Needless("replaced and removed files are kept for a week; `fluvial restore` gets one back")),
    ("--watch", Is("--follow")),
    ("--overwrite", Needless("a file that differs is replaced")),
    ("--full", Is("--long")),
    ("--json", Is("--output json")),
    ("--summarize", Is("--total")),
    ("-s -sh -hs", Needless("that is the default")),
    ("--one-way", Missing("'fluvial sync A --to B --no-delete --dry-run' lists what B lacks")),
    ("--delete-excluded", Missing("excluded files at the target are left alone")),
    ("--no-verify-ssl --no-check-certificate", Missing("name the server's CA with --option ca_file=PATH")),
    ("-i --interactive", Missing("look at the plan with --dry-run first")),
];

/// Other tools' options that take a value: their spellings, separated by spaces, and what they become in Fluvial.
pub(super) const VALUED: &[(&str, Meaning)] = &[
    ("--transfers", Is("--parallelism")),
    ("--endpoint --s3-endpoint", Is("--endpoint-url")),
    ("--s3-profile", Is("--profile")),
    ("--s3-storage-class", Is("--storage-class")),
    ("--region --s3-region", Is("--option region=")),
    ("--source-region", Is("--option source.region=")),
    ("--source-profile", Is("--option source.profile=")),
    ("--source-endpoint-url", Is("--option source.endpoint=")),
    ("--target-profile --dest-profile --destination-profile", Is("--option target.profile=")),
    ("--sse --s3-server-side-encryption", Is("--option target.server_side_encryption=")),
    ("--sse-kms-key-id --s3-sse-kms-key-id", Is("--option target.server_side_encryption_aws_kms_key_id=")),
    ("--acl --s3-acl", Is("--option target.acl=")),
    ("--ca-bundle --ca-cert", Is("--option ca_file=")),
    (
        "--checkers --retries --s3-chunk-size --multi-thread-streams --stats --s3-provider",
        Needless("Fluvial chooses that itself"),
    ),
    ("--request-payer", Missing("write --option enable_request_payer=true")),
    (
        "--filter-from --files-from --filter",
        Missing("give the patterns with --exclude, --include, --exclude-from or --include-from"),
    ),
    (
        "--max-age --min-age --max-size --min-size",
        Missing(
            "files are chosen only by name, so pipe the names into 'fluvial sync SOURCE --to TARGET --no-delete \
             --include-from -', from `find SOURCE -type f -mtime -1 -printf '/%P\\n'` (or -size +1M) or from `rclone lsf \
             -R --files-only --max-age 1d SOURCE | sed 's,^,/,'`; put a backslash before [, * and ? in names",
        ),
    ),
    ("--max-depth", Missing("--exclude '/*/*' leaves out what is below the first level")),
    ("--backup-dir --suffix", Missing("'fluvial protect SOURCE --to TARGET' keeps earlier versions")),
    ("--header-upload", Is("--header")),
    (
        "--content-type --cache-control --content-encoding --content-disposition --content-language",
        Missing("write it as a header, such as --header 'Cache-Control: max-age=3600'"),
    ),
    (
        "--metadata-set --tagging --tags",
        Missing("write --header 'x-amz-meta-NAME: VALUE', or --header 'x-amz-tagging: KEY=VALUE&KEY=VALUE'"),
    ),
    ("--log-file", Missing("redirect the output; 'fluvial op report NAME' lists the files that were left out")),
    ("--config", Missing(NO_REMOTES)),
];
