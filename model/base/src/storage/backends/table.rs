//! The rows of the table of backends. `docs/reference/backends.md` says what each option means.

use super::capabilities::{Capabilities, ContentTags};
use super::providers;
use super::row::{
    Api, Authority, Backend, BackendOption, BucketRule, DefaultServer, ENVIRONMENT_DIGEST_OPTION, ENVIRONMENT_OPTION,
    OtherOptions, Permissions, Secrecy, Store, Writes,
};
use crate::storage::headers;

/// Every backend, in the order in which messages list them.
pub const ALL: &[Backend] = &[FILE, S3, OSS, GS, AZBLOB, ABFS, COS, OBS, SFTP, HF, WEBHDFS, HTTP, HTTPS, PVC];

/// The option of an S3 source with the URL of the SQS queue that has its notifications.
pub const QUEUE_OPTION: &str = "sqs_queue";
/// The option that gives a source which is a single file another name in its dataset.
pub const FILE_NAME_OPTION: &str = "file_name";
/// The name that stands for all of AWS's regional S3 endpoints, because its bucket names are global.
pub(crate) const AWS_SERVER: &str = "amazonaws.com";
pub(crate) const GOOGLE_SERVER: &str = "storage.googleapis.com";
pub(crate) const AZURE_DOMAIN: &str = ".blob.core.windows.net";

/// An option that is not secret and does not affect which server is used.
const fn plain(name: &'static str) -> BackendOption {
    BackendOption { name, secrecy: Secrecy::None, chooses_server: false }
}

/// An option that decides which server gets the requests, or which server is trusted.
const fn server(name: &'static str) -> BackendOption {
    BackendOption { chooses_server: true, ..plain(name) }
}

/// An option that must come from a Secret in the locations of its own backend.
const fn secret(name: &'static str) -> BackendOption {
    BackendOption { secrecy: Secrecy::InBackend, ..plain(name) }
}

/// An option that must come from a Secret in a location of any scheme.
///
/// Use this only for an option name that is already secret everywhere. Stored mounts of external engines may have any
/// other name as a plain option, and would become invalid.
const fn secret_everywhere(name: &'static str) -> BackendOption {
    BackendOption { secrecy: Secrecy::Everywhere, ..plain(name) }
}

const TLS: &[BackendOption] = &[server("ca_file"), server("ca_cert")];
const ENVIRONMENT: &[BackendOption] = &[secret(ENVIRONMENT_OPTION), server(ENVIRONMENT_DIGEST_OPTION)];
const ROLES: &[BackendOption] = &[
    plain("credentials"),
    plain("profile"),
    plain("role_arn"),
    plain("external_id"),
    plain("role_session_name"),
    server("sts_endpoint"),
];
const S3_PROTOCOL: &[BackendOption] = &[
    server("endpoint"),
    server("region"),
    server("enable_virtual_host_style"),
    server("force_path_style"),
    plain("enable_request_payer"),
    secret_everywhere("access_key_id"),
    secret_everywhere("secret_access_key"),
    secret_everywhere("session_token"),
    plain("acl"),
    plain("server_side_encryption"),
    plain("server_side_encryption_aws_kms_key_id"),
    secret("sse_customer_key"),
    plain("storage_class"),
    plain(headers::OPTION),
    plain("metadata"),
    plain(FILE_NAME_OPTION),
];

/// Refuses unknown options except these, which may be meant for an external engine or, through `sharedOptions`, for a
/// dataset's other mounts.
const FOR_OTHERS: OtherOptions = OtherOptions::RefusedExcept(&[
    "bucket",
    "storage",
    "metaurl",
    "path_style",
    "allow_anonymous",
    "skip_unsupported",
    "user_name",
    "delegation",
    "username",
    "password",
    "token",
    "host_key",
    "private_key",
    "private_key_passphrase",
    "endpoint",
    "region",
    "access_key_id",
    "secret_access_key",
    "session_token",
]);

const BUCKET: BucketRule = BucketRule { term: "bucket", punctuation: ".-", allows_double_hyphen: true };
const CONTAINER: BucketRule = BucketRule { term: "container", punctuation: "-", allows_double_hyphen: false };

/// A directory of the agent's machine.
pub const FILE: Backend = Backend {
    scheme: "file",
    aliases: &["local"],
    form: "file:///DIR",
    authority: Authority::None,
    writes: Writes::Ranges,
    capabilities: Capabilities { content_tags: ContentTags::All, is_local: true, ..Capabilities::TREE },
    option_groups: &[&[plain("skip_unsupported"), plain(FILE_NAME_OPTION)]],
    other_options: OtherOptions::Ignored,
    is_shared_with_engines: false,
    store: None,
};

/// A PersistentVolumeClaim in the dataset's namespace.
pub const PVC: Backend = Backend {
    scheme: "pvc",
    aliases: &[],
    form: "pvc://CLAIM/DIR",
    authority: Authority::Claim,
    writes: Writes::Nothing,
    ..FILE
};

/// Amazon S3, and stores with its protocol.
pub const S3: Backend = Backend {
    scheme: "s3",
    aliases: &["minio", "s3a"],
    form: "s3://BUCKET/PREFIX",
    authority: Authority::Bucket(BUCKET),
    writes: Writes::Ranges,
    capabilities: Capabilities { content_tags: ContentTags::Md5, ..Capabilities::OBJECTS },
    option_groups: &[S3_PROTOCOL, ROLES, TLS, &[server(QUEUE_OPTION)], ENVIRONMENT],
    other_options: FOR_OTHERS,
    is_shared_with_engines: false,
    store: Some(Store {
        api: Api::S3 { vendor_domain: None },
        provider: providers::AWS,
        engine_schemes: &["s3", "s3a", "s3n"],
        default_server: DefaultServer::Host(AWS_SERVER),
        permissions: Permissions::S3,
        finds_uploads: true,
        restores_in_place: false,
        proves_copies: true,
    }),
};

/// Tencent Cloud Object Storage, through the S3 protocol.
pub const COS: Backend = Backend {
    scheme: "cos",
    aliases: &[],
    form: "cos://BUCKET/PREFIX",
    writes: Writes::Files,
    option_groups: &[S3_PROTOCOL, TLS],
    is_shared_with_engines: true,
    store: Some(Store {
        api: Api::S3 { vendor_domain: Some(".myqcloud.com") },
        provider: providers::TENCENT,
        engine_schemes: &["cos", "cosn"],
        default_server: DefaultServer::Regional,
        permissions: Permissions::LikeS3,
        finds_uploads: true,
        restores_in_place: false,
        proves_copies: true,
    }),
    ..S3
};

/// Huawei Object Storage Service, through the S3 protocol.
pub const OBS: Backend = Backend {
    scheme: "obs",
    form: "obs://BUCKET/PREFIX",
    is_shared_with_engines: true,
    store: Some(Store {
        api: Api::S3 { vendor_domain: Some(".myhuaweicloud.com") },
        provider: providers::HUAWEI,
        engine_schemes: &["obs"],
        default_server: DefaultServer::Regional,
        permissions: Permissions::LikeS3,
        finds_uploads: true,
        restores_in_place: false,
        proves_copies: true,
    }),
    ..COS
};

/// Alibaba Cloud Object Storage Service.
pub const OSS: Backend = Backend {
    scheme: "oss",
    aliases: &[],
    form: "oss://BUCKET/PREFIX",
    authority: Authority::Bucket(BucketRule { punctuation: "-", ..BUCKET }),
    writes: Writes::Files,
    capabilities: S3.capabilities,
    option_groups: &[
        &[
            server("endpoint"),
            server("region"),
            server("addressing_style"),
            secret_everywhere("access_key_id"),
            secret_everywhere("access_key_secret"),
            secret_everywhere("security_token"),
            plain("storage_class"),
            plain(headers::OPTION),
            plain("metadata"),
        ],
        ROLES,
        TLS,
        ENVIRONMENT,
    ],
    other_options: OtherOptions::Refused,
    is_shared_with_engines: false,
    store: Some(Store {
        api: Api::Oss,
        provider: providers::ALIBABA,
        engine_schemes: &["oss"],
        default_server: DefaultServer::Regional,
        permissions: Permissions::Alibaba,
        finds_uploads: true,
        restores_in_place: false,
        proves_copies: true,
    }),
};

/// Google Cloud Storage.
pub const GS: Backend = Backend {
    scheme: "gs",
    aliases: &[],
    form: "gs://BUCKET/PREFIX",
    authority: Authority::Bucket(BucketRule { punctuation: "._-", ..BUCKET }),
    writes: Writes::Files,
    capabilities: Capabilities::OBJECTS,
    option_groups: &[
        &[
            server("endpoint"),
            secret_everywhere("credential"),
            secret_everywhere("token"),
            plain("credentials"),
            plain("impersonate_service_account"),
            plain("user_project"),
            secret("sse_customer_key"),
            plain("storage_class"),
            plain(headers::OPTION),
            plain("metadata"),
        ],
        TLS,
        ENVIRONMENT,
    ],
    other_options: OtherOptions::Refused,
    is_shared_with_engines: false,
    store: Some(Store {
        api: Api::Gcs,
        provider: providers::GOOGLE,
        engine_schemes: &["gs", "gcs"],
        default_server: DefaultServer::Host(GOOGLE_SERVER),
        permissions: Permissions::Google,
        finds_uploads: true,
        restores_in_place: false,
        proves_copies: true,
    }),
};

/// Azure Blob Storage.
pub const AZBLOB: Backend = Backend {
    scheme: "azblob",
    aliases: &["az"],
    form: "azblob://CONTAINER/PREFIX",
    authority: Authority::Bucket(CONTAINER),
    writes: Writes::Files,
    capabilities: Capabilities::OBJECTS,
    option_groups: &[
        &[
            server("endpoint"),
            server("account_name"),
            secret_everywhere("account_key"),
            secret_everywhere("sas_token"),
            BackendOption { chooses_server: true, ..secret("connection_string") },
            plain("credentials"),
            plain("tenant_id"),
            plain("client_id"),
            secret_everywhere("client_secret"),
            server("authority_host"),
            secret("sse_customer_key"),
            plain("storage_class"),
            plain(headers::OPTION),
            plain("metadata"),
        ],
        TLS,
        ENVIRONMENT,
    ],
    other_options: OtherOptions::Refused,
    is_shared_with_engines: false,
    store: Some(Store {
        api: Api::AzureBlob,
        provider: providers::AZURE,
        engine_schemes: &["abfss", "abfs", "wasbs", "wasb"],
        default_server: DefaultServer::OfAccount(AZURE_DOMAIN),
        permissions: Permissions::Azure,
        finds_uploads: false,
        restores_in_place: true,
        proves_copies: false,
    }),
};

/// Azure Blob Storage as Hadoop and fsspec spell it. As there, `abfs` uses TLS too.
pub const ABFS: Backend = Backend {
    scheme: "abfss",
    aliases: &["abfs"],
    form: "abfss://CONTAINER@ACCOUNT.dfs.core.windows.net/PREFIX",
    authority: Authority::BucketAtHost(CONTAINER),
    is_shared_with_engines: true,
    ..AZBLOB
};

/// A directory of an SSH server.
pub const SFTP: Backend = Backend {
    scheme: "sftp",
    aliases: &[],
    form: "sftp://USER@HOST:PORT/DIR",
    authority: Authority::UserAtHost,
    writes: Writes::Files,
    capabilities: Capabilities { has_whole_seconds: true, ..Capabilities::TREE },
    option_groups: &[&[
        server("host_key"),
        plain("username"),
        secret("private_key"),
        secret("private_key_passphrase"),
        secret_everywhere("password"),
        plain("skip_unsupported"),
        plain(FILE_NAME_OPTION),
    ]],
    other_options: FOR_OTHERS,
    is_shared_with_engines: true,
    store: None,
};

/// A repository of the Hugging Face Hub.
pub const HF: Backend = Backend {
    scheme: "hf",
    aliases: &[],
    form: "hf://[datasets/]OWNER/NAME[@REVISION]/DIR",
    authority: Authority::Repository,
    writes: Writes::Nothing,
    capabilities: Capabilities { content_tags: ContentTags::All, ..Capabilities::TREE },
    option_groups: &[&[server("endpoint"), secret_everywhere("token")], TLS],
    other_options: FOR_OTHERS,
    is_shared_with_engines: true,
    store: None,
};

/// HDFS, through its REST interface.
pub const WEBHDFS: Backend = Backend {
    scheme: "webhdfs",
    aliases: &[],
    form: "webhdfs://HOST:PORT/DIR",
    authority: Authority::Host,
    writes: Writes::Nothing,
    capabilities: Capabilities::TREE,
    option_groups: &[&[server("endpoint"), plain("user_name"), secret_everywhere("delegation")], TLS],
    other_options: OtherOptions::Ignored,
    is_shared_with_engines: false,
    store: None,
};

/// A file or the index pages of a web server.
pub const HTTPS: Backend = Backend {
    scheme: "https",
    aliases: &[],
    form: "https://HOST/PATH",
    authority: Authority::WebHost,
    writes: Writes::Nothing,
    capabilities: Capabilities::TREE,
    option_groups: &[&[plain("username"), secret_everywhere("password"), secret_everywhere("token")], TLS],
    other_options: OtherOptions::Ignored,
    is_shared_with_engines: false,
    store: None,
};

/// [`HTTPS`] without TLS.
pub const HTTP: Backend = Backend { scheme: "http", form: "http://HOST/PATH", ..HTTPS };
