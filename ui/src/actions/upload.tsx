// Writes files from the browser into the source of a writable dataset.
import { useEffect, useState } from 'preact/hooks';
import { bytes, command, flags, inNamespace, messageOf, plural } from '../format.ts';
import { json, write } from '../hub/api.ts';
import { pathOf } from '../hub/discovery.ts';
import type { DatasetName } from '../hub/kinds.ts';
import { Notice } from '../parts/basics.tsx';
import { ActionDialog, Check, type Closable } from '../parts/controls.tsx';
import { queryString, setFilter } from '../route.ts';

/** The largest body that `fluvial ui` passes on. */
const PIECE = 4 << 20;
/** Asks for a scan of everything written so far. */
const LAST_CHANGE = String(2n ** 64n - 1n);
const REPLACE = 'Replace files that exist';
/** The most files that a message names. */
const MAX_NAMED = 5;

export function UploadDialog({ namespace, name, directory, close }: DatasetName & Closable & { directory: string }) {
  const [files, setFiles] = useState<File[]>([]);
  const [force, setForce] = useState(false);
  const [activity, setActivity] = useState('');
  const [closed] = useState(() => new AbortController());
  useEffect(() => () => closed.abort(), []);
  const source = `${pathOf('Dataset', namespace, name)}/source`;

  const send = async (file: File) => {
    const upload = {
      path: directory ? `${directory}/${file.name}` : file.name,
      upload: crypto.randomUUID().replaceAll('-', ''),
    };
    try {
      for (let offset = 0; offset < Math.max(1, file.size); offset += PIECE) {
        setActivity(`${file.name}: ${bytes(offset)} of ${bytes(file.size)}`);
        const piece = {
          size: file.size,
          mode: '644',
          exclusive: String(!force),
          offset,
          more: String(offset + PIECE < file.size),
        };
        const body = file.slice(offset, offset + PIECE);
        await json(`${source}/file${queryString({ ...upload, ...piece })}`, {
          method: 'PUT',
          body,
          signal: closed.signal,
        });
      }
    } catch (error) {
      // If this fails too, the agent discards the upload when it has been idle.
      json(`${source}/upload${queryString(upload)}`, { method: 'DELETE' }).catch(() => undefined);
      throw new Error(`${file.name}: ${messageOf(error)}`, { cause: error });
    }
    // Another try sends only the rest.
    setFiles((left) => left.filter((it) => it !== file));
  };
  const run = async () => {
    const existing: string[] = [];
    let sent = 0;
    const progress = () => `${sent} of ${plural(files.length, 'file')} uploaded`;
    for (const file of files) {
      try {
        await send(file);
        sent += 1;
      } catch (error) {
        if (!messageOf(error).endsWith(': it exists'))
          throw new Error(`${progress()}. ${messageOf(error)}`, { cause: error });
        existing.push(file.name);
      }
    }
    if (sent > 0 || existing.length === 0) {
      setActivity('The dataset is being scanned.');
      await write('POST', `${source}/scan?change=${LAST_CHANGE}`);
    }
    if (existing.length > 0) {
      const more = existing.length > MAX_NAMED ? ` and ${existing.length - MAX_NAMED} more` : '';
      const names = existing.slice(0, MAX_NAMED).join(', ') + more;
      throw new Error(`${progress()}. Already there: ${names}. To overwrite, choose “${REPLACE}”`);
    }
    if (!closed.signal.aborted) setFilter({ version: null });
  };
  const commandOf = (file: { name: string }) =>
    command('dataset', 'cp', `./${file.name}`, `${name}:${directory}/`, ...flags({ force }), ...inNamespace(namespace));
  return (
    <ActionDialog
      title={`Upload to ${name}/${directory}`}
      verb="Upload"
      command={(files.length > 0 ? files : [{ name: 'FILE' }]).map(commandOf).join('; ')}
      close={close}
      run={() => run().finally(() => setActivity(''))}
    >
      <input
        type="file"
        aria-label="Files to upload"
        multiple
        required
        onChange={(event) => setFiles([...(event.currentTarget.files ?? [])])}
      />
      <Check checked={force} change={setForce}>
        {REPLACE}
      </Check>
      {activity && <Notice tone="busy">{activity}</Notice>}
    </ActionDialog>
  );
}
