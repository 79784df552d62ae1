//! The account of Azure Blob Storage: keys and connection strings as the Azure CLI reads them, then the identities of
//! Microsoft Entra in the order of `DefaultAzureCredential`.

// The options `tenant_id` and `client_id` override the corresponding variables, and `tenant_id` also chooses the tenant
// for `az login`. The option `authority_host` overrides `AZURE_AUTHORITY_HOST`.
//
// If a location names a different account, the agent ignores all `AZURE_STORAGE_*` variables for that location.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use reqsign_azure_storage::{
    ClientCertificateCredentialProvider, ClientSecretCredentialProvider, WorkloadIdentityCredentialProvider,
};
use serde_json::{Value, json};

use super::cache::{Provider, Source};
use super::credential::{Credential, Failure, Secret};
use super::host::{Host, form};
use super::settings::{Resolved, Settings, domain_of, plain, server_url, url_var};
use super::signer::Protocol;

const AUTHORITY: &str = "https://login.microsoftonline.com";
const METADATA: &str = "http://169.254.169.254";
const METADATA_PATH: &str = "/metadata/identity/oauth2/token";
const RESOURCE: &str = "https://storage.azure.com/";
const PUBLIC_SUFFIX: &str = "core.windows.net";
/// What `UseDevelopmentStorage=true` stands for: the emulator's account, whose key Microsoft publishes.
const EMULATOR: &str = "BlobEndpoint=http://127.0.0.1:10000/devstoreaccount1;AccountName=devstoreaccount1;\
    AccountKey=Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==";
const ADVICE: &str =
    "give it AZURE_STORAGE_CONNECTION_STRING, a service principal, a workload or managed identity, or run `az login`";

impl From<reqsign_azure_storage::Credential> for Credential {
    fn from(given: reqsign_azure_storage::Credential) -> Self {
        use reqsign_azure_storage::Credential::{BearerToken, SasToken, SharedKey};
        match given {
            BearerToken { token, expires_in } => Self::new(Secret::Bearer(token), expires_in),
            SasToken { token, expires_at } => Self::new(Secret::Sas(token), expires_at),
            SharedKey { account_name: account, account_key: key } => {
                Self::new(Secret::SharedKey { account, key }, None)
            }
        }
    }
}

/// What options, variables or a connection string say about a storage account.
#[derive(Default)]
struct Connection {
    account: Option<String>,
    endpoint: Option<String>,
    key: Option<String>,
    sas: Option<String>,
}

impl Connection {
    /// Parses a connection string, as Microsoft's page "Configure Azure Storage connection strings" describes it.
    fn parse(text: &str) -> Result<Self, Failure> {
        let pairs = text.split(';').map(str::trim).filter(|pair| !pair.is_empty());
        let pairs = pairs.map(|pair| pair.split_once('=').map(|(name, value)| (name.to_ascii_lowercase(), value)));
        let fields: Option<BTreeMap<_, _>> = pairs.collect();
        let fields = fields.ok_or_else(|| Failure::invalid("it must be `Name=value;Name=value`"))?;
        let get = |name: &str| fields.get(name).copied();
        if get("usedevelopmentstorage").is_some_and(|value| value.eq_ignore_ascii_case("true")) {
            return Self::parse(EMULATOR);
        }
        let address = match (get("blobendpoint"), get("accountname")) {
            (Some(url), _) => url.to_owned(),
            (None, Some(account)) => {
                format!(
                    "{}.blob.{}",
                    plain("AccountName", account, "-")?,
                    get("endpointsuffix").unwrap_or(PUBLIC_SUFFIX)
                )
            }
            (None, None) => return Err(Failure::invalid("it has neither `AccountName` nor `BlobEndpoint`")),
        };
        let endpoint = server_url("its endpoint", &address, get("defaultendpointsprotocol").unwrap_or("https"))?;
        let [account, key, sas] =
            ["accountname", "accountkey", "sharedaccesssignature"].map(|name| get(name).map(str::to_owned));
        Ok(Self { account, endpoint: Some(endpoint), key, sas })
    }

    /// Reads the account from the agent's environment. A connection string takes priority over the separate variables.
    fn of_agent(host: &Host) -> Result<Self, Failure> {
        const VARIABLE: &str = "AZURE_STORAGE_CONNECTION_STRING";
        if let Some(text) = host.var(VARIABLE) {
            return Self::parse(&text).map_err(|failure| Failure::refused(failure.why).of(VARIABLE));
        }
        Ok(Self {
            account: host.any_var(&["AZURE_STORAGE_ACCOUNT", "AZURE_STORAGE_ACCOUNT_NAME"]),
            endpoint: url_var(host, &["AZURE_STORAGE_SERVICE_ENDPOINT", "AZURE_STORAGE_ENDPOINT"], "https")?,
            key: host.any_var(&["AZURE_STORAGE_KEY", "AZURE_STORAGE_ACCOUNT_KEY"]),
            sas: host.var("AZURE_STORAGE_SAS_TOKEN"),
        })
    }

    /// The account as it was given, or as the endpoint's host names it.
    fn name(&self) -> Option<String> {
        let host = domain_of(self.endpoint.as_deref().unwrap_or_default());
        self.account.clone().or_else(|| {
            let (subdomain, _) = host.split_once(".blob.")?;
            subdomain.split('.').next().map(str::to_owned)
        })
    }

    /// Whether both connections name a storage account, and the names differ.
    fn is_other_account(&self, other: &Self) -> bool {
        self.name().zip(other.name()).is_some_and(|(one, other)| one != other)
    }
}

/// Finds the storage account, its endpoint and the source of credentials for a location in Azure Blob Storage.
pub(super) fn resolve(settings: &Settings<'_>) -> Result<Resolved, Failure> {
    settings.one_identity(&["account_key", "sas_token", "connection_string", "client_secret"])?;
    let [account, key, sas] = ["account_name", "account_key", "sas_token"].map(|name| settings.option(name));
    let explicit_connection = Connection { account, endpoint: settings.url("endpoint")?, key, sas };
    let default_connection = match settings.option("connection_string") {
        Some(text) => Connection::parse(&text).map_err(|failure| failure.of("`connection_string`"))?,
        // The agent's keys for one account are never sent to another.
        None => {
            let agent_connection = Connection::of_agent(&settings.host)?;
            if agent_connection.is_other_account(&explicit_connection) {
                Connection::default()
            } else {
                agent_connection
            }
        }
    };
    if default_connection.is_other_account(&explicit_connection) {
        return Err(Failure::invalid("`connection_string` is that of another account than the location names"));
    }
    let name = explicit_connection.name().or_else(|| default_connection.name());
    let endpoint = match (explicit_connection.endpoint.or(default_connection.endpoint), &name) {
        (Some(endpoint), _) => endpoint,
        (None, Some(name)) => format!("https://{}.blob.{PUBLIC_SUFFIX}", plain("account_name", name, "-")?),
        (None, None) => {
            return Err(Failure::invalid(
                "it names no storage account: set the option `account_name`, or the variable AZURE_STORAGE_ACCOUNT",
            ));
        }
    };
    // Choose the credentials. A client or tenant id selects a Microsoft Entra identity, so account keys and SAS tokens
    // are then ignored.
    let names_application = settings.option("client_id").or_else(|| settings.option("tenant_id")).is_some();
    let source = match (
        explicit_connection.key.or(default_connection.key),
        explicit_connection.sas.or(default_connection.sas),
    ) {
        _ if let Some(secret) = settings.option("client_secret") => {
            Some(Source::Renewed(service_principal(Application::of(settings, "client_secret")?, secret)))
        }
        (Some(key), _) if !names_application => {
            let account =
                name.clone().ok_or_else(|| Failure::invalid("`account_key` is given without `account_name`"))?;
            BASE64_STANDARD.decode(key.trim()).map_err(|_| Failure::invalid("`account_key` must be base64"))?;
            Some(Source::Fixed(Secret::SharedKey { account, key: key.trim().to_owned() }))
        }
        (_, Some(sas)) if !names_application => {
            Some(Source::Fixed(Secret::Sas(sas.trim().trim_start_matches('?').to_owned())))
        }
        _ if settings.is_agent() => Some(Source::Renewed(agent_provider(settings)?)),
        _ if names_application => {
            return Err(Failure::invalid("`client_id` and `tenant_id` need `client_secret` or `credentials=agent`"));
        }
        _ => None,
    };
    Ok(Resolved { endpoint, region: None, name, protocol: Protocol::Azure, source })
}

/// An application of Microsoft Entra.
#[derive(Clone, Hash)]
struct Application {
    authority: String,
    tenant: String,
    client: String,
}

impl Application {
    /// Reads the application's tenant and client ids from the options or, with the agent's identity, from variables.
    ///
    /// `proof` is the name of the setting with the application's credential; it appears only in error messages.
    fn of(settings: &Settings<'_>, proof: &str) -> Result<Self, Failure> {
        let need = |option: &str, variable: &str| match settings.option(option) {
            Some(value) => Ok(value),
            None if settings.is_agent() => settings.host.required_var(variable, proof),
            None => Err(Failure::invalid(format!("`{proof}` is given without `{option}`"))),
        };
        let authority =
            settings.url("authority_host")?.or(url_var(&settings.host, &["AZURE_AUTHORITY_HOST"], "https")?);
        Ok(Self {
            authority: authority.unwrap_or_else(|| AUTHORITY.to_owned()),
            tenant: plain("tenant_id", &need("tenant_id", "AZURE_TENANT_ID")?, "-.")?.to_owned(),
            client: need("client_id", "AZURE_CLIENT_ID")?,
        })
    }
}

/// Chooses the first Microsoft Entra identity that is configured on the agent's machine, among the kinds that
/// `AZURE_TOKEN_CREDENTIALS` allows.
fn agent_provider(settings: &Settings<'_>) -> Result<Provider, Failure> {
    let host = &settings.host;
    let tenant = settings.option("tenant_id");
    tenant.iter().try_for_each(|tenant| plain("tenant_id", tenant, "-.").map(drop))?;
    let cli_provider = azure_cli(tenant);
    let allowed_kind = host.var("AZURE_TOKEN_CREDENTIALS").map(|value| value.to_ascii_lowercase());
    let allows = |kind: &str| allowed_kind.as_deref().is_none_or(|allowed| allowed == "prod" || allowed == kind);
    if matches!(allowed_kind.as_deref(), Some("dev" | "azureclicredential")) {
        return Ok(cli_provider);
    }
    // First try the identities that a variable configures: each row has the kind, the variable and its provider.
    let variable_providers = [
        ("environmentcredential", "AZURE_CLIENT_SECRET", service_principal as fn(_, _) -> _),
        ("environmentcredential", "AZURE_CLIENT_CERTIFICATE_PATH", certificate),
        ("workloadidentitycredential", "AZURE_FEDERATED_TOKEN_FILE", workload_identity),
    ];
    for (kind, variable, provider) in variable_providers {
        if let Some(proof) = host.var(variable)
            && allows(kind)
        {
            return Ok(provider(Application::of(settings, variable)?, proof));
        }
    }
    if !allows("managedidentitycredential") {
        return Ok(Provider::none("AZURE_TOKEN_CREDENTIALS names no source that is configured"));
    }
    // Then try a managed identity: at a configured endpoint, or else at the default metadata service, with the login of
    // the Azure CLI as a fallback.
    let client_id = settings.option("client_id").or_else(|| host.var("AZURE_CLIENT_ID"));
    if let Some(url) = host.var("IDENTITY_ENDPOINT") {
        return Ok(managed_identity(url, Some(host.required_var("IDENTITY_HEADER", "IDENTITY_ENDPOINT")?), client_id));
    }
    if let Some(url) = url_var(host, &["AZURE_POD_IDENTITY_AUTHORITY_HOST", "AZURE_IMDS_ENDPOINT"], "http")? {
        return Ok(managed_identity(
            format!("{}{METADATA_PATH}", url.trim_end_matches(METADATA_PATH)),
            None,
            client_id,
        ));
    }
    let login_file = format!("{}/azureProfile.json", host.var("AZURE_CONFIG_DIR").as_deref().unwrap_or("~/.azure"));
    let uses_login = client_id.is_none() && allowed_kind.is_none() && host.read_if_present(&login_file)?.is_some();
    let fallback = if uses_login { cli_provider } else { Provider::none(ADVICE) };
    Ok(managed_identity(format!("{METADATA}{METADATA_PATH}"), None, client_id).unless_absent(fallback))
}

/// Returns a provider that gets a token from the Azure CLI, for the user of `az login`. `reqsign`'s provider is not
/// used, because it cannot name a tenant.
fn azure_cli(tenant: Option<String>) -> Provider {
    Provider::new("Azure CLI", tenant, |host, tenant| async move {
        let mut arguments = vec!["account", "get-access-token", "--resource", RESOURCE, "--output", "json"];
        arguments.extend(tenant.iter().flat_map(|tenant| ["--tenant", tenant]));
        let output = host.run("az", &arguments).await?;
        let answer: Value = serde_json::from_slice(&output).map_err(|_| Failure::malformed("JSON"))?;
        // Before version 2.54, the CLI prints the token's expiry only in local time.
        let local_end = answer["expiresOn"].as_str().and_then(|time| time.parse::<DateTime>().ok());
        let local_end = local_end.and_then(|time| TimeZone::system().to_timestamp(time).ok());
        let end = answer["expires_on"].as_i64().or(local_end.map(jiff::Timestamp::as_second));
        Credential::from_oauth(&json!({ "access_token": answer["accessToken"], "expires_on": end }))
    })
}

/// Returns a provider that signs in as `application` with a client secret.
fn service_principal(application: Application, secret: String) -> Provider {
    Provider::new("Azure service principal", (application, secret), |host, (app, secret)| async move {
        let provider = ClientSecretCredentialProvider::new().with_tenant_id(app.tenant).with_client_id(app.client);
        host.ask(provider.with_authority_host(app.authority).with_client_secret(secret)).await
    })
}

/// Returns a provider that signs in as `application` with the client certificate in `file`.
fn certificate(application: Application, file: String) -> Provider {
    Provider::new("Azure client certificate", (application, file), |host, (app, file)| async move {
        let provider =
            ClientCertificateCredentialProvider::new().with_tenant_id(&app.tenant).with_client_id(&app.client);
        let url = format!("{}/{}/oauth2/v2.0/token", app.authority, app.tenant);
        host.ask_at(Some(url), provider.with_certificate_path(&file)).await
    })
}

/// Returns a provider that signs in as `application` with the federated token in `file`.
fn workload_identity(application: Application, file: String) -> Provider {
    Provider::new("Azure workload identity", (application, file), |host, (app, file)| async move {
        let provider = WorkloadIdentityCredentialProvider::new().with_tenant_id(app.tenant).with_client_id(app.client);
        host.ask(provider.with_authority_host(app.authority).with_federated_token_file(file)).await
    })
}

/// Returns a provider that requests a managed identity's token from `url`.
///
/// `header` is the secret that App Service and Container Apps require, which `reqsign` does not support. It is `None`
/// on a virtual machine. `client` selects a user-assigned identity.
fn managed_identity(url: String, header: Option<String>, client: Option<String>) -> Provider {
    Provider::new("Azure managed identity", (url, header, client), |host, (url, header, client)| async move {
        let (version, name, value) = match &header {
            Some(secret) => ("2019-08-01", "x-identity-header", secret.as_str()),
            None => ("2018-02-01", "metadata", "true"),
        };
        let mut query = vec![("api-version", version), ("resource", RESOURCE)];
        query.extend(client.as_deref().map(|id| ("client_id", id)));
        let request = http::Request::get(format!("{url}?{}", form(query))).header(name, value);
        Credential::from_oauth(&host.json(request, String::new()).await?)
    })
}
