// Shows the beginning of a file. Text stays text, and a picture goes into an <img>, where even SVG runs no script.
import { useEffect, useState } from 'preact/hooks';
import { download } from '../../download.ts';
import { bytes, command, inNamespace } from '../../format.ts';
import { isMarkdown } from '../../formats/names.ts';
import { request } from '../../hub/api.ts';
import { pathOf } from '../../hub/discovery.ts';
import type { DatasetName } from '../../hub/kinds.ts';
import { ONCE, useLive } from '../../hub/live.ts';
import { useRight } from '../../hub/rights.ts';
import { Command, Empty, Loaded, Panel, Problem } from '../../parts/basics.tsx';
import { Icon } from '../../parts/icon.tsx';
import { Markdown } from '../../parts/markdown.tsx';
import { Grid } from '../../parts/table.tsx';
import { queryString, setFilter, useRoute } from '../../route.ts';
import { readStart } from './file-start.ts';

const MAX_DOWNLOAD = 256 << 20;

function Picture({ url, name }: { url: string; name: string }) {
  const [isBroken, setBroken] = useState(false);
  if (isBroken) return <Empty>The browser cannot show this picture.</Empty>;
  return (
    <div class="picture">
      <img src={url} alt={`Preview of ${name}`} onError={() => setBroken(true)} />
    </div>
  );
}

export function Preview({ namespace, name, version, path }: DatasetName & { version?: number; path: string }) {
  const [base, query, fileName] = [
    pathOf('Dataset', namespace, name),
    queryString({ path, version }),
    path.replace(/.*\//s, ''),
  ];
  const mayRead = useRight({ verb: 'get', resource: 'datasets/file', namespace, name });
  const live = useLive(mayRead ? `${base}/file${query}` : null, (signal) => readStart(base, query, path, signal), ONCE);
  // A link does not tell whether it leads to a file or a directory.
  const isDirectory = live.data?.isDirectory;
  useEffect(() => {
    if (isDirectory) setFilter({ path, file: null, after: null });
  }, [isDirectory]);
  const [error, setError] = useState<unknown>();
  const save = async () => download(fileName, await (await request(`${base}/file${query}`)).blob());
  const size = live.data?.size;
  const { wide, source } = useRoute().query;
  const canRender = isMarkdown(path) && live.data?.text !== undefined;
  const aside = (
    <>
      {size !== undefined && bytes(size)}
      {canRender && (
        <button aria-pressed={!!source} onClick={() => setFilter({ source: source ? null : 1 })}>
          Source
        </button>
      )}
      {size !== undefined && size <= MAX_DOWNLOAD && (
        <button onClick={() => void save().catch(setError)}>Download</button>
      )}
      <button
        class="icon wide"
        aria-label="Use the whole width"
        title="Use the whole width"
        aria-pressed={!!wide}
        onClick={() => setFilter({ wide: wide ? null : 1 })}
      >
        <Icon name="widen" />
      </button>
      <button class="icon" aria-label="Close the preview" onClick={() => setFilter({ file: null, wide: null })}>
        <Icon name="close" />
      </button>
    </>
  );
  return (
    <Panel title={fileName} aside={aside}>
      <Problem error={error ?? live.data?.error} />
      {mayRead === false ? (
        <Empty>You may list the files of this dataset, but not read them.</Empty>
      ) : (
        <Loaded live={live}>
          {({ text, image, table, note }) => (
            <>
              {text !== undefined &&
                (canRender && !source ? (
                  <Markdown {...{ namespace, name, version, path, text }} />
                ) : (
                  <pre class="text" tabIndex={0}>
                    {text}
                  </pre>
                ))}
              {image && <Picture url={image} name={fileName} />}
              {table && <Grid label="Rows of the file" {...table} />}
              {note && <p class="padded dim">{note}</p>}
            </>
          )}
        </Loaded>
      )}
      <div class="padded">
        <Command
          text={command(
            'dataset',
            'cp',
            `${name}${version ? `@${version}` : ''}:${path}`,
            '.',
            ...inNamespace(namespace),
          )}
        />
      </div>
    </Panel>
  );
}
