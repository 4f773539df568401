// Who comes in, where there are users.
import { useState } from './vendor/hooks.js';
import { ask } from './ask.js';
import { startSingleSignOn } from './sso.js';
import { focused, html, Trouble } from './view.js';

const WAYS = {
  key: ['Open the link from the log', 'This broker has no users, so a link with a key signs you in, once. The broker prints the first link when it starts and logs the next one after each use: it ends with #/?key=…'],
  tls: ['Sign in over https', 'A name and a password would travel in the clear here. Give the HTTP port TLS, with https before the address in ottla.http.listener, or set ottla.console.url to the https address of the proxy before it.'],
  nothing: ['Nobody can sign in', 'Clients of this broker prove who they are by certificates, which this page does not take. Add a SASL listener for people.'],
};

/** @param {{asks: 'password' | 'key' | 'tls' | 'nothing', sso: boolean, problem: any, lost: any, done: () => void}} props */
export function Entry({ asks, sso, problem, lost, done }) {
  const [failure, set] = useState(problem);
  const refused = failure ?? lost;
  const [busy, setBusy] = useState(false);
  const enter = async (/** @type {any} */ event) => {
    event.preventDefault();
    const { name, secret } = event.target.elements;
    setBusy(true);
    try {
      await ask('sign-in', { name: name.value, secret: secret.value });
      set(undefined);
      done();
    } catch (trouble) {
      set(trouble);
    }
    setBusy(false);
  };
  if (asks !== 'password') {
    const [title, says] = WAYS[asks];
    return html`<main class="entry"><p class="brand">Ottla</p><h1>${title}</h1><p>${says}</p><${Trouble} problem=${refused} /></main>`;
  }
  return html`<main class="entry"><p class="brand">Ottla</p><h1>Sign in</h1>
    <form onSubmit=${enter}>
      ${sso && html`<button type="button" class="main" ref=${focused} onClick=${() => startSingleSignOn().catch(set)}>Continue with single sign-on</button>
        <${Trouble} problem=${refused} /><p class="dim">Or use a password or a token:</p>`}
      <label>Name <input name="name" autocomplete="username" ref=${sso ? undefined : focused} /></label>
      <label>Password <input name="secret" type="password" autocomplete="current-password" required /></label>
      <button class=${sso ? '' : 'main'} disabled=${busy}>Sign in</button>
      ${!sso && html`<${Trouble} problem=${refused} />`}
      <p class="dim">The broker's own users, with the rights that they have as clients. For a token leave the name empty.</p>
    </form></main>`;
}
