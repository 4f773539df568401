// Users, ACLs, quotas, and "may this user do that?".
import { useState } from './vendor/hooks.js';
import { ask, useAnswer } from './ask.js';
import { Command, html, State, Sure, Trouble } from './view.js';
import { number } from './words.js';

/** What is limited, by Kafka's name of it. @type {Record<string, string>} */
const LIMITS = {
  producer_byte_rate: 'writes, bytes a second',
  consumer_byte_rate: 'reads, bytes a second',
  request_percentage: 'requests, % of a processor',
  controller_mutation_rate: 'changes of topics a second',
  connection_creation_rate: 'new connections a second',
};
const KINDS = [['user', 'user'], ['client-id', 'client id'], ['ip', 'address']];

/** @typedef {(name: string, args: object) => Promise<boolean>} Change carries a change out; false where it was refused */

/** The fields of a form, without spaces around what was typed, but for a password. @param {any} event @returns {Record<string, string>} */
function fieldsOf(event) {
  event.preventDefault();
  return Object.fromEntries([...new FormData(event.target)].map(([name, value]) => [name, name === 'password' ? String(value) : String(value).trim()]));
}

const plain = (/** @type {string} */ of) => of.toLowerCase().replaceAll('_', ' ');

/** @param {{all: string[], chosen?: string}} props */
const Options = ({ all, chosen = 'READ' }) => all.map((name) => html`<option value=${name} selected=${name === chosen}>${plain(name)}</option>`);

/** @param {{of: any}} props */
export const Acl = ({ of }) => html`<td>${of.principal}</td><td>${of.permission === 'DENY' ? html`<${State} kind="bad">may not</${State}>` : html`<${State} kind="good">may</${State}>`}</td><td>${of.operation}</td>
  <td>${plain(of.resource)} <code>${of.name}${of.pattern === 'PREFIXED' ? '…' : ''}</code></td><td>${of.host === '*' ? 'anywhere' : of.host}</td>`;

/** What a rule or a question is about. @param {{resources: string[]}} props */
function What({ resources }) {
  const [resource, set] = useState('TOPIC');
  return html`<select name="resource" aria-label="Resource" value=${resource} onChange=${(/** @type {any} */ event) => set(event.target.value)}><${Options} all=${resources} chosen="TOPIC" /></select>
    ${resource !== 'CLUSTER' && html`<input name="name" aria-label="Name" placeholder="name" required />`}`;
}

/** @param {{answer: any}} props */
function May({ answer }) {
  const [said, set] = useState(/** @type {any} */ ({}));
  const submit = async (/** @type {any} */ event) => {
    try {
      set({ verdict: await ask('may', fieldsOf(event)) });
    } catch (problem) {
      set({ problem });
    }
  };
  return html`<form class="line" onSubmit=${submit}><label>May <input name="user" placeholder="user" required /></label>
      ${answer.acls.rows?.some((/** @type {any} */ of) => of.principal.startsWith('Group:')) && html`<label>in <input name="groups" placeholder="group; group" /></label>`}
      <select name="operation" aria-label="Operation"><${Options} all=${answer.operations.filter((/** @type {string} */ of) => of !== 'ALL')} /></select>
      <${What} resources=${answer.resources} /><button class="main">Ask</button></form>
    <div role="status">${said.verdict && html`<p><${State} kind=${said.verdict.allowed ? 'good' : 'bad'}>${said.verdict.allowed ? 'Yes' : 'No'}</${State}> ${said.verdict.says}</p>
      ${said.verdict.rule && html`<table><tbody><tr><${Acl} of=${said.verdict.rule} /></tr></tbody></table>`}`}</div><${Trouble} problem=${said.problem} />`;
}

/** A part of the page with its own changes, and why one was refused. @param {{title: string, make: string, may: boolean, again: () => void, form: (change: Change) => any, children: (change: Change) => any}} props */
function Part({ title, make, may, again, form, children }) {
  const [open, setOpen] = useState(false);
  const [problem, set] = useState(undefined);
  /** @type {Change} */
  const change = async (name, args) => {
    try {
      await ask(`change/${name}`, args);
      set(undefined);
      again();
      return true;
    } catch (trouble) {
      set(trouble);
      return false;
    }
  };
  const made = async (/** @type {string} */ name, /** @type {object} */ args) => {
    const done = await change(name, args);
    if (done) setOpen(false);
    return done;
  };
  return html`<div class="bar part"><h2>${title}</h2>${may && html`<button type="button" aria-expanded=${open} onClick=${() => setOpen(!open)}>${make}</button>`}</div>
    ${open && form(made)}<${Trouble} problem=${problem} />${children(change)}`;
}

/** Rows, or why there are none. @param {{part: any, empty: any, children: any}} props */
const Rows = ({ part, empty, children }) => (part.error ? html`<${Trouble} problem=${part.error} />` : part.rows.length ? children : empty);

/** @param {{answer: any, change: Change}} props */
const Grant = ({ answer, change }) => html`<form class="line" onSubmit=${(/** @type {any} */ event) => {
  const { begins, ...rule } = fieldsOf(event);
  change('grant', { ...rule, pattern: begins ? 'PREFIXED' : 'LITERAL' });
}}><label>User <input name="principal" placeholder="ann, or * for all" required /></label>
    <select name="permission" aria-label="Rule"><option value="ALLOW">may</option><option value="DENY">may not</option></select>
    <select name="operation" aria-label="Operation"><${Options} all=${answer.operations} /></select><${What} resources=${answer.resources} />
    <label class="check"><input type="checkbox" name="begins" /> and all that begin so</label>
    <label>from <input name="host" placeholder="anywhere" /></label><button class="main">Add</button></form>`;

/** @param {{name?: string, change: Change}} props */
const Password = ({ name, change }) => html`<form class="line" onSubmit=${(/** @type {any} */ event) => change('set-user', { name, ...fieldsOf(event) })}>
    ${name == null && html`<label>Name <input name="name" autocomplete="off" required /></label>`}
    <label>Password <input name="password" type="password" autocomplete="new-password" required /></label><button class="main">Save</button></form>`;

/** @param {{of: any, may: boolean, change: Change}} props */
function User({ of, may, change }) {
  const [edits, set] = useState(false);
  const changed = async (/** @type {string} */ name, /** @type {object} */ args) => {
    const done = await change(name, args);
    if (done) set(false);
    return done;
  };
  return html`<tr><th scope="row">${of.name}</th><td>${edits ? html`<${Password} name=${of.name} change=${changed} />` : of.mechanisms.join(', ')}</td>
    ${may && html`<td class="right"><button type="button" onClick=${() => set(!edits)}>${edits ? 'Cancel' : 'New password'}</button> <${Sure} says="Delete" sure=${`${of.name} cannot sign in any more.`} act=${() => change('delete-user', { name: of.name })} /></td>`}</tr>`;
}

/** @param {{change: Change}} props */
const Limit = ({ change }) => html`<form class="line" onSubmit=${(/** @type {any} */ event) => {
  const { kind, name, key, value } = fieldsOf(event);
  change('limit', { entity: [[kind, name || null]], key, value: Number(value) });
}}><select name="kind" aria-label="For">${KINDS.map(([kind, title]) => html`<option value=${kind}>${title}</option>`)}</select>
    <input name="name" aria-label="Name" placeholder="each without its own" />
    <select name="key" aria-label="Limit">${Object.entries(LIMITS).map(([key, title]) => html`<option value=${key}>${title}</option>`)}</select>
    <input name="value" type="number" min="0" step="any" aria-label="Value" required /><button class="main">Save</button></form>`;

/** @param {{of: any, may: boolean, change: Change}} props */
const Quota = ({ of, may, change }) => of.values.map((/** @type {[string, number]} */ [key, value]) => html`<tr>
    <th scope="row">${of.entity.map((/** @type {any} */ [kind, name]) => `${Object.fromEntries(KINDS)[kind] ?? kind} ${name ?? '(each without its own)'}`).join(', ')}</th>
    <td><span title=${key}>${LIMITS[key] ?? key}</span></td><td class="right">${number(value)}</td>
    ${may && html`<td class="right"><${Sure} says="Remove" sure="Nothing holds them back then." act=${() => change('limit', { entity: of.entity, key, value: null })} /></td>`}</tr>`);

/** @param {{session: any}} props */
export function Access({ session }) {
  const { answer, problem, again } = useAnswer('access', {}, 10000);
  if (!answer) return html`<h1>Access</h1><${Trouble} problem=${problem} />`;
  const { acls, users, quotas, super_users: supers } = answer;
  const may = session.may_change;
  const last = may && html`<td></td>`;
  return html`<h1>Access</h1><${Trouble} problem=${problem} />
    ${!supers && html`<p><${State} kind="idle">Authorization is disabled, so all requests are allowed. Set authorizer.class.name to enable ACLs.</${State}></p>`}
    <h2>May this user do that?</h2><${May} answer=${answer} />
    ${supers && html`<${Part} title="ACLs" make="New rule" may=${may} again=${again} form=${(/** @type {Change} */ change) => html`<${Grant} answer=${answer} change=${change} />`}>${(/** @type {Change} */ change) => html`
      <${Rows} part=${acls} empty=${html`<p class="dim">There are none. This one would let ann read a topic:</p><${Command} text="ottla acl grant ann read orders" />`}>
        <table><thead><tr><th scope="col">Who</th><th scope="col">Rule</th><th scope="col">What</th><th scope="col">With</th><th scope="col">From</th>${last}</tr></thead><tbody>${acls.rows?.map((/** @type {any} */ of) => html`<tr key=${JSON.stringify(of)}><${Acl} of=${of} />
          ${may && html`<td class="right"><${Sure} says="Delete" sure="The rule ends now." act=${() => change('revoke', of)} /></td>`}</tr>`)}</tbody></table></${Rows}>`}</${Part}>`}
    ${supers?.length > 0 && html`<p class="dim">Super users: ${supers.join(', ')}</p>`}
    <${Part} title="Users" make="New user" may=${may} again=${again} form=${(/** @type {Change} */ change) => html`<${Password} change=${change} />`}>${(/** @type {Change} */ change) => html`
      <${Rows} part=${users} empty=${html`<p class="dim">None in the cluster's metadata. This makes one:</p><${Command} text="ottla user set ann" />`}>
        <table><thead><tr><th scope="col">Name</th><th scope="col">Signs in by</th>${last}</tr></thead><tbody>${users.rows?.map((/** @type {any} */ of) => html`<${User} key=${of.name} of=${of} may=${may} change=${change} />`)}</tbody></table></${Rows}>`}</${Part}>
    <${Part} title="Quotas" make="New limit" may=${may} again=${again} form=${(/** @type {Change} */ change) => html`<${Limit} change=${change} />`}>${(/** @type {Change} */ change) => html`
      <${Rows} part=${quotas} empty=${html`<p class="dim">Nobody is limited.</p>`}>
        <table><thead><tr><th scope="col">For</th><th scope="col">What</th><th scope="col" class="right">At most</th>${last}</tr></thead><tbody>${quotas.rows?.map((/** @type {any} */ of) => html`<${Quota} key=${JSON.stringify(of.entity)} of=${of} may=${may} change=${change} />`)}</tbody></table></${Rows}>`}</${Part}>`;
}
