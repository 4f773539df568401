// The connected applications and their trouble, for the cluster or for one topic.
import { useAnswer } from './ask.js';
import { capitalized } from './health.js';
import { change, html, Pages, State, to, Trouble } from './view.js';
import { bytes, count, number, span } from './words.js';

/** @typedef {{batches: number, records: number, bytes: number, acks: string, idle_ms: number}} Writes */
/**
 * @typedef {{user: string | null, name: string, client_id: string, client_ids: string[], addresses: string[], brokers: number[],
 *   listeners: string[], protocols: string[], mechanisms: string[], software: string[], connections: number, age_ms: number | null,
 *   requests: number, bytes_in: number, bytes_out: number, throttled_ms: number, last_error: {error: string, api: string | null, ago_ms: number} | null,
 *   writes: Record<string, Writes>, reads: Record<string, {bytes: number, idle_ms: number}>, groups: string[], is_incomplete: boolean,
 *   trouble: {kind: string, cause: string, fix: string}[]}} Application
 */
/** @typedef {{rows: Application[], count: number, connections: number, unanswered: {broker: number, cause: string}[], omitted: number}} List */
/** @typedef {[title: string, classes: string, cell: (row: Application) => unknown]} Column */

/** Every broker is asked each time. */
const INTERVAL_MS = 3000;
const ITEMS_MAX = 5;

const dim = (/** @type {string} */ text) => html`<span class="dim">${text}</span>`;

/** The first few items, as links if they have a page. @param {(string | number)[]} items @param {string} none @param {string=} page */
function some(items, none, page) {
  if (!items.length) return dim(none);
  const shown = items.slice(0, ITEMS_MAX).map((item, index) => [index > 0 && ', ', page ? html`<a href=${to([page, String(item)])}>${item}</a>` : item]);
  return [shown, items.length > ITEMS_MAX && dim(` and ${number(items.length - ITEMS_MAX)} more`)];
}

/** @param {Application} row */
const lastError = ({ last_error: last }) => (last ? [last.error, dim(`${last.api ? ` for ${last.api}` : ''}, ${span(last.ago_ms)} ago`)] : dim('none'));

/** What a narrow table has no room for, and the rest. @param {{row: Application}} props */
function Facts({ row }) {
  const facts = [
    ['Client ids', some(row.client_ids, '')], ['Addresses', some(row.addresses, '')], ['Software', some(row.software, 'unknown')],
    ['Brokers', some(row.brokers, '')], ['Listener', some(row.listeners, '')], ['Protocol', some(row.protocols, '')],
    ['Mechanism', some(row.mechanisms, row.user == null ? 'unknown' : 'none')], ['Age', row.age_ms == null ? dim('closed') : span(row.age_ms)],
    ['Traffic', `${count(row.requests, 'request')}, ${bytes(row.bytes_in)} in, ${bytes(row.bytes_out)} out`],
    ['Throttled', row.throttled_ms ? span(row.throttled_ms) : dim('never')], ['Last error', lastError(row)],
    ['Writes', some(Object.keys(row.writes), 'none', 'topics')], ['Reads', some(Object.keys(row.reads), 'none', 'topics')], ['Groups', some(row.groups, 'none', 'groups')],
  ];
  return html`<dl>${facts.map(([name, value]) => html`<div><dt>${name}</dt><dd>${value}</dd></div>`)}</dl>
    ${row.is_incomplete && html`<p class="dim">It uses more topics or groups than are recorded.</p>`}`;
}

/** @param {{label: string, rows: Application[], columns: Column[]}} props */
const Table = ({ label, rows, columns }) => html`<table class="clients" aria-label=${label}>
  <thead><tr><th scope="col">Client id</th><th scope="col">User</th>${columns.map(([title, classes]) => html`<th scope="col" class=${classes}>${title}</th>`)}</tr></thead>
  <tbody>${rows.map((row) => html`<tr key=${JSON.stringify([row.user, row.name, row.addresses[0], row.brokers[0]])}>
    <th scope="row"><details><summary data-row>${row.client_id || dim(row.user == null ? 'unknown' : 'no client id')}</summary><${Facts} row=${row} /></details>
      ${row.trouble.map(({ cause, fix }) => html`<p><${State} kind="warn">${capitalized(cause)}.</${State}> ${dim(`${capitalized(fix)}.`)}</p>`)}</th>
    <td class="names">${row.user ?? dim('login failed')}</td>${columns.map(([, classes, cell]) => html`<td class=${classes}>${cell(row)}</td>`)}</tr>`)}</tbody></table>`;

/** @type {Column[]} */
const ORIGIN = [
  ['Address', 'more names', (row) => some(row.addresses, '')],
  ['Software', 'more names', (row) => some(row.software, 'unknown')],
];

/** @type {Column[]} */
const COLUMNS = [
  ...ORIGIN,
  ['Connections', 'right', (row) => number(row.connections)],
  ['Age', 'more right', (row) => (row.age_ms == null ? dim('closed') : span(row.age_ms))],
  ['In', 'more right', (row) => bytes(row.bytes_in)],
  ['Out', 'more right', (row) => bytes(row.bytes_out)],
  ['Throttled', 'more right', (row) => (row.throttled_ms ? span(row.throttled_ms) : dim('never'))],
  ['Last error', 'more names', lastError],
];

/** @param {{list: List}} props */
const Missing = ({ list }) => html`
  ${list.unanswered.map(({ broker, cause }) => html`<p><${State} kind="warn">Broker ${broker} did not answer, so its clients are missing: ${cause}.</${State}></p>`)}
  ${list.omitted > 0 && html`<p><${State} kind="warn">The list is too long, and lacks ${count(list.omitted, 'row')}. Choose a user.</${State}></p>`}`;

/** A claim that there is no client holds only for the brokers that answered. @param {List} list @param {string} claim */
const empty = (list, claim) => html`<p class="empty">${claim}${list.unanswered.length ? ' on the brokers that answered' : ''}.</p>`;

/** @param {{place: {params: Record<string, string>}}} props */
export function Clients({ place: { params } }) {
  const { topic, user, group, connections, page = '0' } = params;
  const { answer: list, problem } = useAnswer('clients', { topic, user, group, per_connection: Boolean(connections), page: Number(page) }, INTERVAL_MS);
  const filter = (/** @type {string} */ name) => html`<input type="search" aria-label=${capitalized(name)} placeholder=${capitalized(name)} value=${params[name] ?? ''}
    onInput=${(/** @type {{target: HTMLInputElement}} */ event) => change({ [name]: event.target.value, page: '' })} />`;
  const shown = !problem && list;
  return html`<div class="bar"><h1>Clients</h1><div class="filters">${['topic', 'user', 'group'].map(filter)}</div>
      <label class="check"><input type="checkbox" checked=${Boolean(connections)}
        onChange=${(/** @type {{target: HTMLInputElement}} */ event) => change({ connections: event.target.checked ? '1' : '', page: '' })} /> each connection</label>
      ${shown && dim(`${list.unanswered.length ? 'at least ' : ''}${count(list.connections, 'connection')}`)}</div>
    <${Trouble} problem=${problem} />
    ${shown && html`<${Missing} list=${list} />
      ${list.count ? html`<${Table} label="Clients" rows=${list.rows} columns=${COLUMNS} />` : empty(list, topic || user || group ? 'No client matches these exact names' : 'No client is connected')}
      <${Pages} count=${list.count} page=${Number(page)} />`}`;
}

/** The Clients tab of a topic's page. @param {{name: string}} props */
export function TopicClients({ name }) {
  const { answer: list, problem } = useAnswer('clients', { topic: name }, INTERVAL_MS);
  if (problem || !list) return html`<${Trouble} problem=${problem} />`;
  /** @type {Column[]} */
  const writers = [
    ...ORIGIN,
    ['acks', 'more', (row) => row.writes[name].acks],
    ['Records', 'more right', (row) => number(row.writes[name].records)],
    ['Mean batch', 'more right', (row) => bytes(row.writes[name].bytes / row.writes[name].batches)],
    ['Last write', 'right', (row) => `${span(row.writes[name].idle_ms)} ago`],
  ];
  /** @type {Column[]} */
  const readers = [
    ...ORIGIN,
    ['Groups', 'more names', (row) => some(row.groups, list.unanswered.length ? 'unknown' : 'none', 'groups')],
    ['Read', 'more right', (row) => bytes(row.reads[name].bytes)],
    ['Last fetch', 'right', (row) => `${span(row.reads[name].idle_ms)} ago`],
  ];
  const isWhole = list.count === list.rows.length;
  const part = (/** @type {string} */ title, /** @type {'writes' | 'reads'} */ use, /** @type {Column[]} */ columns) => {
    const rows = list.rows.filter((/** @type {Application} */ row) => Object.hasOwn(row[use], name));
    if (!rows.length && !isWhole) return false;
    return html`<h2>${title}</h2>${rows.length ? html`<${Table} label=${title} rows=${rows} columns=${columns} />` : empty(list, `No connected client ${use} this topic`)}`;
  };
  return html`<${Missing} list=${list} />${part('Writers', 'writes', writers)}${part('Readers', 'reads', readers)}
    ${!isWhole && html`<p class="pages">${list.rows.length} of ${number(list.count)} are shown. <a href=${to(['clients'], { topic: name })}>See all</a></p>`}`;
}
