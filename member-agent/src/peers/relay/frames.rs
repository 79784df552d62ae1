//! Encodes the data of a batch as frames. A frame is compressed with zstd if a sample of it compresses well.
//!
//! In an array of floating-point numbers, the bytes with the exponents compress well and the others hardly at all. So
//! the sample is also tried with its bytes grouped by their position in numbers of two and of four bytes.

use bytes::Bytes;
use fluvial_proto::v1;
use zstd::bulk::Compressor;
use zstd::zstd_safe::CParameter;

/// The size of a frame before compression. Small files share a frame, so that they are compressed together.
const FRAME: usize = 256 << 10;
/// The number of evenly spaced slices of a frame that are sampled to test how well it compresses.
const SLICES: usize = 4;
const SLICE: usize = 2 << 10;
/// The zstd level. At this level, one core keeps up with several Gbit/s.
const LEVEL: i32 = 1;
/// The sizes of numbers by which bytes may be grouped. A stride of 1 leaves the bytes in their order.
const STRIDES: [usize; 3] = [1, 2, 4];
/// zstd's minimum match length in bytes for regrouped data. Shorter matches occur by chance among the exponents of
/// floats, and take more space to encode than the bytes themselves.
const SHORTEST_MATCH: u32 = 7;

/// Splits data into frames, and compresses those that shrink. There is always at least one frame.
pub(super) fn encode(mut contents: Bytes) -> Vec<v1::RelayFrame> {
    let mut frames = Vec::new();
    while frames.is_empty() || !contents.is_empty() {
        let plain = contents.split_to(contents.len().min(FRAME));
        let smaller = best_stride(&plain).and_then(|stride| Some((stride, compress(&plain, stride)?)));
        frames.push(match smaller {
            Some((stride, data)) => v1::RelayFrame { data, zstd: true, stride: stride as u32, results: Vec::new() },
            None => v1::RelayFrame { data: plain, ..v1::RelayFrame::default() },
        });
    }
    frames
}

/// How many bytes a relay would send for these contents.
pub(crate) fn encoded_size(contents: Bytes) -> u64 {
    encode(contents).iter().map(|frame| frame.data.len() as u64).sum()
}

/// Returns the data of a frame, decompressed. `None` for a frame that is damaged or expands to more than a frame holds.
pub(super) fn decode(frame: v1::RelayFrame) -> Option<Bytes> {
    if !frame.zstd {
        return Some(frame.data);
    }
    let data = zstd::bulk::decompress(&frame.data, FRAME).ok()?;
    match frame.stride as usize {
        0 | 1 => Some(data.into()),
        stride => STRIDES.contains(&stride).then(|| interleave(&data, stride).into()),
    }
}

/// Returns the stride (the size of number by which bytes are grouped) at which a sample of the data compresses best, or
/// `None` if it does not shrink. Data that is too short to sample gets stride 1.
fn best_stride(data: &[u8]) -> Option<usize> {
    if data.len() <= SLICES * SLICE {
        return Some(1);
    }
    // Round each section's length down to a multiple of four, so that every slice stays aligned with the data's
    // two-byte or four-byte numbers.
    let section_length = data.len() / SLICES / 4 * 4;
    let slices: Vec<&[u8]> = data.chunks_exact(section_length).map(|section| &section[..SLICE]).collect();
    let sample = slices.concat();
    let sizes = STRIDES.iter().filter_map(|stride| Some((compress(&sample, *stride)?.len(), *stride)));
    sizes.min().map(|(_, stride)| stride)
}

/// Splits the data into `stride` groups of every `stride`-th byte, and compresses each group separately. Returns `None`
/// if compression fails or saves less than a tenth of the size.
fn compress(data: &[u8], stride: usize) -> Option<Bytes> {
    let mut compressor = Compressor::new(LEVEL).ok()?;
    let smaller = if stride == 1 {
        compressor.compress(data).ok()?
    } else {
        compressor.set_parameter(CParameter::MinMatch(SHORTEST_MATCH)).ok()?;
        let groups = (0..stride).map(|first| compressor.compress(&group(data, first, stride)).ok());
        groups.collect::<Option<Vec<_>>>()?.concat()
    };
    (smaller.len() * 10 <= data.len() * 9).then(|| smaller.into())
}

/// Every `stride`-th byte of the data, beginning at index `first`.
fn group(data: &[u8], first: usize, stride: usize) -> Vec<u8> {
    data.iter().skip(first).step_by(stride).copied().collect()
}

/// Restores the original order of bytes that were split into `stride` groups of every `stride`-th byte.
fn interleave(groups: &[u8], stride: usize) -> Vec<u8> {
    let mut data = vec![0; groups.len()];
    let mut bytes = groups.iter();
    for first in 0..stride {
        data.iter_mut().skip(first).step_by(stride).zip(&mut bytes).for_each(|(place, byte)| *place = *byte);
    }
    data
}

#[cfg(test)]
mod tests {
    use super::*;

    fn random(length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        blake3::Hasher::new().finalize_xof().fill(&mut bytes);
        bytes
    }

    /// Numbers that are about normally distributed, of which only the `width` most significant bytes are kept.
    fn weights(count: usize, width: usize) -> Vec<u8> {
        let random = random(8 * count);
        let sums = random
            .chunks(8)
            .map(|bytes| bytes.chunks(2).map(|pair| f32::from(i16::from_le_bytes([pair[0], pair[1]]))).sum::<f32>());
        sums.flat_map(|sum| (sum / 1.9e6).to_le_bytes().into_iter().skip(4 - width)).collect()
    }

    /// Checks that the frames decode to the contents, and returns their share of the contents' size.
    fn percent(contents: &[u8]) -> usize {
        let frames = encode(Bytes::copy_from_slice(contents));
        let size: usize = frames.iter().map(|frame| frame.data.len()).sum();
        assert!(frames.into_iter().filter_map(decode).collect::<Vec<_>>().concat() == contents);
        size * 100 / contents.len()
    }

    // A relay compresses data that shrinks, including the weights of models.
    #[test]
    fn only_frames_that_shrink_are_compressed() {
        let contents = [random(FRAME), vec![b'a'; FRAME + 3]].concat();
        let frames = encode(contents.clone().into());
        assert_eq!(frames.iter().map(|frame| frame.zstd).collect::<Vec<_>>(), [false, true, false]);
        assert_eq!(percent(&contents), 50);
        assert_eq!(encode(Bytes::new()), [v1::RelayFrame::default()]);
    }

    #[test]
    fn weights_shrink_more_when_grouped_wherever_they_begin_and_end() {
        for (width, most) in [(2, 70), (4, 86)] {
            let weights = weights(100_000, width);
            for contents in [&weights[..], &weights[1..], &weights[3..weights.len() - 2]] {
                let grouped = percent(contents);
                let ungrouped = compress(contents, 1).map_or(100, |data| data.len() * 100 / contents.len());
                assert!(grouped <= most && grouped + 5 < ungrouped, "{width}: {grouped}");
            }
        }
    }

    #[test]
    fn damaged_and_oversized_frames_are_refused() {
        let zeros = |length| compress(&vec![0; length], 1).unwrap();
        for (data, stride) in [(Bytes::from("not zstd"), 0), (zeros(FRAME + 1), 1), (zeros(FRAME), u32::MAX)] {
            assert_eq!(decode(v1::RelayFrame { data, zstd: true, stride, results: Vec::new() }), None);
        }
    }
}
