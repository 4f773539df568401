// The record list's filter by field and its choice of decoders. Both live in the page's address.
import { useState } from './vendor/hooks.js';
import { FORMATS } from './decode.js';
import { change, html } from './view.js';

/** @typedef {Record<string, string>} Params */

const OPERATORS = { eq: '=', ne: '≠', lt: '<', le: '≤', gt: '>', ge: '≥', contains: 'contains', exists: 'is set', missing: 'is null or missing' };

/** The search as the broker takes it. @param {Params} params */
export function searchOf({ find = '', in: where = 'any', field = '', of: part = 'value', op: operator = 'eq', is: value = '' }) {
  return { text: find, in: where, field: field ? { part, path: field, operator, value } : null };
}

/** @param {{params: Params}} props */
function FieldFilter({ params: { field = '', of = 'value', op = 'eq', is = '' } }) {
  const [draft, setDraft] = useState({ field, of, op, is });
  const bind = (/** @type {string} */ name) => ({
    value: draft[name],
    onInput: (/** @type {{target: HTMLInputElement}} */ event) => setDraft({ ...draft, [name]: event.target.value }),
  });
  const submit = (/** @type {Event} */ event) => {
    event.preventDefault();
    change({ ...draft, field: draft.field.trim() });
  };
  return html`<form class="filters" onSubmit=${submit}>
    <select aria-label="Part to filter" ...${bind('of')}><option value="value">Value's field</option><option value="key">Key's field</option></select>
    <input aria-label="Field path" placeholder="customer.country" ...${bind('field')} />
    <select aria-label="Operator" ...${bind('op')}>${Object.entries(OPERATORS).map(([name, title]) => html`<option value=${name}>${title}</option>`)}</select>
    ${!['exists', 'missing'].includes(draft.op) && html`<input aria-label="Compare to" placeholder="NL" ...${bind('is')} />`}
    <button>Filter</button>${field && html`<button type="button" onClick=${() => change({ field: '', of: '', op: '', is: '' })}>Clear</button>`}</form>`;
}

/** @param {{title: string, param: string, params: Params}} props */
const Decoder = ({ title, param, params }) => html`<select aria-label=${`${title} decoder`} value=${params[param] ?? ''} onChange=${(/** @type {{target: HTMLSelectElement}} */ event) => change({ [param]: event.target.value })}>
  <option value="">${title}s: automatic</option>${Object.keys(FORMATS).map((name) => html`<option value=${name}>${title}s: ${name}</option>`)}</select>`;

/** @param {{params: Params}} props */
export const RecordOptions = ({ params }) => html`<div class="bar"><${FieldFilter} key=${JSON.stringify(searchOf(params).field)} params=${params} />
  <span class="end"><${Decoder} title="Key" param="keys" params=${params} /><${Decoder} title="Value" param="values" params=${params} /></span></div>`;
