// Registers and deletes schemas. Each change first shows its effect, and editing the form withdraws that preview.
import { useMemo, useRef, useState } from './vendor/hooks.js';
import { ask } from './ask.js';
import { differences, marked } from './diff.js';
import { indented, Lines, linesOf } from './schema-lines.js';
import { focused, html, State, Trouble } from './view.js';
import { count } from './words.js';

/** @typedef {import('./schema-lines.js').Link} Link */
/** @typedef {import('./schema-lines.js').Version} Version */
/** @typedef {{subject: string, format: string, schema: string, references: (Link & {name: string})[]}} Draft */
/** @typedef {{schema: string, is_compatible: boolean, problems: string[], compatibility: string | null, latest: Version | null, existing: number | null}} Check */

const FORMATS = { AVRO: 'Avro', PROTOBUF: 'Protobuf', JSON: 'JSON Schema' };

/** @param {FormData} fields @returns {Draft} */
function draftOf(fields) {
  const [subject, format, schema, lines] = ['subject', 'format', 'schema', 'references'].map((name) => String(fields.get(name)));
  const references = lines.split('\n').filter((line) => line.trim()).map((line) => {
    const [, name, referenced, version] = line.trim().match(/^(.+?)\s*=\s*(.+)@(\d+)$/) ?? [];
    if (!name) throw { code: 'INVALID', message: `Write the reference “${line}” as NAME=SUBJECT@VERSION.` };
    return { name, subject: referenced, version: Number(version) };
  });
  return { subject: subject.trim(), format, schema, references };
}

/** @param {{draft: Draft, check: Check, register: () => void}} props */
function Preview({ draft, check: { schema, is_compatible: isCompatible, problems, compatibility, latest, existing }, register }) {
  const lines = useMemo(() => {
    // A new version keeps the metadata and rules of the latest. `schema` has the layout that the registry stores.
    const after = linesOf({ ...latest, ...draft, schema, version: 0 });
    return latest ? differences(linesOf(latest), after) : marked('+', after);
  }, [draft, schema, latest]);
  const level = compatibility ? ` (${compatibility})` : '';
  const [kind, verdict] = existing != null ? ['idle', `This schema is already version ${existing}.`]
    : !isCompatible ? ['bad', latest ? `Invalid or not compatible${level}` : 'Invalid']
      : !latest ? ['good', `Valid. This creates the subject ${draft.subject}.`]
        : compatibility === 'NONE' ? ['warn', 'Valid. Compatibility is not checked (NONE).'] : ['good', `Compatible${level}`];
  return html`<section class="plan schema" aria-label="Preview" tabindex="-1" ref=${focused}><p class="subject"><${State} kind=${kind}>${verdict}</${State}></p>
    ${existing == null && problems.length > 0 && html`<ul>${problems.map((problem) => html`<li>${problem}</li>`)}</ul>`}
    ${lines.length > 0 && html`<h2>${latest ? `Changes from version ${latest.version}` : 'First version'}</h2><${Lines} lines=${lines} label="Differences" />`}
    ${isCompatible && existing == null && html`<div class="line"><button type="button" class="main" onClick=${register}>Register</button></div>`}</section>`;
}

/** `from` fills the form, and fixes its subject. @param {{from?: Version, done: (added: Link) => void}} props */
export function RegisterSchema({ from, done }) {
  const [{ draft, check, problem }, set] = useState({});
  const edits = useRef(0);
  const withdraw = () => {
    edits.current += 1;
    set({});
  };
  const preview = async (/** @type {Event & {target: HTMLFormElement}} */ event) => {
    event.preventDefault();
    const editsBefore = edits.current;
    try {
      const typed = draftOf(new FormData(event.target));
      const result = await ask('check-schema', typed);
      if (edits.current === editsBefore) set({ draft: typed, check: result });
    } catch (error) {
      set({ problem: error });
    }
  };
  const register = () => {
    withdraw();
    ask('change/register-schema', draft).then(({ version }) => done({ subject: draft.subject, version }), (error) => set({ problem: error }));
  };
  const [initial] = useState(() => ({
    subject: from?.subject,
    format: from?.schemaType,
    schema: from ? indented(from.schema).join('\n') : '',
    references: (from?.references ?? []).map(({ name, subject, version }) => `${name}=${subject}@${version}`).join('\n'),
  }));
  return html`<form class="send" onSubmit=${preview} onInput=${withdraw}>
      <label>Subject <input name="subject" required placeholder="orders-value" defaultValue=${initial.subject} readonly=${Boolean(from)} ref=${from ? undefined : focused} /></label>
      <label>Format <select name="format">${Object.entries(FORMATS).map(([name, title]) => html`<option value=${name} defaultSelected=${name === initial.format}>${title}</option>`)}</select></label>
      <label class="wide">Schema text <textarea name="schema" rows="14" required spellcheck=${false} defaultValue=${initial.schema} /></label>
      <label class="wide">References, one per line <textarea name="references" rows="2" spellcheck=${false} placeholder="NAME=SUBJECT@VERSION" defaultValue=${initial.references} /></label>
      <button>Check…</button><${Trouble} problem=${problem} /></form>
    ${check && html`<${Preview} draft=${draft} check=${check} register=${register} />`}`;
}

/** @typedef {{title: string, warning: string, change: string, args: object, result: string, next?: number, latest?: number}} Deletion */

/** The deletions that a version's page offers. Only what is soft-deleted can be deleted permanently. @param {Version} shown @param {number[]} versions @param {number[]} live @returns {Deletion[]} */
function deletions({ subject, version, deleted }, versions, live) {
  const soft = 'Records that use it can still be decoded, but producers no longer find it.';
  const permanent = 'Records that use it cannot be decoded any more, unless another subject has the same schema. This cannot be undone.';
  const others = (/** @type {number[]} */ numbers) => numbers.filter((number) => number !== version);
  const all = `${subject} with ${count((live.length ? live : versions).length, 'version')}`;
  return [
    deleted
      ? { title: 'Delete version permanently', warning: `This permanently deletes version ${version}. ${permanent}`, change: 'delete-schema', args: { subject, version, permanent: true }, result: `Version ${version} is deleted permanently.`, next: others(live).at(-1) ?? others(versions).at(-1) }
      : { title: 'Delete version', warning: `This soft-deletes version ${version}. ${soft}`, change: 'delete-schema', args: { subject, version }, result: `Version ${version} is soft-deleted.`, next: version, latest: live.at(-1) === version ? live.at(-2) : undefined },
    live.length || !deleted
      ? { title: 'Delete subject', warning: `This soft-deletes ${all}. ${soft}`, change: 'delete-subject', args: { subject }, result: 'The subject is soft-deleted.', next: version }
      : { title: 'Delete subject permanently', warning: `This permanently deletes ${all}. ${permanent}`, change: 'delete-subject', args: { subject, permanent: true }, result: '' },
  ];
}

/** `done` gets the version to show next, if the subject still has one. @param {{shown: Version, versions: number[], live: number[], done: (result: string, next?: number) => void}} props */
export function DeleteSchema({ shown, versions, live, done }) {
  const [{ plan, lines, problem }, set] = useState({});
  const fail = (/** @type {unknown} */ error) => set({ problem: error });
  const preview = async (/** @type {Deletion} */ deletion) => {
    const latest = deletion.latest && await ask('schema', { subject: shown.subject, version: deletion.latest });
    set({ plan: deletion, lines: latest && differences(linesOf(shown), linesOf(latest)) });
  };
  const confirm = () => {
    set({});
    ask(`change/${plan.change}`, plan.args).then(() => done(plan.result, plan.next), fail);
  };
  return html`<h2>Delete</h2>
    <div class="line">${deletions(shown, versions, live).map((deletion) => html`<button type="button" onClick=${() => preview(deletion).catch(fail)}>${deletion.title}…</button>`)}</div>
    ${plan && html`<section class="plan schema" aria-label="Deletion" tabindex="-1" ref=${focused}><p class="subject">${plan.warning}</p>
      ${lines && html`<h2>Version ${plan.latest} becomes the latest</h2><${Lines} lines=${lines} label="Changes of the latest version" />`}
      <div class="line"><button type="button" class="danger" onClick=${confirm}>${plan.title}</button><button type="button" onClick=${() => set({})}>Cancel</button></div></section>`}
    <${Trouble} problem=${problem} />`;
}
