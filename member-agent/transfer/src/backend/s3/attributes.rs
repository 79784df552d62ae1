//! Reads and writes the content headers, user metadata and tags of S3 objects.

use fluvial_base::manifest::RelativePath;

use super::client::Reply;
use super::{LIMITS, S3Backend};
use crate::TransferError;
use crate::backend::attributes::Attributes;

pub(super) fn has_tags(reply: &Reply) -> bool {
    reply.header("x-amz-tagging-count").is_some_and(|count| count != "0")
}

impl S3Backend {
    /// The attributes of the object that gave `reply`. Only tags take another request.
    pub(super) async fn attributes_of(&self, path: &RelativePath, reply: &Reply) -> Result<Attributes, TransferError> {
        let mut attributes = Attributes::from_headers(&reply.headers, LIMITS.headers.metadata);
        if has_tags(reply) {
            match self.client.tagging(&self.key_to_read(path).await?, path.as_str()).await {
                Ok(xml) => attributes.read_tags(Ok(&xml)),
                Err(TransferError::Denied { .. }) => attributes.read_tags(Err("s3:GetObjectTagging is denied")),
                Err(TransferError::Server { status: 400 | 501, code, .. } | TransferError::Refused { code, .. }) => {
                    attributes.read_tags(Err(&code));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(attributes)
    }

    /// Sends a request with the headers of `attributes`, and again without tags if the store may have refused those.
    pub(super) async fn described<T, F>(
        &self,
        attributes: &Attributes,
        request: impl Fn(Vec<(String, String)>) -> F,
    ) -> Result<T, TransferError>
    where
        F: Future<Output = Result<T, TransferError>>,
    {
        let kept = self.support.kept(attributes);
        let mut headers = kept.to_headers(&LIMITS.headers);
        let code = match request(headers.clone()).await {
            done if kept.tags.is_empty() => return done,
            Err(TransferError::Denied { .. }) => String::new(),
            Err(TransferError::Server { status: 400 | 501, code, .. }) => code,
            done => return done,
        };
        headers.retain(|(name, _)| name != LIMITS.headers.tags);
        let done = request(headers).await?;
        self.support.tags_refused(&kept, &code);
        Ok(done)
    }
}
