//! ① Content negotiation: the full object, a `Table`, or metadata only.

use fluvial_hub_core::status::ApiError;
use http::HeaderMap;
use http::header::{ACCEPT, CONTENT_TYPE};

/// The representation of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    Object,
    Table,
    Metadata,
}

/// The values of the `Accept` header.
fn accepted(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok())
}

/// Whether `Accept` explicitly names the media type.
pub fn accepts(headers: &HeaderMap, media: &str) -> bool {
    accepted(headers).any(|value| value.contains(media))
}

/// The first supported representation in `Accept`.
///
/// # Errors
/// 406 if there is none.
pub fn shape(headers: &HeaderMap) -> Result<Shape, ApiError> {
    let accept: Vec<&str> = accepted(headers).collect();
    if accept.iter().all(|value| value.trim().is_empty()) {
        return Ok(Shape::Object);
    }
    accept
        .iter()
        .flat_map(|value| value.split(','))
        .find_map(served)
        .ok_or(ApiError::NotAcceptable { offered: "application/json" })
}

/// The representation that one media range of `Accept` asks for, or `None` if the API cannot serve it.
fn served(range: &str) -> Option<Shape> {
    let mut parts = range.split(';').map(str::trim);
    let media = parts.next()?.to_ascii_lowercase();
    if !matches!(media.as_str(), "application/json" | "application/*" | "*/*") {
        return None;
    }
    let mut shape = Shape::Object;
    for part in parts {
        match part.split_once('=') {
            Some(("as", "Table")) => shape = Shape::Table,
            Some(("as", "PartialObjectMetadata" | "PartialObjectMetadataList")) => shape = Shape::Metadata,
            Some(("as", _)) => return None,
            Some(("g", group)) if group != "meta.k8s.io" => return None,
            Some(("v", version)) if version != "v1" => return None,
            // `q=0` means "not acceptable".
            Some(("q", quality)) if quality.parse() == Ok(0.0_f32) => return None,
            _ => {}
        }
    }
    Some(shape)
}

/// The media type of a body, without parameters, lower-case; empty if none was named.
pub fn content_type(headers: &HeaderMap) -> String {
    let value = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    value.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn negotiated_shape(accept: &str) -> Result<Shape, u16> {
        let mut headers = HeaderMap::new();
        headers.insert(ACCEPT, accept.parse().unwrap());
        shape(&headers).map_err(|e| e.code().as_u16())
    }

    #[test]
    fn first_supported_accept_entry_wins() {
        let kubectl = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json";
        assert_eq!(negotiated_shape(kubectl), Ok(Shape::Table));
        assert_eq!(
            negotiated_shape("application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json"),
            Ok(Shape::Object)
        );
        assert_eq!(negotiated_shape("application/vnd.kubernetes.protobuf, */*;q=0.5"), Ok(Shape::Object));
        assert_eq!(
            negotiated_shape("application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"),
            Ok(Shape::Metadata)
        );
        assert_eq!(negotiated_shape("text/html"), Err(406));
        assert_eq!(shape(&HeaderMap::new()).unwrap(), Shape::Object);
    }
}
