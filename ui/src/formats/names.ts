// What the name of a file tells about its format.

export const extensionOf = (path: string) => /\.([^./]*)$/.exec(path)?.[1]?.toLowerCase() ?? '';

const PICTURES = new Map(
  Object.entries({
    png: 'png',
    jpg: 'jpeg',
    jpeg: 'jpeg',
    gif: 'gif',
    webp: 'webp',
    avif: 'avif',
    bmp: 'bmp',
    svg: 'svg+xml',
  }),
);

/** The media type of a picture that browsers can show. */
export function pictureType(path: string): string | undefined {
  const subtype = PICTURES.get(extensionOf(path));
  return subtype && `image/${subtype}`;
}

export const isMarkdown = (path: string) => ['md', 'markdown'].includes(extensionOf(path));

const BINARY =
  /^(parquet|arrow|feather|orc|avro|safetensors|pth?|onnx|np[yz]|h5|gz|zst|bz2|xz|zip|tar|pdf|xlsx|png|jpe?g|gif|webp|avif|bmp|tiff?)$/;

/** Whether the name shows that the file has no lines. */
export const isBinary = (path: string) => BINARY.test(extensionOf(path));
