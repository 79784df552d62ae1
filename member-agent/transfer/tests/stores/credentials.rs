//! Tests every source of cloud credentials against fake token services: their precedence, their failures and their
//! cache.

use std::time::Duration;

use fluvial_base::storage::command_environment::{self, DIGEST_OPTION};
use fluvial_stores::access::credentials::{Account, Cloud, Signed};
use fluvial_stores::access::location::Location;
use fluvial_stores::error::TransferError;
use serde_json::{Value, json};

use crate::support::tokens::{PROOF, Tokens};
use crate::support::*;

const AGENT: &str = "credentials=agent";
const AZURE: &str = "credentials=agent account_name=account";
const OSS: &str = "credentials=agent region=cn-hangzhou";
const APPLICATION: &str = "AZURE_TENANT_ID=tenant AZURE_CLIENT_ID=client";
const WEB_IDENTITY: &str = "AWS_ROLE_ARN=arn AWS_WEB_IDENTITY_TOKEN_FILE=$HOME/proof";
const CONTAINER: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI=$URL/container \
    AWS_CONTAINER_AUTHORIZATION_TOKEN=stale AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=$HOME/proof";
const OIDC: &str =
    "ALIBABA_CLOUD_ROLE_ARN=arn ALIBABA_CLOUD_OIDC_PROVIDER_ARN=p ALIBABA_CLOUD_OIDC_TOKEN_FILE=$HOME/proof";

/// An agent's machine. Variables and options are words of the form `name=value`; `$HOME` and `$URL` are expanded.
struct Machine {
    cloud: Cloud,
    home: tempfile::TempDir,
    tokens: Tokens,
    variables: String,
}

impl Machine {
    fn new(cloud: Cloud) -> Self {
        let home = tempfile::tempdir().unwrap();
        let tokens = Tokens::start(Duration::from_hours(1));
        let machine = Self { cloud, home, tokens, variables: "HOME=$HOME PATH=$HOME:/usr/bin:/bin".to_owned() };
        machine.write("proof", format!("{PROOF}\n"));
        machine
    }

    fn expand(&self, text: &str) -> String {
        text.replace("$HOME", self.home.path().to_str().unwrap()).replace("$URL", &self.tokens.url)
    }

    fn write(&self, path: &str, text: impl ToString) -> &Self {
        write(self.home.path(), path, self.expand(&text.to_string()).as_bytes(), 0o600, 1);
        self
    }

    fn set(&mut self, variables: &str) -> &Self {
        self.variables = format!("{} {variables}", self.variables);
        self
    }

    fn location(&self, options: &str) -> Location {
        let pairs = |text: &str| -> Vec<_> {
            let words = text.split_whitespace().map(|word| word.split_once('=').unwrap());
            words.map(|(name, value)| (name.to_owned(), self.expand(value))).collect()
        };
        Location {
            options: pairs(options).into_iter().collect(),
            environment: self.tokens.variables().into_iter().chain(pairs(&self.variables)).collect(),
            ..agent_location("store://bucket")
        }
    }

    /// Returns the location that an agent receives for a user's command, with the command's environment `variables`
    /// attached.
    fn of_command(&self, uri: &str, options: &str, variables: Value) -> Location {
        let mut location = Location { uri: uri.to_owned(), ..self.location(options) };
        let variables = self.expand(&variables.to_string());
        location.options.insert(DIGEST_OPTION.into(), command_environment::digest(&variables));
        location.secrets.insert(command_environment::OPTION.into(), variables.into());
        location
    }

    fn open(&self, options: &str) -> Result<Account, TransferError> {
        Account::open(&self.location(options), self.cloud, BUCKET)
    }

    async fn signs(&self, options: &str, expected: &str) {
        let (request, _) = sign(&self.open(options).unwrap()).await.unwrap();
        assert!(request.contains(expected), "{expected}: {request}");
    }

    async fn fails(&self, options: &str, expected: &str) -> TransferError {
        let error = async { sign(&self.open(options)?).await }.await.err().expect(expected);
        assert!(error.to_string().contains(expected) && !error.to_string().contains("hidden"), "{expected}: {error}");
        error
    }

    /// Returns the value of `field` in the last request that a fake token service received.
    fn last(&self, field: &str) -> String {
        self.tokens.state().asked.last().unwrap()[field].clone()
    }
}

/// Signs a request without sending it, and returns its URI and header values.
async fn sign(account: &Account) -> Result<(String, Signed), TransferError> {
    let (mut head, ()) = http::Request::get(format!("{}/bucket/a", account.endpoint)).body(()).unwrap().into_parts();
    let signed = account.signer.sign("read", &mut head).await?;
    let values: Vec<_> = head.headers.values().map(|value| value.to_str().unwrap()).collect();
    Ok((format!("{} {}", head.uri, values.join(" ")), signed))
}

// The mock services check the form of requests, but not their signatures. Only AssumeRole and TLS are tested against
// MinIO.
#[tokio::test]
async fn each_aws_source_comes_before_the_last() {
    let mut machine = Machine::new(Cloud::Aws);
    machine.signs(AGENT, "ec2-1").await;
    machine.set(CONTAINER).signs(AGENT, "container-2").await;
    machine.write(".aws/credentials", "[default]\naws_access_key_id=FILE\naws_secret_access_key=s");
    machine.signs(AGENT, "Credential=FILE/").await;
    machine.set(WEB_IDENTITY).signs(AGENT, "web-3").await;
    machine.set("AWS_ACCESS_KEY_ID=VARIABLE AWS_SECRET_ACCESS_KEY=s").signs(AGENT, "Credential=VARIABLE/").await;
    machine.signs("credentials=agent profile=default", "Credential=FILE/").await;
    machine.signs("credentials=agent role_arn=arn external_id=ours", "role-4").await;
    assert_eq!(machine.last("ExternalId"), "ours");
    machine.signs("access_key_id=STORED secret_access_key=s role_arn=arn sts_endpoint=$URL", "role-5").await;
    assert!(machine.last("authorization").contains("Credential=STORED/"));
}

#[tokio::test]
async fn aws_profiles_assume_roles_and_run_programs() {
    let machine = Machine::new(Cloud::Aws);
    machine.write("my keys", json!({ "Version": 1, "AccessKeyId": "PROCESS", "SecretAccessKey": "s" }));
    let login = format!(".aws/sso/cache/{}.json", reqsign_core::hash::hex_sha1(b"work"));
    machine.write(&login, json!({ "accessToken": PROOF, "expiresAt": "2999-01-01T00:00:00Z" }));
    machine.write(
        ".aws/config",
        "[profile process]\ncredential_process = cat \"$HOME/my keys\"\n\
         [profile web]\nrole_arn = a\nweb_identity_token_file = $HOME/proof\n\
         [profile chain]\nrole_arn = b\nsource_profile = web\n\
         [profile own]\nrole_arn = c\nsource_profile = own\naws_access_key_id = k\naws_secret_access_key = s\n\
         [profile instance]\nrole_arn = d\ncredential_source = Ec2InstanceMetadata\n\
         [profile sso]\nsso_session = work\nsso_account_id = 1\nsso_role_name = r\n[sso-session work]\nsso_region = r\n\
         [profile circle]\nrole_arn = e\nsource_profile = circle\n\
         [profile failing]\ncredential_process = sh -c 'echo hidden; echo hidden >&2; exit 3'\n\
         [profile garbled]\ncredential_process = echo hidden\n[profile empty]",
    );
    for (profile, expected) in
        [("process", "=PROCESS/"), ("chain", "role-2"), ("own", "role-3"), ("instance", "role-5"), ("sso", "sso-6")]
    {
        machine.signs(&format!("{AGENT} profile={profile}"), expected).await;
    }
    for (profile, expected) in
        [("circle", "in a circle"), ("failing", "status: 3"), ("garbled", "JSON"), ("empty", "has no keys")]
    {
        machine.fails(&format!("{AGENT} profile={profile}"), expected).await;
    }
}

#[test]
fn endpoints_come_from_options_then_variables_then_profiles() {
    let mut machine = Machine::new(Cloud::Aws);
    machine.write(
        ".aws/config",
        "[default]\nregion = eu-west-1\n[profile a]\nendpoint_url = https://a.test\n\
         [profile b]\nendpoint_url = https://a.test\nservices = s\n[services s]\ns3 =\n  endpoint_url = https://b.test",
    );
    for (cloud, variable, expected) in [
        (Cloud::Aws, "", "https://s3.eu-west-1.amazonaws.com"),
        (Cloud::Aws, "AWS_REGION=us-west-2", "https://s3.us-west-2.amazonaws.com"),
        (Cloud::Aws, "AWS_PROFILE=a", "https://a.test"),
        (Cloud::Aws, "AWS_PROFILE=b", "https://b.test"),
        (Cloud::Aws, "AWS_ENDPOINT_URL=http://c.test/", "http://c.test"),
        (Cloud::Aws, "AWS_ENDPOINT_URL_S3=http://d.test", "http://d.test"),
        (Cloud::Google, "STORAGE_EMULATOR_HOST=e.test:1", "http://e.test:1"),
        (Cloud::Azure, "AZURE_STORAGE_ACCOUNT=f", "https://f.blob.core.windows.net"),
        (Cloud::Azure, "AZURE_STORAGE_CONNECTION_STRING=AccountName=g;EndpointSuffix=test;", "https://g.blob.test"),
        (
            Cloud::Alibaba,
            "OSS_ENDPOINT=oss-cn-beijing-internal.aliyuncs.com",
            "https://oss-cn-beijing-internal.aliyuncs.com",
        ),
    ] {
        machine.cloud = cloud;
        assert_eq!(machine.set(variable).open(AGENT).unwrap().endpoint, expected);
        assert_eq!(machine.open("credentials=agent endpoint=own.test").unwrap().endpoint, "https://own.test");
        assert!(machine.open("").ok().is_none_or(|account| account.endpoint != expected));
    }
    assert_eq!(machine.open(AGENT).unwrap().region.unwrap(), "cn-beijing");
}

// The names of these endpoints are those that botocore gives.
//
// The settings apply to S3 and STS, unless an address is set. A shared fleet does not get these variables from a
// command.
#[test]
fn aws_settings_choose_fips_dual_stack_and_sovereign_endpoints() {
    let mut machine = Machine::new(Cloud::Aws);
    machine.write(
        ".aws/config",
        "[profile fips]\nuse_fips_endpoint = true\n[profile dual]\ns3 =\n  use_dualstack_endpoint = true",
    );
    for (options, expected) in [
        ("region=us-east-2 profile=fips", "s3-fips.us-east-2.amazonaws.com"),
        ("region=eu-west-1 profile=dual", "s3.dualstack.eu-west-1.amazonaws.com"),
        ("region=eusc-de-east-1", "s3.eusc-de-east-1.amazonaws.eu"),
        ("endpoint=own.test profile=fips", "own.test"),
    ] {
        assert_eq!(machine.open(&format!("{AGENT} {options}")).unwrap().endpoint, format!("https://{expected}"));
    }
    assert!(machine.open("credentials=agent region=cn-north-1 profile=fips").is_err());
    let both = machine.set("AWS_USE_FIPS_ENDPOINT=true").open("credentials=agent region=us-gov-west-1 profile=dual");
    assert_eq!(both.unwrap().endpoint, "https://s3-fips.dualstack.us-gov-west-1.amazonaws.com");
}

#[tokio::test]
async fn r2_is_not_given_the_region_of_aws() {
    let mut machine = Machine::new(Cloud::Aws);
    machine.set("AWS_REGION=eu-west-1 AWS_ACCESS_KEY_ID=k AWS_SECRET_ACCESS_KEY=s");
    machine.signs("credentials=agent endpoint=account.r2.cloudflarestorage.com", "/auto/s3/").await;
    machine.signs("credentials=agent endpoint=account.eu.r2.cloudflarestorage.com region=us-west-2", "/auto/s3/").await;
    machine.signs("credentials=agent endpoint=own.test", "/eu-west-1/s3/").await;
}

#[tokio::test]
async fn a_google_login_that_has_ended_names_the_command_that_renews_it() {
    let machine = Machine::new(Cloud::Google);
    let user = json!({
        "type": "authorized_user", "client_id": "c", "client_secret": "s", "refresh_token": PROOF, "token_uri": "$URL/token",
    });
    machine.write(".config/gcloud/application_default_credentials.json", user);
    machine.tokens.state().failure = Some(("400 Bad Request".into(), json!({ "error": "invalid_grant" }).to_string()));
    machine.fails(AGENT, "invalid_grant; run `gcloud auth application-default login`").await;
}

#[tokio::test]
async fn the_azure_cli_is_asked_for_the_tenant_that_the_option_names() {
    let mut machine = Machine::new(Cloud::Azure);
    // The fake `az` returns its last argument as the token. `install` creates it, because executing a file that this
    // process has just written can fail with `ETXTBSY` when another thread forks.
    let script = r#"for last; do :; done; echo "{\"accessToken\": \"$last\", \"tokenType\": \"Bearer\", \"expires_on\": 4000000000}""#;
    machine.write("script", format!("#!/bin/sh\n{script}\n"));
    let installed = std::process::Command::new("install").args(["script", "az"]).current_dir(&machine.home).status();
    assert!(installed.unwrap().success());
    machine.set("AZURE_TOKEN_CREDENTIALS=dev").signs(AZURE, "Bearer json").await;
    machine.signs(&format!("{AZURE} tenant_id=partner"), "Bearer partner").await;
}

fn external_account(source: Value) -> Value {
    json!({
        "type": "external_account",
        "audience": "pool",
        "subject_token_type": "urn:ietf:params:oauth:token-type:jwt",
        "token_url": "$URL/token",
        "credential_source": source,
    })
}

// `STORAGE_EMULATOR_HOST` changes the address of the store, which still gets a token.
// `CLOUDSDK_API_ENDPOINT_OVERRIDES_IAMCREDENTIALS` changes that of the impersonation service, and a credential file's
// `token_uri` that of the token service.
//
// The secret option `credential` accepts only the type `service_account`, because other types can name files and
// programs on the agent's machine.
#[tokio::test]
async fn google_takes_every_type_of_file_from_the_agent_and_only_keys_from_users() {
    let mut machine = Machine::new(Cloud::Google);
    machine.signs(AGENT, "Bearer gce-1").await;
    let user = json!({
        "type": "authorized_user", "client_id": "c", "client_secret": "s", "refresh_token": PROOF, "token_uri": "$URL/token",
    });
    machine.write(".config/gcloud/application_default_credentials.json", &user).signs(AGENT, "Bearer user-2").await;
    machine.signs("credentials=agent impersonate_service_account=a@b.test", "Bearer impersonated-4").await;
    assert_eq!(machine.last("path"), "/v1/projects/-/serviceAccounts/a@b.test:generateAccessToken");

    machine.set("GOOGLE_APPLICATION_CREDENTIALS=$HOME/file GOOGLE_EXTERNAL_ACCOUNT_ALLOW_EXECUTABLES=1");
    let kind = "urn:ietf:params:oauth:token-type:jwt";
    machine.write("output", json!({ "version": 1, "success": true, "token_type": kind, "id_token": PROOF }));
    let (_, private) = self_signed(machine.home.path());
    let key =
        json!({ "type": "service_account", "client_email": "a@b", "private_key": private, "token_uri": "$URL/token" });
    let impersonating = |mut file: Value| {
        file["service_account_impersonation_url"] = "$URL/v1/projects/-/serviceAccounts/a@b:generateAccessToken".into();
        file
    };
    let by_url = json!({ "url": "$URL/subject", "format": { "type": "json", "subject_token_field_name": "value" } });
    let in_aws = json!({
        "environment_id": "aws1",
        "url": "$URL/latest/meta-data/iam/security-credentials",
        "region_url": "$URL/latest/meta-data/placement/availability-zone",
        "imdsv2_session_token_url": "$URL/latest/api/token",
        "regional_cred_verification_url": "https://sts.{region}.test?Action=GetCallerIdentity&Version=2011-06-15",
    });
    for (file, expected) in [
        (external_account(json!({ "file": "$HOME/proof" })), "federated-"),
        (external_account(json!({ "executable": { "command": "cat $HOME/output" } })), "federated-"),
        (external_account(in_aws), "aws-"),
        (impersonating(external_account(by_url)), "impersonated-"),
        (impersonating(json!({ "type": "impersonated_service_account", "source_credentials": user })), "impersonated-"),
        (key, "key-"),
    ] {
        machine.write("file", &file).signs(AGENT, expected).await;
        let mut stored = machine.location("");
        let before = machine.tokens.state().asked.len();
        stored.secrets.insert("credential".into(), machine.expand(&file.to_string()).into());
        for _ in 0..3 {
            let signed = async { sign(&Account::open(&stored, Cloud::Google, BUCKET)?).await }.await;
            assert_eq!(signed.is_ok(), expected == "key-");
        }
        assert_eq!(machine.tokens.state().asked.len() - before, usize::from(expected == "key-"));
    }
}

// The options `tenant_id` and `client_id` make the agent skip the connection string, the account key and the SAS token.
// In `AZURE_TOKEN_CREDENTIALS`, `dev` allows only `az login`, `prod` all sources from the service principal on except
// that, and a name such as `WorkloadIdentityCredential` only that source.
#[tokio::test]
async fn each_azure_source_comes_before_the_last() {
    let mut machine = Machine::new(Cloud::Azure);
    machine.signs(&format!("{AZURE} client_id=assigned"), "Bearer vm-1").await;
    assert_eq!(machine.last("client_id"), "assigned");
    machine.set("IDENTITY_ENDPOINT=$URL/app IDENTITY_HEADER=hidden-proof").signs(AZURE, "Bearer app-2").await;
    machine.set(APPLICATION);
    machine.set("AZURE_FEDERATED_TOKEN_FILE=$HOME/proof").signs(AZURE, "Bearer workload-3").await;
    let (certificate, key) = self_signed(machine.home.path());
    machine.write("both", certificate + &key);
    machine.set("AZURE_CLIENT_CERTIFICATE_PATH=$HOME/both").signs(AZURE, "Bearer certificate-4").await;
    machine.set("AZURE_CLIENT_SECRET=hidden-proof").signs(AZURE, "Bearer principal-5").await;
    machine.set("AZURE_STORAGE_SAS_TOKEN=?sig=1").signs(AZURE, "/a?sig=1").await;
    machine.set("AZURE_STORAGE_KEY=a2V5").signs(AZURE, "SharedKey account:").await;
    machine.set("AZURE_STORAGE_CONNECTION_STRING=AccountName=account;SharedAccessSignature=sig=2");
    machine.signs(AZURE, "/a?sig=2").await;
    machine.signs("credentials=agent account_name=other", "Bearer principal-").await;
    machine.signs("connection_string=UseDevelopmentStorage=true", "SharedKey devstoreaccount1:").await;
    let stored = "account_name=a tenant_id=tenant client_id=c authority_host=$URL client_secret=";
    machine.signs(&format!("{stored}{PROOF}"), "Bearer principal-").await;
    machine.fails(&format!("{stored}wrong"), "Azure service principal").await;
    // Make `az` a program that always fails. It is a symlink, because executing a script that this process has just
    // written can fail with `ETXTBSY` when another thread forks.
    std::os::unix::fs::symlink("/bin/false", machine.home.path().join("az")).unwrap();
    machine
        .set("AZURE_TOKEN_CREDENTIALS=dev")
        .fails("credentials=agent account_name=other", "Azure CLI: az ended")
        .await;
}

#[tokio::test]
async fn each_alibaba_source_comes_before_the_last() {
    let mut machine = Machine::new(Cloud::Alibaba);
    machine.signs(OSS, "ecs-1").await;
    machine.set("ALIBABA_CLOUD_CREDENTIALS_URI=$URL/uri").signs(OSS, "uri-2").await;
    machine.write(".alibabacloud/credentials", "[default]\ntype=access_key\naccess_key_id=FILE\naccess_key_secret=s");
    machine.signs(OSS, "Credential=FILE/").await;
    let chained = json!({ "name": "a", "mode": "ChainableRamRoleArn", "source_profile": "b", "ram_role_arn": "arn" });
    let config = json!({ "current": "a", "profiles": [chained, { "name": "b", "mode": "EcsRamRole" }] });
    machine.write(".aliyun/config.json", config).signs(OSS, "ram-4").await;
    assert_eq!(machine.last("SecurityToken"), "ecs-3");
    machine.set(OIDC).signs(OSS, "oidc-5").await;
    machine
        .set("ALIBABA_CLOUD_ACCESS_KEY_ID=VARIABLE ALIBABA_CLOUD_ACCESS_KEY_SECRET=s")
        .signs(OSS, "=VARIABLE/")
        .await;
    let stored = "region=r access_key_id=STORED access_key_secret=s role_arn=arn external_id=ours sts_endpoint=$URL";
    machine.signs(stored, "ram-6").await;
    assert_eq!([machine.last("AccessKeyId"), machine.last("ExternalId")], ["STORED", "ours"]);
}

// Errors give a token service's status and error code, but never its message or a credential program's output.
#[tokio::test]
async fn a_broken_source_is_named_and_no_other_is_tried() {
    let workload = format!("{APPLICATION} AZURE_FEDERATED_TOKEN_FILE=$HOME/proof");
    for (cloud, options, variables, expected) in [
        (Cloud::Aws, AGENT, "AWS_ACCESS_KEY_ID=hidden", "without `AWS_SECRET_ACCESS_KEY`"),
        (Cloud::Aws, AGENT, "AWS_PROFILE=typo", "\"typo\" is in neither"),
        (Cloud::Aws, AGENT, WEB_IDENTITY, "AWS web identity"),
        (Cloud::Aws, AGENT, CONTAINER, "AWS container credentials"),
        (Cloud::Aws, AGENT, "AWS_EC2_METADATA_DISABLED=True", "no identity"),
        (Cloud::Aws, AGENT, "AWS_EC2_METADATA_DISABLED=true", "--no-sign-request"),
        (Cloud::Google, AGENT, "GOOGLE_APPLICATION_CREDENTIALS=$HOME/proof", "proof does not exist"),
        (Cloud::Azure, AZURE, &workload, "Azure workload identity"),
        (Cloud::Azure, AZURE, "AZURE_CLIENT_SECRET=hidden", "without `AZURE_TENANT_ID`"),
        (Cloud::Azure, AZURE, "AZURE_STORAGE_CONNECTION_STRING=hidden", "AZURE_STORAGE_CONNECTION_STRING"),
        (Cloud::Alibaba, OSS, OIDC, "Alibaba Cloud OIDC role"),
    ] {
        let mut machine = Machine::new(cloud);
        std::fs::remove_file(machine.home.path().join("proof")).unwrap();
        let error = machine.set(variables).fails(options, expected).await;
        assert!(matches!(error, TransferError::CredentialsRefused { .. }), "{error}");
        assert!(machine.open(&options.replace(AGENT, "")).unwrap().signer.is_anonymous());
        assert!(machine.tokens.state().asked.is_empty());
    }
}

#[test]
fn options_can_neither_borrow_the_identity_nor_change_the_host() {
    for (cloud, options) in [
        (Cloud::Aws, "profile=default"),
        (Cloud::Aws, "role_arn=arn"),
        (Cloud::Aws, "credentials=Agent"),
        (Cloud::Aws, "credentials=agent access_key_id=k secret_access_key=s"),
        (Cloud::Aws, "credentials=agent region=other.test/"),
        (Cloud::Aws, "ca_file=$HOME/proof"),
        (Cloud::Google, "impersonate_service_account=a@b"),
        (Cloud::Google, "credentials=agent impersonate_service_account=a/../b"),
        (Cloud::Azure, "account_name=a client_id=c"),
        (Cloud::Azure, "credentials=agent account_name=other.test#"),
        (Cloud::Alibaba, "region=r role_arn=arn"),
        (Cloud::Alibaba, "credentials=agent region=a@other.test"),
    ] {
        assert!(matches!(Machine::new(cloud).open(options), Err(TransferError::BadLocation { .. })), "{options}");
    }
    let mut location = Machine::new(Cloud::Aws).location("");
    assert!(Account::open(&location, Cloud::Aws, "other.test\\").is_err());
    location.secrets.insert("credentials".into(), "agent".into());
    assert!(Account::open(&location, Cloud::Aws, BUCKET).is_err());
}

// An outage of a token service is silence, throttling, or the status 408, 410, 429 or 5xx. A request for a token times
// out after 10 s, and a credential program after 60 s. Redirects are not followed, and token requests over plain HTTP
// never go through a proxy.
#[tokio::test]
async fn a_failed_exchange_is_transient_unless_it_was_refused_and_follows_no_redirect() {
    let elsewhere = Tokens::start(Duration::ZERO);
    let moved = format!("307 Moved\r\nlocation: {}/", elsewhere.url);
    for (cloud, options) in [(Cloud::Aws, AGENT), (Cloud::Google, AGENT), (Cloud::Azure, AZURE), (Cloud::Alibaba, OSS)]
    {
        for (status, body, expected, is_transient) in [
            ("503 Busy", "hidden proof", "503", true),
            ("200 OK", "hidden", "", true),
            ("400 Bad", r#"{"error":"invalid_grant","error_description":"hidden"}"#, "invalid_grant", false),
            (&moved, "", "307", false),
        ] {
            let machine = Machine::new(cloud);
            machine.tokens.state().failure = Some((status.to_owned(), body.to_owned()));
            assert_eq!(machine.fails(options, expected).await.is_transient(), is_transient, "{cloud:?} {status}");
        }
    }
    assert!(elsewhere.state().asked.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn backends_share_one_exchange_for_a_token_of_a_minute_and_one_after_its_refusal() {
    let machine = Machine { tokens: Tokens::start(Duration::from_mins(1)), ..Machine::new(Cloud::Google) };
    let accounts: Vec<_> = (0..50).map(|_| machine.open(AGENT).unwrap()).collect();
    let first = futures::future::try_join_all(accounts.iter().map(sign)).await.unwrap();
    assert_eq!(machine.tokens.state().asked.len(), 1);
    for (account, (_, signed)) in accounts.iter().zip(&first) {
        assert!(account.signer.refused(signed));
        assert!(sign(account).await.unwrap().0.ends_with("gce-2"));
    }
}

// A token is renewed five minutes before it expires, or halfway through its lifetime if that is later, and at once if
// the store refuses it. Each renewal reads the credential files again. Each mount has its own token.
#[tokio::test]
async fn a_token_in_use_is_renewed_without_a_refusal() {
    let machine = Machine { tokens: Tokens::start(Duration::from_secs(1)), ..Machine::new(Cloud::Google) };
    let account = machine.open(AGENT).unwrap();
    let renewed = async {
        while sign(&account).await.unwrap().0.ends_with("gce-1") {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_mins(1), renewed).await.unwrap();
}

// For an identity other than keys, the secret option `command_environment` holds that cloud's variables, `HOME` and
// `PATH`. They must match the option `command_environment_digest`, so editing the Secret cannot make the agent run
// another program. Only the clusters of `fluvial up` open such a location. A credential program gets those variables,
// none of another cloud, and otherwise the fleet's own. The credential files that the variables name are protected, and
// so never copied, from the first use of the location until the fleet stops.
#[tokio::test]
async fn a_command_brings_its_own_identity_and_stays_with_its_server() {
    let mut machine = Machine::new(Cloud::Aws);
    machine.set("AWS_ACCESS_KEY_ID=AGENT AWS_SECRET_ACCESS_KEY=s AWS_ENDPOINT_URL=http://agent.test");
    let profile = "[default]\ncredential_process = cat $HOME/keys\n";
    machine.write("config", profile);
    let mut location = machine.of_command("s3://bucket", AGENT, json!({ "AWS_CONFIG_FILE": "$HOME/config" }));
    for key in ["FIRST", "ROTATED"] {
        machine.write("keys", json!({ "Version": 1, "AccessKeyId": key, "SecretAccessKey": "s" }));
        let settings = location.settings().await.unwrap();
        location.options.extend(settings);
        let (request, _) = sign(&Account::open(&location, Cloud::Aws, BUCKET).unwrap()).await.unwrap();
        assert!(request.contains(&format!("Credential={key}/")), "{request}");
    }
    machine.write("config", format!("{profile}endpoint_url = http://later.test"));
    assert_eq!(Account::open(&location, Cloud::Aws, BUCKET).unwrap().endpoint, "https://s3.us-east-1.amazonaws.com");

    location.secrets.insert(command_environment::OPTION.into(), "{}".into());
    assert!(Account::open(&location, Cloud::Aws, BUCKET).is_err(), "the Secret was edited");
    location.secrets.clear();
    assert!(Account::open(&location, Cloud::Aws, BUCKET).is_err(), "the agent's own identity must not step in");
}

// A profile's endpoint, region and CA bundle also apply to other keys, and to unsigned requests.
#[tokio::test]
async fn the_settings_of_a_command_become_options() {
    const KEYS: &str = "access_key_id=k secret_access_key=s";
    let machine = Machine::new(Cloud::Aws);
    let (certificate, _) = self_signed(machine.home.path());
    machine.write("ca", &certificate);
    machine.write(".aws/config", "[profile p]\nendpoint_url = https://p.test\nregion = auto\nca_bundle = $HOME/ca");
    let of_profile = json!({ "endpoint": "https://p.test", "region": "auto", "ca_cert": certificate.trim() });
    let of_instance = json!({ "endpoint": "https://s3.eu-west-1.amazonaws.com", "region": "eu-west-1" });
    let of_account = json!({ "endpoint": "https://a.blob.core.windows.net", "account_name": "a" });
    for (uri, options, variables, expected) in [
        ("s3://bucket", KEYS, json!({}), &json!({})),
        ("s3://bucket", KEYS, json!({ "AWS_PROFILE": "p" }), &of_profile),
        ("s3://bucket", "", json!({ "AWS_PROFILE": "p" }), &of_profile),
        ("s3://bucket", AGENT, json!({ "AWS_EC2_METADATA_SERVICE_ENDPOINT": "$URL" }), &of_instance),
        ("gs://bucket", AGENT, json!({ "STORAGE_EMULATOR_HOST": "g.test" }), &json!({ "endpoint": "http://g.test" })),
        ("azblob://bucket", AGENT, json!({ "AZURE_STORAGE_CONNECTION_STRING": "AccountName=a" }), &of_account),
        ("azblob://bucket", "connection_string=AccountName=a", json!({}), &of_account),
        ("azblob://bucket", "", json!({ "AZURE_STORAGE_ACCOUNT": "a" }), &of_account),
    ] {
        let found = machine.of_command(uri, options, variables).settings().await.unwrap();
        assert_eq!(json!(found), *expected, "{uri} {options}");
    }
}

#[tokio::test]
async fn an_expired_sso_token_is_refreshed_and_saved() {
    for refresh_token in [PROOF, "hidden-revoked"] {
        let machine = Machine::new(Cloud::Aws);
        let profile =
            "[default]\nsso_session = work\nsso_account_id = 1\nsso_role_name = r\n[sso-session work]\nsso_region = r";
        let cache = format!(".aws/sso/cache/{}.json", reqsign_core::hash::hex_sha1(b"work"));
        let token = json!({
            "accessToken": "old", "expiresAt": "2020-01-01T00:00:00Z",
            "clientId": "c", "clientSecret": PROOF, "refreshToken": refresh_token,
        });
        machine.write(".aws/config", profile).write(&cache, token);
        if refresh_token == PROOF {
            machine.signs(AGENT, "sso-1").await;
            let saved = std::fs::read_to_string(machine.home.path().join(cache)).unwrap();
            assert!(saved.contains("replaced") && saved.contains("clientSecret"), "{saved}");
        } else {
            machine.fails(AGENT, "run `aws sso login`").await;
        }
    }
}

#[tokio::test]
async fn the_session_of_aws_login_is_read_through_the_aws_cli() {
    let mut machine = Machine::new(Cloud::Aws);
    machine.write("keys", json!({ "Version": 1, "AccessKeyId": "LOGIN", "SecretAccessKey": "s" }));
    machine.write(".aws/config", "[default]\nlogin_session = arn:aws:iam::1:user/ann");
    // The fake `aws` is a symlink to bash, which finds the script `configure` on the PATH. Executing a script that this
    // process has just written can fail with `ETXTBSY` when another thread forks.
    std::os::unix::fs::symlink("/bin/bash", machine.home.path().join("aws")).unwrap();
    machine
        .write("configure", r#"test "$*" = "export-credentials --profile default --format process" && cat $HOME/keys"#);
    machine.set("AWS_PROFILE=default").signs(AGENT, "Credential=LOGIN/").await;
}
