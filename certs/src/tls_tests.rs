//! In-memory TLS handshakes that test which peers are accepted.

use std::io::{ErrorKind, Read as _, Write as _};

use rustls::{ClientConnection, ServerConnection};

use super::*;
use crate::identity::Identity;
use crate::reload::Reloadable;
use crate::revocation::Denied;
use crate::testing::{DAY, HUB_NAME, Site, cluster, hub, node, trust_domain, user};

/// The result of a connection on which the client tried to send a message.
#[derive(Debug)]
struct Outcome {
    client: Result<(), rustls::Error>,
    server: Result<(), rustls::Error>,
    /// The application bytes that reached the server.
    received: Vec<u8>,
    /// The certificates that the server presented to the client: its leaf and its authority.
    seen_by_client: Vec<CertificateDer<'static>>,
    seen_by_server: Vec<CertificateDer<'static>>,
    alpn: Option<Vec<u8>>,
    resumed: bool,
}

/// Runs a whole TLS connection in memory: the handshake, then one message from the client as soon as TLS allows it.
fn connect(client: Arc<ClientConfig>, server: Arc<ServerConfig>, name: &str) -> Outcome {
    let mut client = ClientConnection::new(client, name.to_owned().try_into().unwrap()).unwrap();
    let mut server = ServerConnection::new(server).unwrap();
    client.writer().write_all(b"token").unwrap();
    let mut client_end = Ok(());
    let mut server_end = Ok(());
    let mut received = Vec::new();
    // Pass TLS records back and forth until neither side has anything left to send. A handshake needs only a few
    // rounds.
    loop {
        let mut flight = Vec::new();
        while client.wants_write() {
            client.write_tls(&mut flight).unwrap();
        }
        let mut reply = Vec::new();
        let reported = flight.len();
        let mut rest = &flight[..];
        while !rest.is_empty() && server_end.is_ok() {
            server.read_tls(&mut rest).unwrap();
            server_end = server.process_new_packets().map(|_| ());
        }
        match server.reader().read_to_end(&mut received) {
            Ok(_) => {}
            Err(error) => assert!(matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::UnexpectedEof), "{error}"),
        }
        while server.wants_write() {
            server.write_tls(&mut reply).unwrap();
        }
        let answered = reply.len();
        let mut rest = &reply[..];
        while !rest.is_empty() && client_end.is_ok() {
            client.read_tls(&mut rest).unwrap();
            client_end = client.process_new_packets().map(|_| ());
        }
        if reported + answered == 0 {
            break;
        }
    }
    let owned = |chain: Option<&[CertificateDer<'static>]>| chain.map(<[_]>::to_vec).unwrap_or_default();
    Outcome {
        client: client_end,
        server: server_end,
        received,
        seen_by_client: owned(client.peer_certificates()),
        seen_by_server: owned(server.peer_certificates()),
        alpn: client.alpn_protocol().map(<[u8]>::to_vec),
        resumed: client.handshake_kind() == Some(rustls::HandshakeKind::Resumed),
    }
}

fn server(bundle: &Bundle) -> Arc<ServerConfig> {
    server_config(bundle).unwrap().into()
}

fn client(bundle: Option<&Bundle>, site: &Site) -> Arc<ClientConfig> {
    client_config(bundle, &[site.authority.certificate().clone()], &[ALPN_H2]).unwrap().into()
}

fn newcomer(pin: SpkiPin) -> Arc<ClientConfig> {
    pinned_client_config(pin, &[ALPN_H2]).unwrap().into()
}

fn refused(result: &Result<(), rustls::Error>) -> &CertificateError {
    match result {
        Err(rustls::Error::InvalidCertificate(error)) => error,
        other => panic!("expected a refused certificate, got {other:?}"),
    }
}

fn identity(chain: &[CertificateDer<'_>]) -> Identity {
    Identity::from_leaf(&chain[0], &trust_domain()).unwrap().identity
}

#[test]
fn hub_and_member_authenticate_each_other() {
    let site = Site::new();
    for caller in [cluster("a"), hub(2), user("ann", &["one", "two"])] {
        let outcome = connect(client(Some(&site.bundle(&caller)), &site), server(&site.bundle(&hub(1))), HUB_NAME);
        assert_eq!((&outcome.client, &outcome.server), (&Ok(()), &Ok(())));
        assert_eq!(outcome.received, b"token");
        assert_eq!(identity(&outcome.seen_by_client), hub(1));
        assert_eq!(identity(&outcome.seen_by_server), caller);
        assert_eq!(outcome.alpn.as_deref(), Some(ALPN_H2));
    }
}

#[test]
fn client_without_a_certificate_connects_anonymously() {
    let site = Site::new();
    let outcome = connect(client(None, &site), server(&site.bundle(&hub(1))), "127.0.0.1");
    assert_eq!((&outcome.client, &outcome.server), (&Ok(()), &Ok(())));
    assert_eq!((outcome.received.as_slice(), outcome.seen_by_server.len()), (&b"token"[..], 0));
}

#[test]
fn client_from_another_ca_is_rejected_before_any_data() {
    let site = Site::new();
    let other = Site::new();
    // The client trusts the hub's CA, but its own certificate comes from another CA, so the server refuses it.
    let outcome = connect(client(Some(&other.bundle(&cluster("a"))), &site), server(&site.bundle(&hub(1))), HUB_NAME);
    assert_eq!(refused(&outcome.server), &CertificateError::UnknownIssuer);
    assert_eq!(outcome.received, b"");
}

#[test]
fn expired_client_is_rejected_before_any_data() {
    let site = Site::new();
    let past = site.now.checked_sub(2 * DAY).unwrap();
    let expired = site.bundle_at(&cluster("a"), past);
    let outcome = connect(client(Some(&expired), &site), server(&site.bundle(&hub(1))), HUB_NAME);
    assert!(matches!(refused(&outcome.server), CertificateError::ExpiredContext { .. }));
    assert_eq!(outcome.received, b"");
}

#[test]
fn expired_hub_is_rejected_before_any_data() {
    let site = Site::new();
    let past = site.now.checked_sub(2 * DAY).unwrap();
    for client in [client(None, &site), newcomer(site.authority.spki_pin())] {
        let outcome = connect(client, server(&site.bundle_at(&hub(1), past)), HUB_NAME);
        assert!(matches!(refused(&outcome.client), CertificateError::ExpiredContext { .. }));
        assert_eq!(outcome.received, b"");
    }
}

#[test]
fn hub_with_wrong_ca_or_name_is_rejected_before_any_data() {
    let site = Site::new();
    let other = Site::new();
    let outcome = connect(client(None, &site), server(&other.bundle(&hub(1))), HUB_NAME);
    assert_eq!(refused(&outcome.client), &CertificateError::UnknownIssuer);
    assert_eq!(outcome.received, b"");

    let outcome = connect(client(None, &site), server(&site.bundle(&hub(1))), "other.example");
    assert!(matches!(refused(&outcome.client), CertificateError::NotValidForNameContext { .. }));
    assert_eq!(outcome.received, b"");
}

#[test]
fn a_member_or_a_user_cannot_pose_as_a_hub() {
    let site = Site::new();
    for impostor in [cluster("a"), user("ann", &[])] {
        for client in [client(None, &site), newcomer(site.authority.spki_pin())] {
            let outcome = connect(client, server(&site.bundle(&impostor)), HUB_NAME);
            refused(&outcome.client);
            assert_eq!(outcome.received, b"", "{impostor:?}");
        }
    }
}

#[test]
fn matching_pin_connects_and_yields_the_ca() {
    let site = Site::new();
    let pin = site.authority.spki_pin();
    let outcome = connect(newcomer(pin), server(&site.bundle(&hub(1))), HUB_NAME);
    assert_eq!((&outcome.client, &outcome.server), (&Ok(()), &Ok(())));
    assert_eq!(outcome.received, b"token");
    assert_eq!(pin.find_in(&outcome.seen_by_client).as_ref(), Some(site.authority.certificate()));
}

// Promise: security/join-token
#[test]
fn client_with_a_wrong_pin_sends_nothing() {
    let site = Site::new();
    let other = Site::new();
    let pin = other.authority.spki_pin();
    let outcome = connect(newcomer(pin), server(&site.bundle(&hub(1))), HUB_NAME);
    let CertificateError::Other(OtherError(reason)) = refused(&outcome.client) else {
        panic!("expected a pin mismatch, got {outcome:?}");
    };
    assert_eq!(reason.downcast_ref(), Some(&PinMismatch { pin }));
    assert_eq!(outcome.received, b"");
}

#[test]
fn pinned_ca_next_to_a_foreign_leaf_is_rejected() {
    let site = Site::new();
    let attacker = Site::new();
    let own = attacker.bundle(&hub(1));
    // The authority's certificate is public: the attacker sends it along, after a leaf that it did not sign.
    let chain = vec![own.chain()[0].clone(), site.authority.certificate().clone()];
    let config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(VERSIONS)
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(chain, own.key())
        .unwrap();
    let outcome = connect(newcomer(site.authority.spki_pin()), config.into(), HUB_NAME);
    assert_eq!(refused(&outcome.client), &CertificateError::UnknownIssuer);
    assert_eq!(outcome.received, b"");
}

#[test]
fn pinned_client_checks_the_server_name() {
    let site = Site::new();
    let outcome = connect(newcomer(site.authority.spki_pin()), server(&site.bundle(&hub(1))), "other.example");
    assert!(matches!(refused(&outcome.client), CertificateError::NotValidForNameContext { .. }));
    assert_eq!(outcome.received, b"");
}

#[test]
fn pinned_client_rejects_an_expired_ca() {
    let long_ago = jiff::Timestamp::now().checked_sub(11 * 365 * DAY).unwrap();
    let authority = crate::authority::Authority::generate(trust_domain(), long_ago).unwrap();
    let site = Site { authority, now: long_ago };
    let outcome = connect(newcomer(site.authority.spki_pin()), server(&site.bundle(&hub(1))), HUB_NAME);
    assert_eq!(refused(&outcome.client), &CertificateError::Expired);
    assert_eq!(outcome.received, b"");
}

#[test]
fn tls_sessions_are_not_resumed() {
    let site = Site::new();
    let client = client(Some(&site.bundle(&cluster("a"))), &site);
    let server = server(&site.bundle(&hub(1)));
    for _ in 0..2 {
        let outcome = connect(client.clone(), server.clone(), HUB_NAME);
        assert_eq!((outcome.resumed, identity(&outcome.seen_by_server)), (false, cluster("a")));
    }
}

#[test]
fn replaced_credentials_are_presented_at_the_next_connection() {
    let site = Site::new();
    let hub_side = Reloadable::new(site.bundle(&hub(1)), &[ALPN_H2]).unwrap();
    let member_side = Reloadable::new(site.bundle(&cluster("a")), &[ALPN_H2]).unwrap();
    let presented = || {
        let outcome = connect(member_side.client_config(), hub_side.server_config(), HUB_NAME);
        assert_eq!((&outcome.client, &outcome.server), (&Ok(()), &Ok(())));
        (outcome.seen_by_client[0].clone(), outcome.seen_by_server[0].clone())
    };
    let first = presented();
    assert_eq!(first, presented(), "certificates must not change without a reload");
    assert_eq!(hub_side.replace(site.bundle(&hub(1))).unwrap(), 2);
    let second = presented();
    assert_ne!(first.0, second.0);
    assert_eq!(first.1, second.1);
    member_side.replace(site.bundle(&cluster("a"))).unwrap();
    assert_ne!(second.1, presented().1);
    assert_eq!((hub_side.generation(), member_side.current().generation), (2, 2));
}

#[test]
fn an_authority_is_rotated_without_a_failed_handshake() {
    let old = Site::new();
    let new = Site::new();
    let old_root = old.authority.cert_pem();
    let new_root = new.authority.cert_pem();
    let both = format!("{old_root}{new_root}");
    let bundle = |site: &Site, identity: &Identity, roots: &str| {
        let key = crate::keys::KeyPair::generate().unwrap();
        Bundle::new(&site.leaf(&key, identity).cert_pem, &key, roots).unwrap()
    };
    let hub_side = Reloadable::new(bundle(&old, &hub(1), &old_root), &[ALPN_H2]).unwrap();
    let member_side = Reloadable::new(bundle(&old, &cluster("a"), &old_root), &[ALPN_H2]).unwrap();
    let steps: [(&Reloadable, &Site, Identity, &str); 6] = [
        (&hub_side, &old, hub(1), &both),
        (&member_side, &old, cluster("a"), &both),
        (&member_side, &new, cluster("a"), &both),
        (&hub_side, &new, hub(1), &both),
        (&hub_side, &new, hub(1), &new_root),
        (&member_side, &new, cluster("a"), &new_root),
    ];
    for (number, (side, site, identity, roots)) in steps.into_iter().enumerate() {
        side.replace(bundle(site, &identity, roots)).unwrap();
        let outcome = connect(member_side.client_config(), hub_side.server_config(), HUB_NAME);
        assert_eq!((&outcome.client, &outcome.server), (&Ok(()), &Ok(())), "step {number}");
    }
}

#[test]
fn client_trusting_the_old_ca_accepts_the_cross_signed_one() {
    let old = Site::new();
    let new = Site::new();
    let stranger = Site::new();
    let key = crate::keys::KeyPair::generate().unwrap();
    let word = old.authority.cross_sign(&new.authority, old.now).unwrap();
    let all = format!("{}{word}{}", new.authority.cert_pem(), old.authority.cert_pem());
    let hub_side = server(&Bundle::new(&new.leaf(&key, &hub(1)).cert_pem, &key, &all).unwrap());
    let agent = old.bundle(&cluster("a"));
    for site in [&old, &new] {
        let outcome = connect(client(Some(&agent), site), hub_side.clone(), HUB_NAME);
        assert_eq!((&outcome.client, &outcome.server), (&Ok(()), &Ok(())));
        let pin = site.authority.spki_pin();
        let outcome = connect(newcomer(pin), hub_side.clone(), HUB_NAME);
        assert_eq!((&outcome.client, &outcome.server), (&Ok(()), &Ok(())));
        assert_eq!(pin.find_in(&outcome.seen_by_client).as_ref(), Some(site.authority.certificate()));
    }
    let outcome = connect(client(Some(&agent), &stranger), hub_side, HUB_NAME);
    assert_eq!(refused(&outcome.client), &CertificateError::UnknownIssuer);
    let foreign = crate::authority::Authority::generate(TrustDomain::new("other.test").unwrap(), old.now).unwrap();
    assert!(matches!(old.authority.cross_sign(&foreign, old.now), Err(crate::authority::Error::OtherTrustDomain)));
}

// Agents that connect to each other check each other's identity, without a hub.
#[test]
fn agent_accepts_only_the_expected_peer_identity() {
    let site = Site::new();
    let other = Site::new();
    let denied = Arc::new(DenyList::default());
    let call = |expected: &Identity, answers: Bundle| {
        let ours = site.bundle(&cluster("b"));
        let client = peer_client_config(&ours, trust_domain(), expected.clone(), denied.clone(), ALPN_H2).unwrap();
        let answering = Reloadable::new(answers, &[ALPN_H2]).unwrap();
        connect(Arc::new(client), answering.server_config(), "agent.invalid")
    };
    for expected in [cluster("a"), node("a", "n")] {
        let outcome = call(&expected, site.bundle(&expected));
        assert_eq!((outcome.client, outcome.received.as_slice()), (Ok(()), &b"token"[..]));
        let impostors = [site.bundle(&cluster("c")), site.bundle(&hub(1)), other.bundle(&expected)];
        for impostor in impostors.into_iter().chain([site.bundle(&user("a", &[]))]) {
            let outcome = call(&expected, impostor);
            assert!(outcome.client.is_err() && outcome.received.is_empty(), "{outcome:?}");
        }
    }
    let known = site.bundle(&node("a", "n"));
    // Denying a cluster also denies its nodes.
    let mut entries = Denied::default();
    entries.deny_identity(&cluster("a"), site.now.checked_add(DAY).unwrap());
    denied.replace(entries);
    assert!(call(&node("a", "n"), known).client.is_err(), "it was revoked");
}
