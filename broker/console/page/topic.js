// One topic: its records, partitions, settings, readers, ACLs and Iceberg table.
import { useState } from './vendor/hooks.js';
import { ask, useAnswer } from './ask.js';
import { focused, html, State, to, Trouble } from './view.js';
import { TopicClients } from './clients.js';
import { IcebergTable, mayHaveTable } from './iceberg.js';
import { MirrorMark } from './mirrors.js';
import { GroupRows } from './overview.js';
import { PartitionChanges } from './partition-changes.js';
import { Records } from './records.js';
import { Send } from './send.js';
import { TopicAcls } from './topic-acls.js';
import { bytes, count, number, plainly, short } from './words.js';

/** @param {{of: any}} props */
const Partitions = ({ of }) => html`<table><thead><tr><th scope="col" class="right">Partition</th><th scope="col" class="right">Leader</th><th scope="col">Replicas</th><th scope="col">In sync</th><th scope="col" class="right more">First offset</th><th scope="col" class="right">End</th><th scope="col" class="right">Size</th></tr></thead>
  <tbody>${of.partition_list.map((/** @type {any} */ one) => html`<tr key=${one.index}><th scope="row" class="right"><a data-row href=${to(['topics', of.name], { partition: String(one.index) })}>${one.index}</a></th>
    <td class="right">${one.leader < 0 ? html`<${State} kind="bad">none</${State}>` : one.leader}</td><td>${one.replicas.join(', ')}</td>
    <td>${one.in_sync.length < one.replicas.length ? html`<${State} kind="warn">${one.in_sync.join(', ') || 'none'}</${State}>` : one.in_sync.join(', ')}</td>
    <td class="right more">${one.start}</td><td class="right">${one.end}</td><td class="right">${one.bytes == null ? '' : bytes(one.bytes)}</td></tr>`)}</tbody></table>`;

/** @param {{of: any, resource: object, may: boolean, done: () => void}} props */
function Setting({ of, resource, may, done }) {
  const [edits, setEdits] = useState(false);
  const [problem, set] = useState(undefined);
  const change = async (/** @type {string | null} */ value) => {
    try {
      await ask('change/set', { ...resource, key: of.key, value });
      set(undefined);
      setEdits(false);
      done();
    } catch (trouble) {
      set(trouble);
    }
  };
  const submit = (/** @type {any} */ event) => {
    event.preventDefault();
    change(event.target.elements.value.value);
  };
  return html`<tr><th scope="row"><span title=${of.doc}>${of.key}</span>${of.own && html` <span class="tag">set here</span>`}${of.inherited && html` <span class="tag">${of.inherited}</span>`}</th>
    <td>${edits ? html`<form class="line" onSubmit=${submit}><input name="value" aria-label=${of.key} defaultValue=${of.value} ref=${focused} /><button class="main">Save</button>
        ${of.own && html`<button type="button" onClick=${() => change(null)}>Use the default</button>`}<button type="button" onClick=${() => setEdits(false)}>Cancel</button><${Trouble} problem=${problem} /></form>
        <p class="dim">${of.doc}</p>`
    : html`<code>${of.secret ? 'secret' : of.value}</code> <span class="dim">${plainly(of.key, of.value)}</span>`}</td>
    <td class="right">${may && !of.fixed && !of.secret && !edits && html`<button type="button" class="quiet" aria-label=${`Change ${of.key}`} onClick=${() => setEdits(true)}>Change</button>`}</td></tr>`;
}

/** @param {{settings: any[] | null, resource: object, may: boolean, done: () => void}} props */
export function Settings({ settings, resource, may, done }) {
  const [find, set] = useState('');
  if (!settings) return html`<p class="empty">You may read this topic, but not see its settings.</p>`;
  const shown = settings.filter((/** @type {any} */ one) => one.key.includes(find));
  const first = (/** @type {any} */ one) => (one.own ? 0 : one.inherited ? 1 : 2);
  shown.sort((/** @type {any} */ a, /** @type {any} */ b) => first(a) - first(b) || (a.key < b.key ? -1 : 1));
  return html`<input type="search" class="search" aria-label="Find a setting" placeholder="Find a setting  /" value=${find} onInput=${(/** @type {any} */ event) => set(event.target.value)} />
    <table><thead><tr><th scope="col">Setting</th><th scope="col">Value</th><td></td></tr></thead><tbody>${shown.map((/** @type {any} */ one) => html`<${Setting} key=${one.key} of=${one} resource=${resource} may=${may} done=${done} />`)}</tbody></table>`;
}

/** Deleting needs the name, and for an internal topic also consent to its `loss`. @param {{name: string, loss: string | null}} props */
function Delete({ name, loss }) {
  const [accepts, setAccepts] = useState(false);
  const [problem, set] = useState(undefined);
  const [typed, setTyped] = useState('');
  const remove = async (/** @type {any} */ event) => {
    event.preventDefault();
    try {
      await ask('change/delete-topic', { name, typed_name: typed, accepts_loss: accepts });
      location.hash = to(['topics']);
    } catch (trouble) {
      set(trouble);
    }
  };
  return html`<h2>Delete this topic</h2>
    ${loss && html`<p><${State} kind="warn">This is an internal topic. Delete it only as a repair.</${State}></p><p>${loss}</p>`}
    <form class="line" onSubmit=${remove}><label>Its records are gone for good. Type its name <input value=${typed} onInput=${(/** @type {any} */ event) => setTyped(event.target.value)} autocomplete="off" /></label>
    ${loss && html`<label class="check"><input type="checkbox" checked=${accepts} onChange=${(/** @type {any} */ event) => setAccepts(event.target.checked)} /> I accept this loss</label>`}
    <button class="danger" disabled=${typed !== name || (Boolean(loss) && !accepts)}>Delete ${name}</button><${Trouble} problem=${problem} /></form>`;
}

/** @param {{name: string, place: any, session: any}} props */
export function Topic({ name, place, session }) {
  const { tab = 'records' } = place.params;
  const { answer: of, problem, again } = useAnswer('topic', { name });
  const unavailable = of?.partition_list.filter((/** @type {any} */ one) => one.end == null).length;
  const tabs = [['records', 'Records'], ['partitions', 'Partitions'], ['settings', 'Settings'], ['groups', 'Groups'], ['clients', 'Clients'], ['acls', 'ACLs'],
    ...(of && mayHaveTable(of.settings) ? [['iceberg', 'Iceberg']] : []), ...(session.may_change ? [['send', 'Send']] : [])];
  const pages = {
    records: () => html`<${Records} topic=${of} params=${place.params} may=${session.may_change} />`,
    partitions: () => html`<${Partitions} of=${of} />${session.may_change && html`<${PartitionChanges} topic=${of} done=${again} />`}`,
    settings: () => html`<${Settings} settings=${of.settings} resource=${{ topic: name }} may=${session.may_change} done=${again} />${session.may_change && html`<${Delete} name=${name} loss=${of.loss} />`}`,
    groups: () => (of.groups.length ? html`<table><thead><tr><th scope="col">Group</th><th scope="col">State</th><th scope="col" class="more">Kind</th><th scope="col" class="right">Lag here</th></tr></thead><tbody><${GroupRows} groups=${of.groups} /></tbody></table>${of.readers > of.groups.length && html`<p class="pages">${of.groups.length} of ${number(of.readers)} are shown. <a href=${to(['groups'])}>Find another one</a></p>`}`
      : html`<p class="empty">No group reads this topic yet. A consumer group appears when it subscribes or commits, a share group with its first fetch.</p>`),
    clients: () => html`<${TopicClients} key=${name} name=${name} />`,
    acls: () => html`<${TopicAcls} key=${name} name=${name} />`,
    iceberg: () => html`<${IcebergTable} key=${name} name=${name} />`,
    send: () => html`<${Send} topic=${name} done=${again} />`,
  };
  return html`<div class="bar"><h1>${name}</h1>${of?.internal && html`<span class="tag">internal</span>`}
      ${of && html`<span class="dim">${count(of.records, 'record')}${of.bytes == null ? '' : `, ${bytes(of.bytes)}`}${of.rate ? `, ${short(of.rate)} records/s` : ''}</span>`}
      ${session.has_mirrors && html`<${MirrorMark} name=${name} />`}
      ${unavailable > 0 && html`<${State} kind="warn">not counting ${count(unavailable, 'unavailable partition')}</${State}>`}</div>
    <${Trouble} problem=${problem} />${!of && problem?.code === 'NOT_FOUND' && html`<p><a href=${to(['topics'], { find: name })}>Look for it among the topics</a></p>`}
    ${of && html`<nav class="tabs" aria-label=${name}>${tabs.map(([id, title]) => html`<a href=${to(['topics', name], id === 'records' ? {} : { tab: id })} aria-current=${id === tab ? 'page' : undefined}>${title}</a>`)}</nav>
      ${(pages[tab] ?? pages.records)()}`}`;
}
