// The frame around every page: where one is, who one is, and the keys.
import { render } from './vendor/preact.js';
import { useEffect, useState } from './vendor/hooks.js';
import { ask, signedOut, signIn } from './ask.js';
import { here, html, to, Trouble } from './view.js';
import { visible } from './words.js';
import { Entry } from './entry.js';
import { finishSingleSignOn } from './sso.js';
import { Overview } from './overview.js';
import { Topics } from './topics.js';
import { Topic } from './topic.js';
import { Subject, Subjects } from './schemas.js';
import { BrokerSettings } from './broker-settings.js';
import { Groups } from './groups.js';
import { Group } from './group.js';
import { Clients } from './clients.js';
import { Transactions } from './transactions.js';
import { Brokers } from './brokers.js';
import { Mirrors } from './mirrors.js';
import { Access } from './access.js';

const PAGES = [
  { path: '', name: 'Overview', key: 'o', page: Overview },
  { path: 'topics', name: 'Topics', key: 't', page: Topics, one: Topic },
  { path: 'schemas', name: 'Schemas', key: 's', page: Subjects, one: Subject },
  { path: 'groups', name: 'Groups', key: 'g', page: Groups, one: Group },
  { path: 'clients', name: 'Clients', key: 'c', page: Clients },
  { path: 'transactions', name: 'Transactions', key: 'x', page: Transactions },
  { path: 'brokers', name: 'Brokers', key: 'b', page: Brokers, one: BrokerSettings },
  { path: 'mirrors', name: 'Mirrors', key: 'm', page: Mirrors },
  { path: 'access', name: 'Access', key: 'a', page: Access },
];

const KEYS = [
  ['/', 'search'],
  ...PAGES.map(({ key, name }) => [`g ${key}`, name.toLowerCase()]),
  ['j k', 'next and previous row'],
  ['Enter', 'open it'],
  ['l', 'follow a topic, or stop'],
  ['Esc', 'leave a field, close this'],
];

/** Moves between rows that can be opened. @param {number} by */
function step(by) {
  const rows = /** @type {HTMLElement[]} */ ([...document.querySelectorAll('tbody [data-row]')]);
  const at = rows.indexOf(/** @type {HTMLElement} */ (document.activeElement));
  rows[at < 0 ? 0 : Math.min(Math.max(at + by, 0), rows.length - 1)]?.focus();
}

/** @param {KeyboardEvent} event @param {{current: string}} before */
function press(event, before) {
  const field = /** @type {HTMLElement} */ (event.target);
  const help = /** @type {HTMLDialogElement | null} */ (document.querySelector('dialog.keys'));
  if (event.key === 'Escape') field.blur();
  if (event.ctrlKey || event.metaKey || event.altKey || field.matches('input, textarea, select')) return;
  const page = before.current === 'g' && PAGES.find(({ key }) => key === event.key);
  before.current = event.key;
  if (page) {
    before.current = '';
    location.hash = to([page.path].filter(Boolean));
  } else if (event.key === '/') {
    event.preventDefault();
    /** @type {HTMLElement | null} */ (document.querySelector('.search'))?.focus();
  } else if (event.key === '?') help?.showModal();
  else if (event.key === 'j') step(1);
  else if (event.key === 'k') step(-1);
  else if (event.key === 'l') /** @type {HTMLElement | null} */ (document.querySelector('.live'))?.click();
}

const Keys = () => html`
  <dialog class="keys" aria-labelledby="keys"><h2 id="keys">Keys</h2>
    <dl>${KEYS.map(([key, does]) => html`<div><dt>${key.split(' ').map((one) => html`<kbd>${one}</kbd> `)}</dt><dd>${does}</dd></div>`)}</dl>
    <form method="dialog"><button>Close</button></form>
  </dialog>`;

function App() {
  const [session, setSession] = useState(/** @type {any} */ (null));
  const [problem, setProblem] = useState(undefined);
  const [ssoProblem, setSsoProblem] = useState(undefined);
  const [place, setPlace] = useState(here());
  const look = async () => {
    try {
      const { path, params } = here();
      if (params.key) {
        history.replaceState(null, '', to(path));
        await ask('sign-in', { key: params.key });
        setPlace(here());
      }
      setProblem(undefined);
      setSession(await ask('session', { has_signed_in: signIn.isDone }));
    } catch (trouble) {
      setProblem(trouble);
      if (trouble.code === 'REFUSED') setSession(await ask('session'));
      // A broker that starts answers soon.
      else setTimeout(look, 1000);
    }
  };
  useEffect(() => {
    // A link with a key may be pasted into a tab that shows the console already.
    const moved = () => (here().params.key ? look() : setPlace(here()));
    const before = { current: '' };
    const pressed = (/** @type {KeyboardEvent} */ event) => press(event, before);
    signedOut.tell = look;
    addEventListener('hashchange', moved);
    addEventListener('keydown', pressed);
    finishSingleSignOn().then((refused) => {
      setSsoProblem(refused);
      setPlace(here());
      look();
    });
    return () => {
      removeEventListener('hashchange', moved);
      removeEventListener('keydown', pressed);
    };
  }, []);
  const [first = '', name] = place.path;
  const page = PAGES.find(({ path }) => path === first);
  const cluster = session?.cluster_name ?? session?.cluster;
  useEffect(() => {
    document.title = visible([name || page?.name, cluster, 'Ottla'].filter(Boolean).join(' · '));
  }, [first, name, cluster]);
  useEffect(() => {
    if (session?.user) setSsoProblem(undefined);
  }, [session]);
  if (!session) return html`<main><${Trouble} problem=${problem} /></main>`;
  if (session.asks) return html`<${Entry} asks=${session.asks} sso=${session.sso} problem=${problem ?? ssoProblem} lost=${session.problem} done=${look} />`;
  const leave = async () => {
    await ask('sign-out');
    look();
  };
  const Page = name && page?.one ? page.one : page?.page;
  const listed = PAGES.filter(({ path }) => path !== 'mirrors' || session.has_mirrors || path === first);
  return html`
    <header class="top">
      <a class="brand" href=${to([])}>Ottla</a>
      <span class="cluster" title=${`Cluster id: ${session.cluster}`}>${cluster}</span>
      <nav aria-label="Pages">${listed.map(({ path, name: title }) => html`
        <a href=${to([path].filter(Boolean))} aria-current=${path === first ? 'page' : undefined}>${title}</a>`)}</nav>
      <span class="who">${!session.may_change && html`<span class="tag">read only</span>`}
        ${session.user && html`<span>${session.user.replace(/^User:/, '')}</span> <button type="button" class="quiet" onClick=${leave}>Sign out</button>`}
        <button type="button" class="quiet" aria-label="Keys" onClick=${() => /** @type {any} */ (document.querySelector('dialog.keys')).showModal()}><kbd>?</kbd></button></span>
    </header>
    <main>${Page
      ? html`<${Page} key=${`${first}/${name ?? ''}`} name=${name} place=${place} session=${session} />`
      : html`<h1>Nothing here</h1><p>There is no page ${first}. <a href=${to([])}>Go to the overview</a></p>`}</main>
    <${Keys} />`;
}

render(html`<${App} />`, document.body);
