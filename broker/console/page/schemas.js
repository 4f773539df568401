// The schema registry: its subjects, their versions and references, and the differences between versions.
import { useMemo, useState } from './vendor/hooks.js';
import { useAnswer } from './ask.js';
import { differences, marked } from './diff.js';
import { DeleteSchema, RegisterSchema } from './schema-changes.js';
import { Lines, linesOf } from './schema-lines.js';
import { change, Command, Copy, Done, html, Pages, Search, State, to, Trouble } from './view.js';
import { count, time } from './words.js';

/** @typedef {import('./schema-lines.js').Link} Link */
/** @typedef {import('./schema-lines.js').Version} Version */
/** @typedef {{params: Record<string, string>}} Place */
/** @typedef {{may_change: boolean}} Session */

/** @param {Link & {target?: string}} props */
export const SchemaLink = ({ subject, version, target }) => html`<a class="subject" target=${target} href=${to(['schemas', subject], { version: String(version) })}>${subject}, version ${version}</a>`;

/** The context with its colons, and the name within it. @param {string} subject */
const splitSubject = (subject) => (subject.match(/^(:\.[^:]*:|)(.*)$/s) ?? []).slice(1);

/** @param {{problem?: import('./ask.js').Problem}} props */
const RegistryTrouble = ({ problem }) => (problem?.code === 'REGISTRY_OFF'
  ? html`<p>The schema registry is off. To switch it on, add this to the brokers' configuration and restart them:</p>
    <${Command} text="ottla.schema.registry.listener=127.0.0.1:8081" /><p class="dim">If another registry uses this cluster's topic _schemas, read about taking it over in the manual first.</p>`
  : html`<${Trouble} problem=${problem} />`);

/** A registry without a leader takes ten seconds to fail. */
const Loading = () => html`<p class="empty">Loading…</p>`;

/** @param {{subject: string, isDeleted: boolean}} props */
function SubjectRow({ subject, isDeleted }) {
  const [, topic, part] = splitSubject(subject)[1].match(/^([\w.-]+)-(key|value)$/) ?? [];
  return html`<tr><th scope="row"><a data-row href=${to(['schemas', subject])}>${subject}</a>${isDeleted && html` <span class="tag">soft-deleted</span>`}</th>
    <td class="names">${topic && html`<a href=${to(['topics', topic])}>${topic}</a>`}</td><td>${part}</td></tr>`;
}

/** @param {{place: Place, session: Session}} props */
export function Subjects({ place, session }) {
  const [isOpen, setOpen] = useState(false);
  const { find = '', page = '0' } = place.params;
  const { answer, problem } = useAnswer('subjects', { find, page: Number(page), deleted: true }, 0);
  return html`<div class="bar"><h1>Schemas</h1>${answer && html`<${Search} value=${find} label="Find a subject" /><span class="dim">${count(answer.count, 'subject')}</span>`}
      ${answer && session.may_change && html`<button type="button" class="end" aria-expanded=${isOpen} onClick=${() => setOpen(!isOpen)}>New schema</button>`}</div>
    ${isOpen && html`<${RegisterSchema} done=${(/** @type {Link} */ { subject, version }) => location.assign(to(['schemas', subject], { version: String(version) }))} />`}
    <${answer || problem ? RegistryTrouble : Loading} problem=${problem} />
    ${answer && (answer.count ? html`<table><thead><tr><th scope="col">Subject</th><th scope="col">Topic</th><th scope="col">Part</th></tr></thead>
      <tbody>${answer.rows.map((/** @type {string} */ subject) => html`<${SubjectRow} key=${subject} subject=${subject} isDeleted=${answer.deleted.includes(subject)} />`)}</tbody></table><${Pages} count=${answer.count} page=${Number(page)} />`
    : html`<p class="empty">${find ? `No subject has “${find}” in its name.` : 'There is no subject that you may see. A serializer registers one with its first record.'}</p>`)}`;
}

/** @param {{shown: Version, other: number}} props */
function Differences({ shown, other }) {
  const { answer, problem } = useAnswer('schema', { subject: shown.subject, version: other }, 0);
  const lines = useMemo(() => answer && differences(linesOf(answer), linesOf(shown)), [answer, shown]);
  return html`<h2>Changes from version ${other} to version ${shown.version}</h2><${Trouble} problem=${problem} />
    ${lines && (lines.length ? html`<${Lines} lines=${lines} label="Differences" />` : html`<p class="empty">There are no differences.</p>`)}`;
}

/** @param {{title: string, links: Link[], more?: number}} props */
const Links = ({ title, links, more = 0 }) => links.length > 0 && html`<h2>${title}</h2>
  <ul>${links.map((link) => html`<li><${SchemaLink} ...${link} /></li>`)}${more > 0 && html`<li>and ${count(more, 'other schema')}</li>`}</ul>`;

/** @param {{rules: string[] | null}} props */
const Unchecked = ({ rules }) => (rules ? rules.map((rule) => html`<p><${State} kind="warn">Ottla's payload validation does not check ${rule}</${State}></p>`)
  : html`<p class="dim">It is unknown which rules of this version payload validation checks.</p>`);

/** @param {{name: string, place: Place, session: Session}} props */
export function Subject({ name, place, session }) {
  const [isOpen, setOpen] = useState(false);
  // Each change loads the subject again.
  const [{ changes, result }, setChanged] = useState({ changes: 0, result: '' });
  const changed = (/** @type {string} */ message, /** @type {number | undefined} */ number) => {
    setOpen(false);
    setChanged({ changes: changes + 1, result: message });
    if (number) change({ version: String(number), compare: '' });
    else location.assign(to(['schemas']));
  };
  const { version = '', compare = '' } = place.params;
  // Old registries stored -1 in a reference to the latest version.
  const { answer, problem } = useAnswer('subject', { subject: name, version: Number(version) > 0 ? Number(version) : null, changes }, 0);
  const lines = useMemo(() => answer && marked(' ', linesOf(answer.shown)), [answer]);
  if (!answer || problem) return html`<h1>${name}</h1><${problem ? RegistryTrouble : Loading} problem=${problem} />`;
  const { shown } = answer;
  const options = () => [...new Set([...answer.versions, shown.version])].reverse().map((one) => html`<option value=${String(one)}>Version ${one}</option>`);
  const pick = (/** @type {string} */ param) => (/** @type {{target: HTMLSelectElement}} */ event) => change({ [param]: event.target.value });
  const facts = [['Format', shown.schemaType], ['Id', shown.id], ['GUID', shown.guid], ['Compatibility', answer.compatibility], ['Registered', shown.ts && time(shown.ts, false, 0)]];
  const inContext = (/** @type {Link} */ link) => (link.subject.startsWith(':.') ? link : { ...link, subject: splitSubject(shown.subject)[0] + link.subject });
  return html`<div class="bar"><h1>${name}</h1>${shown.deleted && html`<span class="tag">deleted version</span>`}
      ${session.may_change && html`<button type="button" class="end" aria-expanded=${isOpen} onClick=${() => setOpen(!isOpen)}>New version</button>`}</div>
    ${isOpen && html`<${RegisterSchema} from=${shown} done=${(/** @type {Link} */ added) => changed(`Version ${added.version} is registered.`, added.version)} />`}<${Done} says=${result} />
    <div class="line"><select aria-label="Version" value=${String(shown.version)} onChange=${pick('version')}>${options()}</select>
      ${answer.versions.length > 1 && html`<select aria-label="Compare with" value=${compare} onChange=${pick('compare')}><option value="">${compare ? 'No comparison' : 'Compare with…'}</option>${options()}</select>`}
      <${Copy} text=${shown.schema} label="Copy schema" /></div>
    <dl class="facts">${facts.map(([title, value]) => value != null && html`<div><dt>${title}</dt><dd>${value}</dd></div>`)}</dl>
    <${Unchecked} rules=${answer.unchecked} />
    ${compare ? html`<${Differences} key=${compare} shown=${shown} other=${Number(compare)} />` : html`<${Lines} lines=${lines} label="Schema" />`}
    <${Links} title="References" links=${(shown.references ?? []).map(inContext)} />
    <${Links} title="Referenced by" links=${answer.referrers} more=${answer.referrers_left_out} />
    ${session.may_change && html`<${DeleteSchema} key=${`${shown.version} ${changes}`} shown=${shown} versions=${answer.versions} live=${answer.live_versions} done=${changed} />`}`;
}
