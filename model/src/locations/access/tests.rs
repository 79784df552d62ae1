//! Tests which options and which cloud identity the source and the target of a command get.

use fluvial_base::storage::command_environment;

use super::*;

const KEYS: &str = "AWS_ACCESS_KEY_ID=hidden AWS_SECRET_ACCESS_KEY=hidden";

fn map(text: &str) -> BTreeMap<String, String> {
    let pairs = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

fn request(options: &str, variables: &str) -> LocationRequest {
    LocationRequest { options: map(options), environment: SecretValues(map(variables)), ..LocationRequest::default() }
}

/// Resolves the options of a command's source and target. `schemes` has the source's URI scheme, optionally followed by
/// a space and the target's.
fn resolve(schemes: &str, options: &str, variables: &str, is_own_fleet: bool) -> Result<Vec<End>, String> {
    let uri = |scheme| Uri::parse(&format!("{scheme}://{}data", if scheme == "file" { "/" } else { "" })).unwrap();
    let uris: Vec<_> = [Side::Source, Side::Target].into_iter().zip(schemes.split_whitespace().map(uri)).collect();
    ends(&request(options, variables), &uris, is_own_fleet)
}

/// Formats the options that would be stored for `end`: plain ones as `NAME=VALUE`, and secret ones as `[NAME]`.
fn stored(mut end: End) -> String {
    end.settle(BTreeMap::new());
    end.options.remove(command_environment::DIGEST_OPTION);
    let plain = end.options.iter().map(|(name, value)| format!("{name}={value}"));
    plain.chain(end.secrets.0.keys().map(|name| format!("[{name}]"))).collect::<Vec<_>>().join(" ")
}

#[test]
fn each_end_gets_the_options_that_it_uses() {
    for (schemes, options, source, target) in [
        ("s3 az", "profile=p account_name=a", "credentials=agent profile=p", "account_name=a credentials=agent"),
        (
            "s3 az",
            "endpoint=a.blob.core.windows.net",
            "credentials=agent",
            "credentials=agent endpoint=a.blob.core.windows.net",
        ),
        ("s3 gs", "endpoint=e token=t", "credentials=agent endpoint=e", "[token]"),
        ("s3 gs", "source.endpoint=e endpoint=f token=t", "credentials=agent endpoint=e", "endpoint=f [token]"),
        ("s3 s3", "region=r target.region_name=q", "credentials=agent region=r", "credentials=agent region=q"),
        ("s3 s3", "storage_class=C", "credentials=agent", "credentials=agent storage_class=C"),
        ("s3 s3", "allow_anonymous=true access-key=k", "allow_anonymous=true", "[access_key_id]"),
        ("gs az", "allow_anonymous=true", "", "credentials=agent"),
        ("file az", "allow_anonymous=true skip_unsupported=true", "skip_unsupported=true", ""),
        ("file s3", "allow_anonymous=false sse_customer_key=k", "", "credentials=agent [sse_customer_key]"),
    ] {
        let found: Vec<_> = resolve(schemes, options, "", false).unwrap().into_iter().map(stored).collect();
        assert_eq!(found, [source, target], "{schemes}: {options}");
    }
}

#[test]
fn an_option_without_an_effect_is_refused() {
    for (schemes, options, expected) in [
        ("file s3", "nonsense=hidden", "the target s3://data takes endpoint, region"),
        ("s3 file", "storage_class=C", "the target file:///data takes no options"),
        ("file s3", "source.region=r", "takes skip_unsupported"),
        ("s3", "target.region=r", "fluvial storage set"),
        ("s3", "fs.s3a.anything=1", "no effect"),
        ("s3", "command_environment=hidden", "no effect"),
        ("s3", "command_environment_digest=1", "no effect"),
        ("s3", "endpoint=https://u:hidden@host", "has a password"),
        ("file s3", "target.endpoint_url=u:hidden@host", "has a password"),
        ("s3", "allow_anonymous=yes", "true or false"),
        ("s3", "allow_anonymous=true role_arn=r", "not signed"),
        ("s3", "allow_anonymous=true profile=p", "`endpoint`"),
        ("s3", "credentials=agent access_key_id=hidden", "leave out keys"),
    ] {
        let refusal = resolve(schemes, options, "", false).unwrap_err();
        assert!(refusal.contains(expected) && !refusal.contains("hidden"), "{options}: {refusal}");
    }
}

#[test]
fn the_environment_gives_an_identity_only_on_the_own_fleet() {
    const OWN: &str = "credentials=agent [command_environment]";
    let temporary = format!("{KEYS} AWS_SESSION_TOKEN=hidden");
    let all_keys = "[access_key_id] [secret_access_key] [session_token]";
    for (scheme, options, variables, expected, identity, expires) in [
        ("s3", "", KEYS, "[access_key_id] [secret_access_key]", "this command's keys", false),
        ("s3", "", &temporary, all_keys, "this command's keys", true),
        ("s3", "profile=p", &temporary, "credentials=agent profile=p [command_environment]", "profile p", false),
        ("s3", "allow_anonymous=true", &temporary, "allow_anonymous=true", "no credentials", false),
        ("s3", "", "AWS_PROFILE=p", OWN, "profile p", false),
        ("s3", "credentials=agent", "HOME=/home", "credentials=agent", "the agent's identity", false),
        ("gs", "", &temporary, OWN, "your default credentials", false),
        ("az", "", "AZURE_STORAGE_SAS_TOKEN=hidden", OWN, "the credentials in AZURE_STORAGE_SAS_TOKEN", true),
        ("cos", "", KEYS, "", "no credentials", false),
    ] {
        let end = resolve(scheme, options, variables, true).unwrap().remove(0);
        assert_eq!((end.identity().as_str(), end.has_expiring_keys()), (identity, expires), "{options} {variables}");
        assert_eq!(stored(end), expected, "{options} {variables}");
        assert!(resolve(scheme, options, variables, false).unwrap()[0].secrets.0.is_empty());
    }
}

#[test]
fn options_come_before_variables() {
    for (options, variables, expected) in [
        ("", "AWS_ENDPOINT_URL=e AWS_ENDPOINT_URL_S3=f", Some("f")),
        ("endpoint_url=x", "AWS_ENDPOINT_URL=e", Some("x")),
        ("", "AWS_ENDPOINT_URL=e AWS_IGNORE_CONFIGURED_ENDPOINT_URLS=True", None),
    ] {
        assert_eq!(
            resolve("s3", options, variables, false).unwrap()[0].options.get("endpoint").map(String::as_str),
            expected
        );
        assert_eq!(is_explicit(&request(options, variables), Side::Source, "endpoint"), !options.is_empty());
    }
}

#[test]
fn the_same_file_is_the_same_identity_in_every_directory() {
    let of = |variables| resolve("s3", "", variables, true).unwrap();
    assert_eq!(of("PWD=/a AWS_CONFIG_FILE=./live"), of("PWD=/b AWS_CONFIG_FILE=/a/live AZURE_STORAGE_KEY=k"));
    assert_ne!(of("PWD=/a AWS_CONFIG_FILE=live"), of("PWD=/b AWS_CONFIG_FILE=live"));
}
