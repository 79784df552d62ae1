// The entries of a directory as a grid, with a thumbnail for each picture that has been in sight.
import { useLayoutEffect, useRef, useState } from 'preact/hooks';
import { messageOf } from '../../format.ts';
import { pictureType } from '../../formats/names.ts';
import { request } from '../../hub/api.ts';
import { ONCE, useLive } from '../../hub/live.ts';
import { Icon } from '../../parts/icon.tsx';
import { takingTurns } from '../../turns.ts';
import { dataUrl, type Entry, MAX_IMAGE } from './file-start.ts';

export const hasThumbnail = ({ type, name, size = 0 }: Entry) =>
  type === 'file' && !!pictureType(name) && size > 0 && size <= MAX_IMAGE;

/** A browser opens six connections, and the page's other requests need some. */
const inTurn = takingTurns(3);
/** The longer side in pixels. */
const SIDE = 320;

/** Only the small picture is kept, because a page of photos would take gigabytes. */
async function thumbnail(url: string, type: string | undefined, signal: AbortSignal): Promise<string> {
  const file = new Blob([await (await request(url, { signal })).arrayBuffer()], { type });
  if (type === 'image/svg+xml') return dataUrl(file);
  const picture = await createImageBitmap(file);
  const scale = Math.min(1, SIDE / Math.max(picture.width, picture.height));
  const canvas = document.createElement('canvas');
  [canvas.width, canvas.height] = [Math.ceil(scale * picture.width), Math.ceil(scale * picture.height)];
  canvas.getContext('2d')?.drawImage(picture, 0, 0, canvas.width, canvas.height);
  picture.close();
  return canvas.toDataURL();
}

function Thumbnail({ url, name }: { url: string; name: string }) {
  const frame = useRef<HTMLSpanElement>(null);
  const [wasSeen, setSeen] = useState(false);
  useLayoutEffect(() => {
    const observer = new IntersectionObserver((changes) => changes.some((it) => it.isIntersecting) && setSeen(true));
    if (frame.current) observer.observe(frame.current);
    return () => observer.disconnect();
  }, []);
  const load = (signal: AbortSignal) => inTurn(() => thumbnail(url, pictureType(name), signal));
  const { data, error } = useLive(wasSeen ? url : null, load, ONCE);
  return (
    <span ref={frame} aria-busy={wasSeen && !data && !error} title={error ? messageOf(error) : undefined}>
      {data ? <img src={data} alt="" /> : <Icon name={error ? 'alert' : 'file'} />}
    </span>
  );
}

export function Thumbnails({
  entries,
  selected,
  hrefOf,
  urlOf,
}: {
  entries: Entry[];
  selected?: string;
  hrefOf: (entry: Entry) => string;
  /** Where the hub serves the entry's bytes. */
  urlOf: (entry: Entry) => string;
}) {
  return (
    <ul class="thumbnails" aria-label="Pictures">
      {entries.map((entry) => (
        <li key={entry.name}>
          <a href={hrefOf(entry)} title={entry.name} aria-current={entry.name === selected || undefined}>
            {hasThumbnail(entry) ? (
              <Thumbnail url={urlOf(entry)} name={entry.name} />
            ) : (
              <span>
                <Icon name={entry.type === 'directory' ? 'folder' : 'file'} />
              </span>
            )}
            <small>{entry.name}</small>
          </a>
        </li>
      ))}
    </ul>
  );
}
