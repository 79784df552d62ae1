//! Encodes the data of a batch as frames. A frame is compressed with zstd if a sample of it compresses well.

use bytes::Bytes;
use fluvial_proto::v1;

/// The size of a frame before compression. Small files share a frame, so that they are compressed together.
const FRAME: usize = 256 << 10;
/// A sample consists of this many evenly spaced slices.
const SLICES: usize = 4;
const SLICE: usize = 2 << 10;
/// The zstd level. At this level, one core keeps up with several Gbit/s.
const LEVEL: i32 = 1;

/// Splits data into frames. There is always at least one frame.
pub(super) fn encode(mut contents: Bytes) -> Vec<v1::RelayFrame> {
    let mut frames = Vec::new();
    while frames.is_empty() || !contents.is_empty() {
        let plain = contents.split_to(contents.len().min(FRAME));
        let smaller = if is_promising(&plain) { compress(&plain) } else { None };
        frames.push(v1::RelayFrame { zstd: smaller.is_some(), data: smaller.unwrap_or(plain), results: Vec::new() });
    }
    frames
}

/// Returns `None` for a frame that is damaged or expands to more than a frame holds.
pub(super) fn decode(frame: v1::RelayFrame) -> Option<Bytes> {
    if frame.zstd { zstd::bulk::decompress(&frame.data, FRAME).ok().map(Bytes::from) } else { Some(frame.data) }
}

fn is_promising(data: &[u8]) -> bool {
    if data.len() <= SLICES * SLICE {
        return true;
    }
    let sample: Vec<&[u8]> = data.chunks_exact(data.len() / SLICES).map(|section| &section[..SLICE]).collect();
    compress(&sample.concat()).is_some()
}

/// Compresses data. `None` unless that saves at least a tenth of its size.
fn compress(data: &[u8]) -> Option<Bytes> {
    zstd::bulk::compress(data, LEVEL).ok().filter(|smaller| smaller.len() * 10 <= data.len() * 9).map(Bytes::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_frames_that_shrink_are_compressed() {
        let mut contents = vec![b'a'; 2 * FRAME + 3];
        blake3::Hasher::new().finalize_xof().fill(&mut contents[..FRAME]);
        assert!(!is_promising(&contents[..FRAME]));
        let frames = encode(contents.clone().into());
        assert_eq!(frames.iter().map(|frame| frame.zstd).collect::<Vec<_>>(), [false, true, false]);
        assert!(frames.into_iter().filter_map(decode).collect::<Vec<_>>().concat() == contents);
        assert_eq!(encode(Bytes::new()), [v1::RelayFrame::default()]);
    }

    #[test]
    fn damaged_and_oversized_frames_are_refused() {
        for data in [Bytes::from("not zstd"), compress(&vec![0; FRAME + 1]).unwrap()] {
            assert_eq!(decode(v1::RelayFrame { data, zstd: true, results: Vec::new() }), None);
        }
    }
}
