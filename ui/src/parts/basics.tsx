// The small parts that every screen is made of.
import type { ComponentChildren } from 'preact';
import { useEffect, useId, useState } from 'preact/hooks';
import { ago, duration, elapsed, messageOf, NONE, withControls } from '../format.ts';
import { useStale } from '../hub/connection.ts';
import type { Live } from '../hub/live.ts';
import { Gone } from '../hub/subject.ts';
import { Icon } from './icon.tsx';

export interface Children {
  children?: ComponentChildren;
}

export type Tone = 'good' | 'busy' | 'warn' | 'bad' | 'idle';

/** Waiting is not an error, so `Pending` and unknown states have no colour. */
const TONES: [Tone, string[]][] = [
  ['good', ['Ready', 'Complete', 'Mounted', 'Following', 'Protected', 'Drained', 'added', 'Added', 'Repaired']],
  ['busy', ['Executing', 'Running', 'Filling', 'Copying', 'Draining', 'changed', 'Changed', 'Renamed']],
  [
    'warn',
    [
      'Suspect',
      'NeedsUpgrade',
      'Paused',
      'Stalled',
      'At risk',
      'Not met',
      'Not current',
      'Partial',
      'Incomplete',
      'Warning',
      'Awaiting approval',
      'Unsupported',
      'Vanished',
      'Busy',
    ],
  ],
  [
    'bad',
    [
      'Failed',
      'Unreachable',
      'Unavailable',
      'Damaged',
      'Unreadable',
      'NotReady',
      'removed',
      'Removed',
      'Missing',
      'Lost',
      'Different',
      'Refused',
    ],
  ],
];
export const toneOf = (state: string): Tone => TONES.find(([, states]) => states.includes(state))?.[0] ?? 'idle';

export function Badge({ state, tone }: { state?: string | null; tone?: Tone }) {
  const shown = state || 'Pending';
  return <span class={`badge ${tone ?? toneOf(shown)}`}>{shown}</span>;
}

/** `exact` counts the seconds of the first minute, for where “just now” would mislead. */
export function Time({ value, exact }: { value?: string | null; exact?: boolean }) {
  if (!value) return <>{NONE}</>;
  return (
    <time dateTime={value} title={new Date(value).toLocaleString()}>
      {exact && ago(value) === 'just now' ? `${duration(elapsed(value))} ago` : ago(value)}
    </time>
  );
}

export function Tags({ values }: { values?: string[] }) {
  return (
    <span class="tags">
      {values?.map((value) => (
        <span key={value} class="tag">
          {value}
        </span>
      ))}
    </span>
  );
}

export const labelTexts = (labels: Record<string, string> = {}) => Object.entries(labels).map((pair) => pair.join('='));

/** A bar. Its figure must stand beside it as text. */
export function Meter({ part, whole, tone = 'busy' }: { part?: number | null; whole?: number | null; tone?: Tone }) {
  const share = whole && part ? Math.min(1, part / whole) : 0;
  return <span class={`meter ${tone}`}>{share > 0 && <span style={{ width: `${share * 100}%` }} />}</span>;
}

export function Header({
  title,
  trail,
  status,
  actions,
  children,
}: Children & {
  title: string;
  trail?: [label: string, href: string][];
  status?: ComponentChildren;
  actions?: ComponentChildren;
}) {
  useEffect(() => void (document.title = `${title} · Fluvial`), [title]);
  return (
    <header class="header">
      <div>
        {trail && (
          <nav class="trail" aria-label="Breadcrumbs">
            {trail.map(([label, href]) => (
              <a key={href} href={href}>
                {label}
              </a>
            ))}
          </nav>
        )}
        <div class="title">
          <h1>{title}</h1>
          {status}
        </div>
        {children && <p class="lead">{children}</p>}
      </div>
      {actions && <div class="actions">{actions}</div>}
    </header>
  );
}

export function Panel({ title, aside, children }: Children & { title: string; aside?: ComponentChildren }) {
  const id = useId();
  return (
    <section class="panel" aria-labelledby={id}>
      <div class="panel-head">
        <h2 id={id}>{title}</h2>
        {aside && <div class="aside">{aside}</div>}
      </div>
      {children}
    </section>
  );
}

export const Empty = ({ children }: Children) => <p class="empty">{children}</p>;

export function Notice({ tone, title, children }: Children & { tone: Tone; title?: string }) {
  if (useStale() && tone === 'good') [tone, title] = ['idle', title ?? 'When the hub last answered'];
  return (
    <div class={`notice ${tone}`} role={tone === 'bad' ? 'alert' : 'status'}>
      <Icon name={tone === 'good' ? 'check' : tone === 'bad' || tone === 'warn' ? 'alert' : 'info'} />
      <div>
        {title && <strong>{title}</strong>}
        {children}
      </div>
    </div>
  );
}

export function Problem({ error }: { error: unknown }) {
  if (!error) return null;
  return (
    <Notice tone="bad">
      {withControls(messageOf(error))}
      {error instanceof Gone && error.openSuccessor && (
        <>
          {' '}
          <button class="small" onClick={error.openSuccessor}>
            Open the new one
          </button>
        </>
      )}
    </Notice>
  );
}

/** Shows an answer once it is there. hub/live.ts decides what becomes of it when asking again fails. */
export function Loaded<T>({ live, children }: { live: Live<T>; children: (data: T) => ComponentChildren }) {
  const isStale = useStale();
  return (
    <>
      <Problem error={live.error} />
      {!!live.error && live.data !== undefined && <span class="old-below" hidden />}
      {live.data !== undefined
        ? children(live.data)
        : !live.error && (
            <p class="empty loading" aria-busy="true">
              {isStale ? 'Waiting for the hub…' : 'Loading…'}
            </p>
          )}
      {live.outdated && <span aria-busy="true" />}
    </>
  );
}

/** Labelled values in a row. Those without a value are left out. */
export function Facts({ of }: { of: Record<string, ComponentChildren> }) {
  const known = Object.entries(of).filter(([, value]) => value && value !== NONE);
  return (
    <dl class="facts">
      {known.map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

/** A command line or a line of Python, with a button that copies it. */
export function Command({ text, python }: { text: string; python?: boolean }) {
  const [copied, setCopied] = useState('');
  const copy = () => void navigator.clipboard.writeText(text).then(() => setCopied(text));
  return (
    <div class={python ? 'command python' : 'command'}>
      <code>
        {text.split(/(?<= )(--[a-z-]{1,24})/).map((part, at) => (at % 2 ? <span class="unbroken">{part}</span> : part))}
      </code>
      <button
        type="button"
        class="icon"
        aria-label={copied === text ? 'Copied' : `Copy the ${python ? 'code' : 'command'}`}
        onClick={copy}
      >
        <Icon name={copied === text ? 'check' : 'copy'} />
      </button>
    </div>
  );
}

export function Tabs({
  label,
  current,
  tabs,
}: {
  label: string;
  current: string;
  tabs: [id: string, label: string, href: string][];
}) {
  return (
    <nav class="tabs" aria-label={label}>
      {tabs.map(([id, text, href]) => (
        <a key={id} href={href} aria-current={id === current ? 'page' : undefined}>
          {text}
        </a>
      ))}
    </nav>
  );
}

/** A name, after its namespace unless that is `default`. */
export function Name({ namespace, name, href }: { namespace: string; name: string; href: string }) {
  return (
    <a class="name" href={href}>
      {namespace !== 'default' && <span class="dim">{namespace}/</span>}
      {name}
    </a>
  );
}

/** What the hub says that an answer may lack. */
export const Warnings = ({ warnings }: { warnings: string[] }) => (
  <>
    {warnings.map((warning) => (
      <Notice tone="warn">{warning}</Notice>
    ))}
  </>
);
