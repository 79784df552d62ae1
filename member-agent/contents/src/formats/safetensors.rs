//! Reads the header of a safetensors file. Each tensor becomes a column, whose type includes its shape.

use std::collections::BTreeMap;

use fluvial_base::contents::Column;
use serde::Deserialize;

use super::header::{Header, Rows, check_length, exclusively};
use crate::error::Unread;
use crate::source::SourceFile;

/// How much is read first. Most headers are shorter.
const HEAD_BYTES: u64 = 64 << 10;

/// An entry of the header. The entry `__metadata__` has free text in place of these fields, or is null.
#[derive(Deserialize)]
struct Tensor {
    dtype: Option<String>,
    shape: Option<Vec<u64>>,
}

/// Reads the header, which is an 8-byte length followed by a JSON object, and returns one column for each tensor.
pub(super) fn read(file: &SourceFile<'_>) -> Result<Header, Unread> {
    let damaged = || Unread::invalid("its safetensors header is damaged, or it is in another format");
    let mut head = file.read(0, HEAD_BYTES)?;
    if head.get(8) != Some(&b'{') {
        return Err(damaged());
    }
    let length_field = head.first_chunk::<8>().ok_or_else(damaged)?;
    let header_end = u64::from_le_bytes(*length_field).saturating_add(8);
    check_length("header", header_end, file.size())?;
    let _room = file.reserve(header_end);
    if header_end > head.len() as u64 {
        head = file.read(0, header_end)?;
    }
    let _exclusive = exclusively();
    let tensors: BTreeMap<String, Option<Tensor>> =
        serde_json::from_slice(&head[8..header_end as usize]).map_err(|_| damaged())?;
    // An entry without a type or shape, such as `__metadata__`, is not a tensor and is skipped.
    let to_column = |(name, tensor): (String, Option<Tensor>)| {
        let Tensor { dtype, shape } = tensor?;
        Some(Column::new(name, format!("{}{:?}", dtype?, shape?)))
    };
    Ok(Header::new(tensors.into_iter().filter_map(to_column).collect(), Rows::Unknown))
}
