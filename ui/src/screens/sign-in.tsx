// The screen of a browser that is not signed in.
import { useState } from 'preact/hooks';
import { begin } from '../hub/oidc.ts';
import { session, signIn } from '../hub/session.ts';
import { Command, Problem } from '../parts/basics.tsx';
import { useStore } from '../store.ts';

export function SignIn() {
  const { config, problem } = useStore(session);
  const [error, setError] = useState<unknown>();
  const [token, setToken] = useState('');
  const submit = (event: Event) => {
    event.preventDefault();
    signIn({ token: token.trim() });
  };
  return (
    <main class="sign-in">
      <img src="icon.svg" alt="" width="44" height="44" />
      <h1>Sign in to Fluvial</h1>
      <Problem error={error ?? problem} />
      {config.providers.map((provider) => (
        <button key={provider.name} class="primary" onClick={() => void begin(provider).catch(setError)}>
          Sign in with {provider.name}
        </button>
      ))}
      <p class="dim">
        {config.local
          ? 'Open the last link that this command printed:'
          : 'With a kubeconfig, this command opens the page:'}
      </p>
      <Command text="fluvial ui" />
      {!config.local && (
        <details>
          <summary>Use a token</summary>
          <form onSubmit={submit}>
            <input
              type="password"
              aria-label="Token"
              required
              pattern="\s*[!-~]+\s*"
              autocomplete="off"
              value={token}
              onInput={(event) => setToken(event.currentTarget.value)}
            />
            <button>Sign in</button>
          </form>
        </details>
      )}
    </main>
  );
}
