// What surrounds every screen: navigation, the user, the theme and the state of the connection.
import { useErrorBoundary, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { duration } from './format.ts';
import { json } from './hub/api.ts';
import { connection, watchConnection } from './hub/connection.ts';
import { hasKinds, loadKinds } from './hub/discovery.ts';
import { FAST, ONCE, shownSince, useLive } from './hub/live.ts';
import { session, signOut } from './hub/session.ts';
import { Palette } from './palette.tsx';
import { Header, Notice, Problem } from './parts/basics.tsx';
import { Icon } from './parts/icon.tsx';
import { useRoute } from './route.ts';
import { Audit } from './screens/audit.tsx';
import { ClusterScreen } from './screens/cluster.tsx';
import { Clusters } from './screens/clusters.tsx';
import { Console } from './screens/console.tsx';
import { DatasetScreen } from './screens/dataset.tsx';
import { Datasets } from './screens/datasets.tsx';
import { OperationScreen } from './screens/operation.tsx';
import { Operations } from './screens/operations.tsx';
import { Overview } from './screens/overview.tsx';
import { Protection } from './screens/protection.tsx';
import { Storages, StorageScreen } from './screens/storages.tsx';
import { useSections } from './sections.ts';
import { useStore } from './store.ts';

const THEME = 'fluvial.theme';
document.documentElement.dataset.theme = localStorage.getItem(THEME) ?? '';

/** Switches between light and dark. Switching to the system's theme follows the system again. */
function switchTheme() {
  const { dataset } = document.documentElement;
  const other = matchMedia('(prefers-color-scheme: dark)').matches ? 'light' : 'dark';
  localStorage.setItem(THEME, (dataset.theme = dataset.theme === other ? '' : other));
}

function Screen({ segments: [section = 'overview', first, second, third] }: { segments: string[] }) {
  const [error] = useErrorBoundary((error) => reportError(error)) as [unknown, unknown];
  if (error) return <Problem error={error} />;
  switch (section) {
    case 'overview':
      return <Overview />;
    case 'datasets':
      return first && second ? <DatasetScreen namespace={first} name={second} tab={third} /> : <Datasets />;
    case 'protection':
      return <Protection />;
    case 'storages':
      return first ? <StorageScreen name={first} /> : <Storages />;
    case 'clusters':
      return first ? <ClusterScreen name={first} /> : <Clusters />;
    case 'operations':
    case 'flows':
      if (first && second && third) return <OperationScreen namespace={first} name={second} kind={third} />;
      return <Operations flows={section === 'flows'} />;
    case 'sql':
      return <Console />;
    case 'audit':
      return <Audit />;
    default:
      return <Header title="No such page">Choose one from the navigation.</Header>;
  }
}

async function whoAmI(signal: AbortSignal) {
  type Review = { status: { userInfo: { username: string } } };
  const path = '/apis/authentication.k8s.io/v1/selfsubjectreviews';
  return (await json<Review>(path, { method: 'POST', body: {}, signal })).status.userInfo.username;
}

/** The one banner of a page whose hub is away. It is drawn again after each check of the connection. */
function Connection() {
  const { state, reason = 'the hub is back, and the page is being refreshed' } = useStore(connection);
  useLayoutEffect(watchConnection, []);
  if (state === 'current') return null;
  const since = shownSince();
  return (
    <div class="connection">
      <Notice tone="warn" title="What you see may be out of date">
        <span aria-live="off">
          {since ? `It is ${duration((Date.now() - since) / 1000)} old` : 'Its age is unknown'}
        </span>
        : {reason}
      </Notice>
    </div>
  );
}

export function Shell() {
  const { segments } = useRoute();
  const [isSearching, setSearching] = useState(false);
  const user = useLive('user', whoAmI, ONCE);
  const kinds = useLive(hasKinds() ? null : 'kinds', loadKinds, FAST);
  const sections = useSections();
  const main = useRef<HTMLElement>(null);
  const address = segments.join('/');
  const screen = segments[0] === 'datasets' ? segments.slice(0, 3).join('/') : address;

  const shown = useRef(screen);
  // The focus moves before the screen is painted. Later, it could be taken from a field in which the user is typing.
  useLayoutEffect(() => {
    if (shown.current === screen) return;
    shown.current = screen;
    main.current?.focus({ preventScroll: true });
    scrollTo(0, 0);
  }, [screen]);
  useLayoutEffect(() => {
    const open = (event: KeyboardEvent) => {
      const isTyping = event.target instanceof Element && event.target.closest('input, textarea, select, dialog');
      if (event.ctrlKey || event.metaKey ? event.key !== 'k' : event.key !== '/' || isTyping) return;
      event.preventDefault();
      setSearching(true);
    };
    addEventListener('keydown', open);
    return () => removeEventListener('keydown', open);
  }, []);

  return (
    <div class="shell">
      <header class="side">
        <button class="skip" onClick={() => main.current?.focus()}>
          Skip to the content
        </button>
        <a class="brand" href="#/">
          <img src="icon.svg" alt="" width="24" height="24" />
          Fluvial
        </a>
        <button class="find" onClick={() => setSearching(true)}>
          <Icon name="search" />
          Search<kbd aria-hidden="true">/</kbd>
        </button>
        <nav aria-label="Sections">
          {sections.map(([id, title]) => (
            <a key={id} href={`#/${id}`} aria-current={id === (segments[0] ?? 'overview') ? 'page' : undefined}>
              <Icon name={id} />
              {title}
            </a>
          ))}
        </nav>
        <div class="user">
          <span title={user.data}>{user.data}</span>
          <button class="icon" aria-label="Switch between light and dark" onClick={switchTheme}>
            <Icon name="theme" />
          </button>
          {!session.value.config.local && (
            <button class="icon" aria-label="Sign out" onClick={() => signOut()}>
              <Icon name="leave" />
            </button>
          )}
        </div>
      </header>
      <main ref={main} tabIndex={-1}>
        <Connection />
        {hasKinds() ? <Screen key={screen} segments={segments} /> : <Problem error={kinds.error} />}
      </main>
      {isSearching && <Palette close={() => setSearching(false)} />}
    </div>
  );
}
