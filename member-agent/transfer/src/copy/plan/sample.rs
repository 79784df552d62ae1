//! Reads a sample of the files that a plan would write, to estimate how much of them a relay would send.
//!
//! The slices are evenly spaced over all bytes, so each kind of file counts by its share of the bytes. Reading the
//! sample is billed like any other transfer, so it is limited to a hundredth of the bytes.

use std::sync::Arc;

use fluvial_stores::backend::local::blocking;
use fluvial_stores::error::TransferError;
use futures::future::join_all;

use crate::copy::state::pass::Pass;
use crate::records::listing::{Listed, Rows};

const MAX_SLICES: u64 = 16;
const MIN_SLICE_BYTES: u64 = 4 << 10;
const MAX_SLICE_BYTES: u64 = 256 << 10;

/// A range of bytes of one file that is read as a sample.
struct Slice {
    file: Listed,
    offset: u64,
    length: u64,
    /// How many of the evenly spaced sampling points this slice represents.
    weight: u64,
}

/// Returns the number of slices to sample and their length in bytes. Together they cover at most 1% of `total_bytes`.
fn slice_count_and_length(total_bytes: u64) -> (u64, u64) {
    let budget = total_bytes / 100;
    let length = (budget / MAX_SLICES).clamp(MIN_SLICE_BYTES, MAX_SLICE_BYTES);
    ((budget / length).min(MAX_SLICES), length)
}

/// Estimates from a sample what percentage of the planned bytes a relay would send. Returns `None` if the job takes no
/// sample, or if none of it could be read.
pub(crate) async fn relayed_percent(pass: &Arc<Pass>) -> Result<Option<u64>, TransferError> {
    let Some(sampler) = pass.job.sampler else { return Ok(None) };
    let slices = pass.blocking(choose).await?;
    let reads = slices.iter().map(|slice| pass.read(&slice.file, slice.offset, slice.length));
    let results = join_all(reads).await.into_iter().zip(&slices);
    // Slices that cannot be read are left out of the weighted mean.
    let samples: Vec<_> = results.filter_map(|(data, slice)| Some((data.ok()?, slice.weight))).collect();
    blocking(move || {
        let percents = samples.iter().map(|(data, weight)| weight * sampler(data.clone()) * 100 / data.len() as u64);
        let total_weight: u64 = samples.iter().map(|(_, weight)| weight).sum();
        Ok(percents.sum::<u64>().checked_div(total_weight))
    })
    .await
}

/// Chooses the slices to sample, at evenly spaced positions in the bytes of all planned writes.
fn choose(pass: &Pass) -> Result<Vec<Slice>, TransferError> {
    let total_bytes = pass.steps.writes.sums()?.bytes;
    let (slice_count, slice_length) = slice_count_and_length(total_bytes);
    let mut slices: Vec<Slice> = Vec::new();
    if slice_count == 0 {
        return Ok(slices);
    }
    let sample_spacing = total_bytes.div_ceil(slice_count);
    let mut rows = Rows::of(&pass.steps.writes);
    // The distance in bytes from the beginning of the current file to the next position to sample.
    let mut next_position = sample_spacing / 2;
    while let Some(row) = rows.next()? {
        let size = row.entry.totals().bytes;
        while next_position < size {
            // Round the position down to a multiple of the slice length.
            let offset = next_position / slice_length * slice_length;
            match slices.last_mut() {
                Some(last_slice) if last_slice.file.path == row.path && last_slice.offset == offset => {
                    last_slice.weight += 1;
                }
                _ => {
                    slices.push(Slice {
                        file: row.clone(),
                        offset,
                        length: slice_length.min(size - offset),
                        weight: 1,
                    });
                }
            }
            next_position += sample_spacing;
        }
        next_position -= size;
    }
    // Drop the slices of files that no source has, which cannot be read.
    slices.retain(|slice| slice.file.mount != Listed::NOWHERE);
    Ok(slices)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_takes_at_most_a_hundredth_and_four_mebibytes() {
        let cases = [
            (0, (0, 4096)),
            (400_000, (0, 4096)),
            (1_000_000, (2, 4096)),
            (16_000_000, (16, 10_000)),
            (1 << 40, (16, 256 << 10)),
        ];
        for (total_bytes, expected) in cases {
            assert_eq!(slice_count_and_length(total_bytes), expected, "{total_bytes}");
        }
    }
}
