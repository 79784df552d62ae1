// Follows the log of a job. It keeps the end of a long log, and stays at the bottom unless the user scrolls up.
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { stream } from '../hub/api.ts';
import { useStale } from '../hub/connection.ts';
import { Panel, Problem } from '../parts/basics.tsx';

const MAX_CHARACTERS = 256 * 1024;
// eslint-disable-next-line no-control-regex -- A terminal's colours and cursor movements start with ESC.
const TERMINAL_CODES = /\x1b\[[0-9;?]*[A-Za-z]/g;

export function Log({ path, command }: { path: string; command: string }) {
  const [log, setLog] = useState('');
  const [end, setEnd] = useState<{ error?: unknown }>();
  const [attempt, setAttempt] = useState(0);
  const [box, isAtEnd] = [useRef<HTMLPreElement>(null), useRef(true)];
  useEffect(() => {
    const controller = new AbortController();
    setLog('');
    setEnd(undefined);
    const append = (text: string) => {
      setLog((old) => (old + text).slice(-MAX_CHARACTERS));
      return true;
    };
    stream(`${path}/log?follow=true`, controller.signal, append).then(
      () => setEnd({}),
      (error: unknown) => setEnd({ error }),
    );
    return () => controller.abort();
  }, [path, attempt]);
  // The banner explains a log that an outage has cut off, and the log is read again afterwards.
  const isStale = useStale();
  useEffect(() => {
    if (!isStale && end?.error) setAttempt(attempt + 1);
  }, [isStale]);
  useLayoutEffect(() => {
    if (isAtEnd.current) box.current?.scrollTo(0, box.current.scrollHeight);
  }, [log]);
  const scrolled = ({ scrollTop, clientHeight, scrollHeight }: HTMLElement) =>
    (isAtEnd.current = scrollTop + clientHeight > scrollHeight - 20);
  const aside = end?.error ? (
    <button onClick={() => setAttempt(attempt + 1)}>Try again</button>
  ) : (
    <code class="wide">{command}</code>
  );
  return (
    <Panel title={log.length < MAX_CHARACTERS ? 'Log' : 'End of the log'} aside={aside}>
      <Problem error={!isStale && end?.error} />
      <pre ref={box} class="text" tabIndex={0} onScroll={(event) => scrolled(event.currentTarget)}>
        {log.replace(TERMINAL_CODES, '') || <span class="dim">{end ? 'No output.' : 'Waiting for output…'}</span>}
      </pre>
    </Panel>
  );
}
