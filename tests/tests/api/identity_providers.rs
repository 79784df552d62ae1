//! OpenID Connect tokens in kubeconfigs, including key rotation and provider outages.

use std::fs;
use std::io::Read as _;
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use fluvial_tests::federation::{Api, DEADLINE, Federation, Up};
use fluvial_tests::servers::issuer::{Issuer, unix_now};
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

/// The administrator's kubeconfig with a bearer token in place of the certificate.
fn bearer(admin: &Api, token: &str) -> Api {
    let text = fs::read_to_string(&admin.kubeconfig).unwrap();
    let mut config: Value = serde_yaml_ng::from_str(&text).unwrap();
    config["users"][0]["user"] = json!({ "token": token });
    let kubeconfig = admin.kubeconfig.with_file_name("bearer.kubeconfig");
    fs::write(&kubeconfig, config.to_string()).unwrap();
    Api { kubeconfig }
}

// An IdentityProvider's tokens must have the right signature, issuer, audience and time, with 30 s of skew. Known keys
// keep working while the provider is down. Users and groups are named `PROVIDER:NAME` by default, and never begin with
// `system:`.
// Promise: security/oidc
#[test]
fn oidc_token_grants_its_users_roles() {
    let up = Up::start(1, &["a"]);
    let mut issuer = Issuer::start(&up.folder().join("issuer"));
    let claims = |changes: Value| {
        let mut claims = json!({
            "iss": issuer.url, "aud": "fluvial", "sub": "ann", "groups": ["vision"], "exp": unix_now() + 600,
        });
        for (claim, value) in changes.as_object().unwrap() {
            claims[claim] = value.clone();
        }
        claims
    };
    let whole = claims(json!({}));
    let me = |token: &str| bearer(&up.api, token).kubectl(&["auth", "whoami"]);
    assert!(me(&issuer.token("one", &whole)).is_err(), "no identity provider is configured yet");

    let ca = issuer.ca.lines().map(|line| format!("    {line}\n")).collect::<String>();
    let provider = format!(
        "apiVersion: fluvial.io/v1alpha1\nkind: IdentityProvider\nmetadata: {{name: corp}}\nspec:\n  issuer: {}\n  \
         audiences: [fluvial]\n  caBundle: |\n{ca}",
        issuer.url
    );
    up.api.apply(&provider).unwrap();
    wait_for(DEADLINE, "the provider to take effect", || me(&issuer.token("one", &whole)));
    let output = me(&issuer.token("one", &whole)).unwrap();
    assert!(output.contains("corp:ann") && output.contains("corp:vision"), "{output}");

    // Permissions come from roles bound to the provider's group claim.
    let ann = || bearer(&up.api, &issuer.token("one", &whole));
    assert!(ann().kubectl(&["get", "datasets"]).unwrap_err().contains("corp:ann"));
    up.api
        .kubectl(&["create", "rolebinding", "r", "--clusterrole=view", "--group=corp:vision", "-n", "default"])
        .unwrap();
    wait_for(DEADLINE, "the role to take effect", || ann().kubectl(&["get", "datasets"]));

    // A token may refer to an external list of its groups (`_claim_names`). It is accepted without the groups, and a
    // refusal then explains that they were left out.
    for (claim, is_warned) in [("groups", true), ("address", false)] {
        let token = issuer.token("one", &claims(json!({ "groups": null, "_claim_names": { claim: "src1" } })));
        let refusal = bearer(&up.api, &token).kubectl(&["get", "datasets"]).unwrap_err();
        assert!(refusal.contains("corp:ann"), "{refusal}");
        assert_eq!(refusal.contains("left your groups out"), is_warned, "{refusal}");
    }

    // Tokens that are for another audience, expired or tampered with are refused.
    for (changes, what) in [
        (json!({ "aud": "elsewhere" }), "another audience"),
        (json!({ "exp": unix_now() - 60 }), "over"),
        (json!({ "nbf": unix_now() + 600 }), "not yet"),
        (json!({ "iss": "https://other.invalid" }), "another issuer"),
    ] {
        assert!(me(&issuer.token("one", &claims(changes))).is_err(), "{what}");
    }
    let token = issuer.token("one", &whole);
    let (head, signature) = token.rsplit_once('.').unwrap();
    let (header, _) = head.split_once('.').unwrap();
    let other = issuer.token("one", &claims(json!({ "sub": "bob" })));
    let body = other.split('.').nth(1).unwrap();
    assert!(me(&format!("{header}.{body}.{signature}")).is_err(), "the signature is for a different payload");
    let unsigned = "eyJhbGciOiJub25lIiwidHlwIjoiSldUIn0";
    assert!(me(&format!("{unsigned}.{body}.")).is_err(), "no signature");

    // A new key is accepted once published; cached keys work during a provider outage.
    issuer.make_key("two");
    assert!(me(&issuer.token("two", &whole)).is_err(), "not published");
    issuer.publish(&["one", "two"]);
    wait_for(DEADLINE, "the new key to be accepted", || me(&issuer.token("two", &whole)));
    issuer.close();
    me(&issuer.token("two", &whole)).unwrap();
    issuer.open();

    // Deleting the provider invalidates its tokens.
    up.api.kubectl(&["delete", "identityproviders", "corp"]).unwrap();
    wait_for(DEADLINE, "the token to be rejected", || match me(&token) {
        Err(_) => Ok(()),
        Ok(output) => Err(output),
    });
}

// The hubs fetch the signing keys of IdentityProviders and ClusterIssuers from the issuer's URL. They use
// `HTTPS_PROXY`, except for their own machine and `NO_PROXY`, and connect directly if the proxy fails.
#[test]
fn keys_are_fetched_through_the_proxy_and_then_directly() {
    // This listener plays both the proxy and the provider, and hangs up after the first byte.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let first_bytes = Arc::new(Mutex::new(Vec::new()));
    let seen = first_bytes.clone();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut byte = [0];
            if stream.read_exact(&mut byte).is_ok() {
                seen.lock().unwrap().extend(byte);
            }
        }
    });
    let mut fleet = Federation::start(1, &[]);
    let variables = [("HTTPS_PROXY", format!("http://127.0.0.1:{port}")), ("NO_PROXY", "other.test".to_owned())];
    fleet.hub_environment.insert(1, variables.map(|(name, value)| (name.to_owned(), value)).to_vec());
    fleet.stop_hub(1);
    fleet.run_hub(1);
    let signer = Issuer::start(&fleet.folder().join("issuer"));
    let connect = b'C';
    let handshake = 0x16;
    // The IPv4-mapped address does not count as loopback. Only a kernel with IPv6 can reach it directly.
    for (name, host) in [("near", "127.0.0.1"), ("far", "[::ffff:127.0.0.1]")] {
        let issuer = format!("https://{host}:{port}");
        let provider = json!({
            "apiVersion": "fluvial.io/v1alpha1", "kind": "IdentityProvider", "metadata": { "name": name },
            "spec": { "issuer": issuer, "audiences": ["fluvial"] },
        });
        wait_for(DEADLINE, "the hub", || fleet.api.apply(&provider.to_string()));
        let user = bearer(&fleet.api, &signer.token("one", &json!({ "iss": issuer })));
        let mut expected = Vec::from_iter((name == "far").then_some(connect));
        expected.extend(TcpStream::connect(format!("{host}:{port}")).ok().map(|_| handshake));
        wait_for(DEADLINE, "the hub to ask for keys", || {
            user.kubectl(&["auth", "whoami"]).unwrap_err();
            let seen = first_bytes.lock().unwrap().clone();
            if seen.ends_with(&expected) { Ok(()) } else { Err(format!("{seen:?}")) }
        });
        assert_eq!(first_bytes.lock().unwrap().contains(&connect), name == "far");
    }
}
