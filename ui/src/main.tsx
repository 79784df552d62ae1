// The page's entry: finds the sign-in, then shows the screens or asks for one.
import './styles/base.css';
import './styles/parts.css';
import './styles/dialogs.css';
import './styles/screens.css';
import './styles/markdown.css';
import './styles/about.css';
import { render } from 'preact';
import { forgetAnswers } from './hub/live.ts';
import { restore, session } from './hub/session.ts';
import { SignIn } from './screens/sign-in.tsx';
import { Shell } from './shell.tsx';
import { useStore } from './store.ts';

function Page() {
  if (useStore(session).tokens) return <Shell />;
  forgetAnswers();
  return <SignIn />;
}

// A new link of `fluvial ui` may be pasted into a tab that shows the page already.
addEventListener('hashchange', () => {
  if (location.hash.startsWith('#code=')) location.reload();
});
await restore();
render(<Page />, document.getElementById('page') ?? document.body);
