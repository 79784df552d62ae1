// Decompresses the beginning of a file.
import { Gunzip } from 'fflate';
import { Decompress } from 'fzstd';

/** The input goes in by small pieces, because each can grow many thousand times. */
const PIECE = 1024;

/** Up to `limit` bytes of what `input` holds. `isWhole` tells that the input is the whole file. */
export function decompressStart(input: Uint8Array, extension: 'gz' | 'zst', isWhole: boolean, limit: number) {
  const output = new Uint8Array(limit);
  let length = 0;
  const receive = (piece: Uint8Array) => {
    if (length < limit) output.set(piece.subarray(0, limit - length), length);
    length += piece.length;
  };
  const stream = extension === 'gz' ? new Gunzip(receive) : new Decompress(receive);
  for (let at = 0; at < input.length && length <= limit; at += PIECE) {
    stream.push(input.subarray(at, at + PIECE), isWhole && at + PIECE >= input.length);
  }
  return { start: output.subarray(0, length), isCut: length > limit || !isWhole };
}
