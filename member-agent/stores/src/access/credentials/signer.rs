//! Signs requests with a location's current credential.

use std::sync::Arc;

use http::header::{AUTHORIZATION, HeaderValue};
use http::request::Parts;
use reqsign_azure_storage::Credential as AzureCredential;
use reqsign_core::{Context, SignRequest as _};

use super::cache::{Slot, Source};
use super::credential::{Failure, Keys, Secret};
use super::host::Host;
use super::shared_key;
use crate::access::context::TransferContext;
use crate::error::TransferError;

/// How a store wants its requests signed.
pub(super) enum Protocol {
    Aws(reqsign_aws_v4::RequestSigner),
    Google,
    Azure,
    Oss(reqsign_aliyun_oss::RequestSigner),
}

impl Protocol {
    pub(super) fn aws(service: &str, region: &str) -> Self {
        Self::Aws(reqsign_aws_v4::RequestSigner::new(service, region).with_standard_session_token())
    }

    /// Signs a request. The credential's expiry is not passed to `reqsign`, which would refuse to use the credential in
    /// its last 20 seconds.
    pub(super) async fn sign(&self, request: &mut Parts, secret: &Secret) -> Result<(), Failure> {
        let signed = match (self, secret.clone()) {
            (Self::Aws(signer), Secret::Keys(keys)) => sign_aws(signer, request, keys).await,
            (Self::Oss(signer), Secret::Keys(Keys { id, secret, token })) => {
                let keys = reqsign_aliyun_oss::Credential {
                    access_key_id: id,
                    access_key_secret: secret,
                    security_token: token,
                    expires_in: None,
                };
                signer.sign_request(&Context::new(), request, Some(&keys), None).await
            }
            (Self::Google, Secret::Bearer(token)) => {
                HeaderValue::try_from(format!("Bearer {token}")).map_err(Into::into).map(|mut value| {
                    value.set_sensitive(true);
                    request.headers.insert(AUTHORIZATION, value);
                })
            }
            (Self::Azure, Secret::Bearer(token)) => {
                sign_azure(request, AzureCredential::with_bearer_token(&token, None)).await
            }
            (Self::Azure, Secret::Sas(token)) => sign_azure(request, AzureCredential::with_sas_token(&token)).await,
            (Self::Azure, Secret::SharedKey { account, key }) => shared_key::sign(request, &account, &key),
            _ => return Err(Failure::refused("they belong to another cloud")),
        };
        signed.map_err(|_| Failure::refused("a key or token is empty, or has a character that no request can carry"))
    }
}

async fn sign_azure(request: &mut Parts, credential: AzureCredential) -> reqsign_core::Result<()> {
    let signer = reqsign_azure_storage::RequestSigner::new();
    Box::pin(signer.sign_request(&Context::new(), request, Some(&credential), None)).await
}

/// Signs only the headers that Signature Version 4 requires, because proxies may change the others. Runs of spaces are
/// collapsed for signing, which `reqsign` does not do itself, but are sent unchanged.
async fn sign_aws(signer: &reqsign_aws_v4::RequestSigner, request: &mut Parts, keys: Keys) -> reqsign_core::Result<()> {
    let original_headers = std::mem::take(&mut request.headers);
    for (name, value) in &original_headers {
        if let Ok(text) = value.to_str()
            && (name.as_str().starts_with("x-") || name == "content-md5" || name == "content-type")
        {
            request.headers.insert(name, text.split_ascii_whitespace().collect::<Vec<_>>().join(" ").try_into()?);
        }
    }
    let keys = reqsign_aws_v4::Credential {
        access_key_id: keys.id,
        secret_access_key: keys.secret,
        session_token: keys.token,
        expires_in: None,
    };
    signer.sign_request(&Context::new(), request, Some(&keys), None).await?;
    request.headers.extend(original_headers);
    Ok(())
}

#[derive(Clone)]
enum Identity {
    Anonymous,
    Fixed(Arc<Secret>),
    Renewed(Arc<Slot>),
}

/// Signs the requests of one location.
#[derive(Clone)]
pub struct Signer {
    protocol: Arc<Protocol>,
    identity: Identity,
    backend: Arc<str>,
}

/// Records which credential signed a request, so that [`Signer::refused`] knows which one the store has refused.
pub struct Signed(Option<Arc<Secret>>);

impl Signer {
    pub(super) fn new(
        protocol: Protocol,
        source: Option<Source>,
        host: Host,
        backend: String,
        context: &TransferContext,
    ) -> Self {
        let identity = match source {
            None => Identity::Anonymous,
            Some(Source::Fixed(secret)) => Identity::Fixed(Arc::new(secret)),
            Some(Source::Renewed(provider)) => Identity::Renewed(Slot::shared(provider, host, context)),
        };
        Self { protocol: Arc::new(protocol), identity, backend: backend.into() }
    }

    /// The same identity, for another region of S3.
    pub(crate) fn in_s3_region(&self, region: &str) -> Self {
        Self { protocol: Arc::new(Protocol::aws("s3", region)), ..self.clone() }
    }

    /// The same identity, for SQS in a region.
    pub(crate) fn for_sqs(&self, region: &str) -> Self {
        Self { protocol: Arc::new(Protocol::aws("sqs", region)), ..self.clone() }
    }

    /// Returns the current credential, obtaining or renewing it if necessary. Returns `None` for anonymous access.
    async fn secret(&self, op: &'static str) -> Result<Option<Arc<Secret>>, TransferError> {
        match &self.identity {
            Identity::Anonymous => Ok(None),
            Identity::Fixed(secret) => Ok(Some(secret.clone())),
            Identity::Renewed(slot) => slot.current().await.map(Some).map_err(|why| why.into_error(op, &self.backend)),
        }
    }

    /// Signs one attempt of a request that has all of its headers.
    ///
    /// # Errors
    /// [`TransferError::Unreachable`] if an exchange failed and may succeed later, or
    /// [`TransferError::CredentialsRefused`].
    pub async fn sign(&self, op: &'static str, request: &mut Parts) -> Result<Signed, TransferError> {
        let secret = self.secret(op).await?;
        if let Some(secret) = &secret {
            Box::pin(self.protocol.sign(request, secret)).await.map_err(|why| why.into_error(op, &self.backend))?;
        }
        Ok(Signed(secret))
    }

    /// Reports that the store refused the credential of a request. Returns whether to sign and send the request once
    /// more, which is only possible with a credential that can be renewed.
    pub fn refused(&self, signed: &Signed) -> bool {
        matches!((&self.identity, &signed.0), (Identity::Renewed(slot), Some(secret)) if slot.refused(secret))
    }

    /// Whether both signers have the same keys, or obtain them in the same way.
    pub fn same_identity(&self, other: &Self) -> bool {
        match (&self.identity, &other.identity) {
            (Identity::Anonymous, Identity::Anonymous) => true,
            (Identity::Fixed(one), Identity::Fixed(other)) => one == other,
            (Identity::Renewed(one), Identity::Renewed(other)) => one.fingerprint == other.fingerprint,
            _ => false,
        }
    }

    /// Whether requests stay unsigned.
    pub fn is_anonymous(&self) -> bool {
        matches!(self.identity, Identity::Anonymous)
    }

    /// The current OAuth 2 token, without the word `Bearer`, if requests carry one.
    pub async fn bearer(&self, op: &'static str) -> Result<Option<String>, TransferError> {
        Ok(if let Some(Secret::Bearer(token)) = self.secret(op).await?.as_deref() { Some(token.clone()) } else { None })
    }

    /// The shared access signature, without a `?`, if requests carry one.
    pub fn sas_token(&self) -> Option<&str> {
        let Identity::Fixed(secret) = &self.identity else { return None };
        if let Secret::Sas(token) = &**secret { Some(token) } else { None }
    }
}
