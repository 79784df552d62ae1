//! Opens the locations of object stores. [`Account`] resolves their endpoints and credentials.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};

use fluvial_base::manifest::path::RelativePath;
use fluvial_base::storage::backends::{self, Api};
use tokio::sync::OnceCell;

use super::Objects;
use super::azblob::Azure;
use super::client::Client;
use super::dialects::{self, Addressing, Dialect};
use super::gcs::Gcs;
use super::key_shapes::RawKeys;
use super::options::Options;
use super::route::Route;
use super::s3::S3;
use super::service::Service;
use crate::access::credentials::{Account, Cloud, s3_endpoints, selected_options};
use crate::access::location::Location;
use crate::access::protected;
use crate::backend::attributes::AttributeSupport;
use crate::backend::selector::Selector;
use crate::backend::skipped::SkipLog;
use crate::backend::transport::exchange::Connection;
use crate::error::TransferError;

/// The domains of Azure's clouds, the public one first.
const AZURE_DOMAINS: [&str; 3] = ["core.windows.net", "core.chinacloudapi.cn", "core.usgovcloudapi.net"];

impl Objects {
    /// Opens `s3://`, `cos://` or `obs://` followed by `rest`.
    pub fn s3(location: &Location, rest: &str) -> Result<Self, TransferError> {
        location.check_options().map_err(|why| location.bad(why))?;
        if rest.split('/').next().is_some_and(|bucket| bucket.ends_with("--x-s3")) {
            return Err(location.bad("directory buckets (S3 Express) are not supported; use a general purpose bucket"));
        }
        Self::new(location, client(location, rest, "s3://bucket/prefix", &dialects::S3)?, S3::new)
    }

    /// Lets a source name a single object: if nothing is below the prefix but an object has that name, the source is
    /// that one file.
    pub(crate) fn or_single_object(self) -> Self {
        Self { single: Some(AtomicBool::new(false)), ..self }
    }

    /// Opens `gs://` followed by `rest`.
    pub(crate) fn gcs(location: &Location, rest: &str) -> Result<Self, TransferError> {
        Self::new(location, client(location, rest, "gs://bucket/prefix", &dialects::GCS)?, Gcs::new)
    }

    /// Opens `oss://` followed by `rest`.
    pub(crate) fn oss(location: &Location, rest: &str) -> Result<Self, TransferError> {
        Self::new(location, client(location, rest, "oss://bucket/prefix", &dialects::OSS)?, S3::new)
    }

    /// Opens `azblob://`, `abfs://` or `abfss://` followed by `rest`.
    pub(crate) fn azblob(location: &Location, rest: &str) -> Result<Self, TransferError> {
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (location, rest) = match authority.split_once('@') {
            Some((container, host)) if location.uri.starts_with("abfs") => {
                (with_account(location, host)?, format!("{container}/{path}"))
            }
            _ => (location.clone(), rest.to_owned()),
        };
        Self::new(&location, client(&location, &rest, "azblob://container/prefix", &dialects::AZURE)?, Azure::new)
    }

    fn new<S: Service + 'static>(
        location: &Location,
        client: Arc<Client>,
        service: fn(Arc<Client>) -> S,
    ) -> Result<Self, TransferError> {
        Ok(Self {
            service: Box::new(service(client.clone())),
            dialect: client.dialect,
            client,
            compares: OnceCell::new(),
            without_copies: AtomicBool::new(false),
            failed_copies: Default::default(),
            failed_part_copies: Default::default(),
            prefers_crc: AtomicBool::new(false),
            single: None,
            file_name: location.file_name()?,
            has_listed_metadata: location.has_listed_metadata()?,
            charged_bytes: AtomicU64::new(0),
            listed_classes: Default::default(),
            raw_keys: RawKeys::new(&location.context),
            skipped: SkipLog::default(),
            selector: Selector::of(location)?,
        })
    }
}

impl Location {
    /// Resolves options such as `endpoint`, `region` and `account_name` from the variables and configuration files of
    /// the user's command. Options that the location has already are left out.
    ///
    /// Storing the result in the location pins it to its server, even if the files change later. The files are read
    /// now, and backends that are opened afterwards obtain new credentials.
    pub async fn settings(&self) -> Result<BTreeMap<String, String>, TransferError> {
        let (scheme, rest) = self.split()?;
        let Some(store) = backends::store(scheme) else { return Ok(BTreeMap::new()) };
        let cloud = match store.api {
            Api::S3 { .. } => Cloud::Aws,
            Api::Oss => Cloud::Alibaba,
            Api::Gcs => Cloud::Google,
            Api::AzureBlob => Cloud::Azure,
        };
        let location = match rest.split('/').next().and_then(|authority| authority.split_once('@')) {
            Some((_, host)) if cloud == Cloud::Azure => with_account(self, host)?,
            _ => self.clone(),
        };
        self.command_environment()?.iter().for_each(protected::add_identity);
        Box::pin(selected_options(&location, cloud)).await
    }
}

/// Whether the bucket goes into the host name.
fn is_virtual(location: &Location, addressing: Addressing, endpoint: &str, bucket: &str) -> Result<bool, &'static str> {
    match addressing {
        Addressing::ByS3Options => {
            let spellings = [("enable_virtual_host_style", "true"), ("force_path_style", "false")];
            let given = spellings.into_iter().find_map(|(option, yes)| Some(location.option(option)? == yes));
            Ok(given.unwrap_or(s3_endpoints::needs_virtual_host(endpoint, bucket)))
        }
        Addressing::ByStyleOption => match location.option("addressing_style").unwrap_or("virtual") {
            "path" => Ok(false),
            "cname" if location.option("endpoint").is_none() => {
                Err("`addressing_style=cname` needs the bucket's domain in the option `endpoint`")
            }
            "virtual" | "cname" => Ok(true),
            _ => Err("option `addressing_style` must be `virtual`, `path` or `cname`"),
        },
        Addressing::AlwaysPath => Ok(false),
    }
}

/// Returns the location with the `account_name` and `endpoint` that `host`, from an ABFS URI, implies. Requests go to
/// the Blob endpoint of the account, which serves the same data.
fn with_account(location: &Location, host: &str) -> Result<Location, TransferError> {
    let (account, domain) = host.split_once('.').unwrap_or((host, ""));
    let domain = domain.strip_prefix("dfs.").or_else(|| domain.strip_prefix("blob.")).unwrap_or_default();
    let has_endpoint = location.option("endpoint").or(location.option("connection_string")).is_some();
    let is_valid_account = !account.is_empty() && account.bytes().all(|byte| byte.is_ascii_alphanumeric());
    if !is_valid_account || !(has_endpoint || AZURE_DOMAINS.contains(&domain)) {
        return Err(location.bad(
            "it must be `abfss://container@account.dfs.core.windows.net/path`; another server needs the option `endpoint`",
        ));
    }
    if location.option("account_name").is_some_and(|account_option| account_option != account) {
        return Err(location.bad(format!("option `account_name` differs from the URI's account {account:?}")));
    }
    let mut location = location.clone();
    location.options.insert("account_name".to_owned(), account.to_owned());
    if !has_endpoint && domain != AZURE_DOMAINS[0] {
        location.options.insert("endpoint".to_owned(), format!("https://{account}.blob.{domain}"));
    }
    Ok(location)
}

/// Validates `rest`, which is `BUCKET/PREFIX`, and builds the client for it. `example` is the form of a valid URI, for
/// error messages.
fn client(
    location: &Location,
    rest: &str,
    example: &str,
    dialect: &'static Dialect,
) -> Result<Arc<Client>, TransferError> {
    let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    // The name may become part of a host name, and `..` in a path would lead to another bucket.
    if bucket.trim_matches('.').is_empty() || !bucket.chars().all(|c| c.is_ascii_alphanumeric() || "-_.$".contains(c)) {
        return Err(location.bad(format!("it must be `{example}`")));
    }
    let prefix = prefix.trim_end_matches('/');
    if !prefix.is_empty() {
        RelativePath::parse(prefix).map_err(|error| location.bad(error.to_string()))?;
    }
    if !dialect.has_padded_keys && prefix.trim_start() != prefix {
        return Err(location.bad("the prefix must not begin with white space"));
    }
    // Protect the credential files that the command's variables name, but only with the option `credentials`. The hub
    // checks who may use that option; without it, any user could make paths unusable.
    if location.options.contains_key("credentials") {
        location.command_environment()?.iter().for_each(protected::add_identity);
    }
    let account = Account::open(location, dialect.cloud, bucket)?;
    let name = location.redacted();
    let is_virtual =
        is_virtual(location, dialect.addressing, &account.endpoint, bucket).map_err(|why| location.bad(why))?;
    let route = Route::new(account, dialect.addressing, bucket, is_virtual).map(Arc::new);
    let route = route.ok_or_else(|| location.bad("the bucket and the endpoint do not form a URL"))?;
    Ok(Arc::new(Client {
        dialect,
        has_custom_domain: location.option("addressing_style") == Some("cname"),
        bucket: bucket.to_owned(),
        prefix: if prefix.is_empty() { String::new() } else { format!("{prefix}/") },
        options: Options::of(location, dialect, &route.account.endpoint)?,
        sends_crc: AtomicBool::new(dialect.negotiates_crc),
        refuses_quoted_etags: AtomicBool::new(false),
        may_omit_tag_count: AtomicBool::new(
            dialect.s3_api.as_ref().is_some_and(|api| api.may_omit_tag_count)
                && !s3_endpoints::is_aws(&route.account.endpoint),
        ),
        lists_by_markers: AtomicBool::new(false),
        lists_metadata: AtomicBool::new(false),
        support: AttributeSupport::new(&dialect.limits),
        connection: Connection::new(route.account.http.clone(), name.clone(), &location.context),
        checksum_probes: location.context.state(),
        current: Mutex::new(route.clone()),
        route,
        name,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::transport::exchange::Reply;

    #[test]
    fn abfs_uris_name_the_blob_endpoint_of_their_account() {
        let url = |rest: &str| {
            Objects::azblob(&Location::new(format!("abfss://{rest}")), rest)
                .ok()
                .map(|opened| opened.client.route.url.clone())
        };
        assert_eq!(url("c@acme.dfs.core.windows.net/a@b").unwrap(), "https://acme.blob.core.windows.net/c");
        assert_eq!(url("c@acme.dfs.core.chinacloudapi.cn").unwrap(), "https://acme.blob.core.chinacloudapi.cn/c");
        for wrong in ["c@acme.dfs.example.org/x", "c@a#b.dfs.core.windows.net", "@acme.dfs.core.windows.net"] {
            assert_eq!(url(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn an_oss_bucket_is_in_the_host() {
        let mut location = Location::new("oss://bucket/x");
        location.options.insert("endpoint".into(), "oss-cn-hangzhou-internal.aliyuncs.com/".into());
        let client = Objects::oss(&location, "bucket/x").unwrap().client;
        assert_eq!(client.route.url, "https://bucket.oss-cn-hangzhou-internal.aliyuncs.com");
        assert_eq!(client.route.account.region.as_deref(), Some("cn-hangzhou"));
    }

    #[test]
    fn a_dot_segment_is_not_a_bucket() {
        for rest in ["./other/x", "../other/x"] {
            assert!(Objects::s3(&Location::new(format!("s3://{rest}")), rest).is_err(), "{rest}");
        }
    }

    const FIPS: &str = "s3-fips.us-east-1.amazonaws.com";

    fn route(scheme: &str, options: &[(&str, &str)]) -> Arc<Route> {
        let mut location = Location::new(format!("{scheme}://b-1"));
        location.options.extend(options.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        Objects::s3(&location, "b-1").unwrap().client.route.clone()
    }

    #[test]
    fn the_bucket_is_in_the_host_where_the_store_or_an_option_wants_it() {
        let virtual_host = ("force_path_style", "false");
        for (route, expected) in [
            (route("cos", &[("region", "ap-beijing")]), "https://b-1.cos.ap-beijing.myqcloud.com"),
            (route("obs", &[("region", "cn-north-4")]), "https://b-1.obs.cn-north-4.myhuaweicloud.com"),
            (route("s3", &[("endpoint", "cos.ap-beijing.myqcloud.com")]), "https://b-1.cos.ap-beijing.myqcloud.com"),
            (route("s3", &[]), "https://s3.us-east-1.amazonaws.com/b-1"),
            (route("s3", &[("endpoint", FIPS)]), "https://b-1.s3-fips.us-east-1.amazonaws.com"),
            (route("s3", &[virtual_host]), "https://b-1.s3.us-east-1.amazonaws.com"),
            (route("s3", &[virtual_host, ("endpoint", "http://127.0.0.1:1")]), "http://127.0.0.1:1/b-1"),
        ] {
            assert_eq!(route.url.as_str(), expected);
        }
    }

    #[test]
    fn a_refusal_changes_the_host_only_within_the_store() {
        let aws = route("s3", &[]);
        let own = route("s3", &[("endpoint", "store.test")]);
        let fips = route("s3", &[("endpoint", FIPS)]);
        for (route, body, expected) in [
            (&fips, "<Region>us-west-2</Region>", Some("https://b-1.s3-fips.us-west-2.amazonaws.com")),
            (&own, "<Code>PathStyleDomainForbidden</Code>", Some("https://b-1.store.test")),
            (&own, "<Region>eu-west-1</Region>", Some("https://store.test/b-1")),
            (&aws, "<Region>eu-west-1</Region>", Some("https://s3.eu-west-1.amazonaws.com/b-1")),
            (&aws, "<Region>other.test/</Region><Endpoint>other.test</Endpoint>", None),
        ] {
            let reply = Reply {
                status: http::StatusCode::BAD_REQUEST,
                headers: http::HeaderMap::new(),
                body: body.into(),
                unread: None,
            };
            assert_eq!(route.corrected("b-1", &reply).as_ref().map(|route| route.url.as_str()), expected);
        }
    }
}
