//! Connects to an SSH server, checks its host key and logs in.
//!
//! Invariants: everything comes from the location, nothing from the agent's files, variables or `ssh-agent`; a server
//! that is not trusted learns neither the user nor a credential.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use percent_encoding::percent_decode_str;
use russh::client::{self, AuthResult, Config, KeyboardInteractiveAuthResponse};
use russh::keys::{
    Algorithm, HashAlg, PrivateKey, PrivateKeyWithHashAlg, PublicKey, PublicKeyOrCertificate, decode_secret_key,
};
use russh::{ChannelMsg, MethodKind, Preferred};
use secrecy::{ExposeSecret as _, SecretString};
use tokio::sync::OnceCell;

use super::channel::Channel;
use super::error::{Error, Result};
use super::host_keys::{HostKeys, signs_with};
use super::session::Session;
use crate::access::location::Location;
use crate::backend::calls::joined;
use crate::backend::transport::http::REQUEST_LIMIT;

/// How many bytes the server may send without an acknowledgement. It allows 160 MB/s at a round trip of 100 ms.
const WINDOW: u32 = 16 << 20;
const KEEPALIVE: Duration = Duration::from_secs(30);
/// The most bcrypt rounds that an encrypted private key may require. `ssh-keygen` uses 16, and each costs about 10 ms.
const MAX_KDF_ROUNDS: u32 = 1024;

type Connection = client::Handle<Verifier>;

pub(super) struct Login {
    host: String,
    port: u16,
    user: String,
    host_keys: HostKeys,
    password: Option<SecretString>,
    private_key: Option<SecretString>,
    passphrase: Option<SecretString>,
    decoded_key: OnceCell<Arc<PrivateKey>>,
}

struct Verifier {
    trusted: HostKeys,
    refused: Arc<OnceLock<PublicKey>>,
}

impl client::Handler for Verifier {
    type Error = russh::Error;

    async fn check_server_key(&mut self, offered: &PublicKeyOrCertificate) -> std::result::Result<bool, Self::Error> {
        let PublicKeyOrCertificate::PublicKey { key, .. } = offered else { return Ok(false) };
        let is_trusted = self.trusted.trusts(key);
        if !is_trusted {
            self.refused.get_or_init(|| key.clone());
        }
        Ok(is_trusted)
    }
}

impl Login {
    /// Reads the server and user from `authority`, which is `[USER@]HOST[:PORT]`, and the credentials and trusted host
    /// keys from the options.
    pub(super) fn new(location: &Location, authority: &str) -> std::result::Result<Self, String> {
        let (user, server) = authority.rsplit_once('@').unwrap_or(("", authority));
        if user.contains(':') {
            return Err("it must not contain a password: use the secret option `password`".to_owned());
        }
        let user = match (user, location.option("username")) {
            ("", None) => {
                return Err("it needs a user: write sftp://USER@HOST/DIR, or set the option `username`".into());
            }
            ("", Some(user)) => user.to_owned(),
            (user, _) => percent_decode_str(user).decode_utf8_lossy().into_owned(),
        };
        let (host, port) = match server.rsplit_once(':') {
            Some(split) if !server.ends_with(']') => split,
            _ => (server, "22"),
        };
        let port = match port.parse() {
            Ok(port) if !host.is_empty() => port,
            _ => return Err("it must be `sftp://USER@HOST:PORT/DIR`".to_owned()),
        };
        let secret = |name| location.option(name).map(SecretString::from);
        let password = secret("password");
        let private_key = secret("private_key");
        if password.is_none() && private_key.is_none() {
            return Err(
                "it needs the secret option `private_key` or `password`; the agent's own keys are never used".into()
            );
        }
        Ok(Self {
            host: host.trim_matches(['[', ']']).to_owned(),
            port,
            user,
            host_keys: HostKeys::parse(location.option("host_key").unwrap_or_default())?,
            password,
            private_key,
            passphrase: secret("private_key_passphrase"),
            decoded_key: OnceCell::new(),
        })
    }

    /// Connects, logs in and starts SFTP, all within one time limit.
    pub(super) async fn connect(&self) -> Result<Session> {
        let connect = async {
            let key = self.key().await?;
            let mut connection = self.handshake().await?;
            self.authenticate(&mut connection, key).await?;
            start_sftp(connection).await
        };
        let late = |_| Error::Lost(format!("no login within {} s", REQUEST_LIMIT.as_secs()));
        tokio::time::timeout(REQUEST_LIMIT, Box::pin(connect)).await.map_err(late)?
    }

    /// The decoded private key, if one is configured. It is decoded only once, on a blocking thread.
    async fn key(&self) -> Result<Option<Arc<PrivateKey>>> {
        let Some(text) = self.private_key.clone() else { return Ok(None) };
        let passphrase = self.passphrase.clone();
        let decode = move || decode_key(text.expose_secret(), passphrase.as_ref().map(|secret| secret.expose_secret()));
        let decode = || async {
            joined(fluvial_runtime::spawn_blocking(decode)).await.unwrap_or(Err(Error::Lost("the agent stops".into())))
        };
        self.decoded_key.get_or_try_init(decode).await.cloned().map(Some)
    }

    /// Connects and checks the host key. A server has keys of several types but shows only one per connection, so each
    /// type that may be the trusted one is tried.
    async fn handshake(&self) -> Result<Connection> {
        let mut algorithms = Preferred::DEFAULT.key.to_vec();
        // RSA with SHA-1 is not offered.
        algorithms.retain(|algorithm| *algorithm != Algorithm::Rsa { hash: None });
        // Prefer the algorithms that a trusted key can use.
        algorithms.sort_by_key(|algorithm| !self.host_keys.may_use(algorithm));
        let mut first_refusal = None;
        loop {
            let mut config = Config::default();
            config.preferred.key = algorithms.clone().into();
            config.window_size = WINDOW;
            config.keepalive_interval = Some(KEEPALIVE);
            config.inactivity_timeout = Some(KEEPALIVE * 5);
            config.nodelay = true;
            let refused_key = Arc::new(OnceLock::new());
            let verifier = Verifier { trusted: self.host_keys.clone(), refused: refused_key.clone() };
            let connection = client::connect(Arc::new(config), (self.host.as_str(), self.port), verifier).await;
            // No key was refused this time. If the connection failed anyway, an earlier refusal is the better error.
            let Some(key) = refused_key.get() else {
                return connection.map_err(|error| first_refusal.unwrap_or_else(|| error.into()));
            };
            // Remember the first refusal, and try again with the remaining key types that may be trusted.
            let refusal_error = first_refusal.get_or_insert_with(|| Error::Unusable(self.host_keys.refusal(key)));
            algorithms.retain(|algorithm| !signs_with(key, algorithm) && self.host_keys.may_use(algorithm));
            if algorithms.is_empty() {
                return Err(refusal_error.clone());
            }
        }
    }

    /// Offers the key and then the password, since a server may want either or both.
    async fn authenticate(&self, connection: &mut Connection, key: Option<Arc<PrivateKey>>) -> Result<()> {
        let mut offered_credentials = Vec::new();
        let first_answer = match key {
            Some(key) => {
                offered_credentials.push(format!("the key {}", key.fingerprint(HashAlg::Sha256)));
                let hash = if key.algorithm().is_rsa() { connection.best_supported_rsa_hash().await? } else { None };
                let key = PrivateKeyWithHashAlg::new(key, hash.flatten().or(Some(HashAlg::Sha256)));
                connection.authenticate_publickey(&self.user, key).await?
            }
            None => connection.authenticate_none(&self.user).await?,
        };
        // `None` means that the login has succeeded already.
        let Some(methods) = remaining_methods(first_answer)? else { return Ok(()) };
        if let Some(password) = self.password.as_ref().map(|password| password.expose_secret()) {
            offered_credentials.push("the password".to_owned());
            let is_accepted = if methods.contains(&MethodKind::Password) {
                remaining_methods(connection.authenticate_password(&self.user, password).await?)?.is_none()
            } else {
                methods.contains(&MethodKind::KeyboardInteractive) && self.answer_prompt(connection, password).await?
            };
            if is_accepted {
                return Ok(());
            }
        }
        let offered_credentials = offered_credentials.join(" and ");
        let methods = methods.iter().map(String::from).collect::<Vec<_>>().join(", ");
        Err(Error::LoginRefused(format!("{offered_credentials} of user {:?}; the server takes {methods}", self.user)))
    }

    /// Logs in by keyboard-interactive authentication, answering one prompt with the password, as PAM expects. Returns
    /// whether that succeeded; a second prompt counts as failure.
    async fn answer_prompt(&self, connection: &mut Connection, password: &str) -> Result<bool> {
        let mut password = Some(password.to_owned());
        let mut step = connection.authenticate_keyboard_interactive_start(&self.user, None).await?;
        while let KeyboardInteractiveAuthResponse::InfoRequest { prompts, .. } = &step {
            let answers: Vec<_> = prompts.iter().filter_map(|_| password.take()).collect();
            if answers.len() < prompts.len() {
                return Ok(false);
            }
            step = connection.authenticate_keyboard_interactive_respond(answers).await?;
        }
        Ok(matches!(step, KeyboardInteractiveAuthResponse::Success))
    }
}

/// The authentication methods that the server still accepts, or `None` if the login has succeeded. The library reports
/// a lost connection as a refusal that leaves no methods.
fn remaining_methods(result: AuthResult) -> Result<Option<Vec<MethodKind>>> {
    match result {
        AuthResult::Success => Ok(None),
        AuthResult::Failure { remaining_methods, .. } if remaining_methods.is_empty() => {
            Err(Error::Lost("the connection was closed during the login".to_owned()))
        }
        AuthResult::Failure { remaining_methods, .. } => Ok(Some(remaining_methods.to_vec())),
    }
}

/// Decodes a private key, but refuses one whose encryption needs too many bcrypt rounds.
fn decode_key(text: &str, passphrase: Option<&str>) -> Result<Arc<PrivateKey>> {
    use russh::keys::ssh_key::Kdf;
    let unusable = |why: &str| Error::Unusable(format!("option `private_key` {why}"));
    let sealed = PrivateKey::from_openssh(text.trim()).ok().filter(PrivateKey::is_encrypted);
    if sealed.as_ref().is_some_and(|key| matches!(key.kdf(), Kdf::Bcrypt { rounds, .. } if *rounds > MAX_KDF_ROUNDS)) {
        return Err(unusable(&format!("is encrypted with more than {MAX_KDF_ROUNDS} rounds")));
    }
    // The library's error is dropped, because it may quote the key.
    decode_secret_key(text.trim(), passphrase).map(Arc::new).map_err(|_| {
        if sealed.is_some() || text.contains("ENCRYPTED") {
            unusable("is encrypted, and the secret option `private_key_passphrase` is missing or wrong")
        } else {
            unusable("must be the text of an Ed25519, ECDSA or RSA private key: --secret-option private_key=@FILE")
        }
    })
}

/// Opens a channel on the connection and starts the `sftp` subsystem in it.
async fn start_sftp(connection: Connection) -> Result<Session> {
    let mut channel = connection.channel_open_session().await?;
    channel.request_subsystem(true, "sftp").await?;
    loop {
        match channel.wait().await.ok_or(russh::Error::Disconnect)? {
            ChannelMsg::Success => break,
            ChannelMsg::Failure => return Err(Error::Unusable("the server does not offer the subsystem sftp".into())),
            _ => {}
        }
    }
    let (channel, greeting) = Channel::start(channel.into_stream(), connection).await?;
    Session::new(channel, greeting).await
}
