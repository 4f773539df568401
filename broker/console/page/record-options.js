// The record list's filters by field and its choice of decoders. Both live in the page's address.
import { useState } from './vendor/hooks.js';
import { FORMATS } from './decode.js';
import { change, html } from './view.js';

/** @typedef {Record<string, string>} Params */

const OPERATORS = { eq: '=', ne: '≠', lt: '<', le: '≤', gt: '>', ge: '≥', contains: 'contains', exists: 'is set', missing: 'is null or missing' };

/** The broker's limit. */
const FIELDS_MAX = 8;
const EMPTY = { field: '', of: 'value', op: 'eq', is: '' };
/** The first filter has the parameters `field`, `of`, `op` and `is`, the second `field2` and so on. */
const SUFFIXES = Array.from({ length: FIELDS_MAX }, (_, index) => (index ? String(index + 1) : ''));

/** @param {Params} params @returns {Params[]} */
const filtersOf = (params) => SUFFIXES.filter((suffix) => params[`field${suffix}`])
  .map((suffix) => Object.fromEntries(Object.entries(EMPTY).map(([name, unset]) => [name, params[name + suffix] ?? unset])));

/** The search as the broker takes it. @param {Params} params */
export function searchOf(params) {
  const [field = null, ...fields] = filtersOf(params).map(({ field: path, of: part, op: operator, is: value }) => ({ part, path, operator, value }));
  return { text: params.find ?? '', in: params.in ?? 'any', field, fields, any: params.match === 'any' };
}

/** The filtered fields in words; empty without a filter. @param {Params} params */
export const fieldNames = (params) => filtersOf(params).map(({ field }) => field).join(params.match === 'any' ? ' or ' : ' and ');

/** @param {Params[]} rows @param {string} match */
function applyFilters(rows, match) {
  const used = rows.map((row) => ({ ...row, field: row.field.trim() })).filter(({ field }) => field);
  const params = SUFFIXES.flatMap((suffix, index) => Object.keys(EMPTY).map((name) => [name + suffix, /** @type {Params | undefined} */ (used[index])?.[name] ?? '']));
  change({ ...Object.fromEntries(params), match: used.length > 1 ? match : '' });
}

/** @param {{row: Params, index: number, edit: (row: Params) => void}} props */
function FilterFields({ row, index, edit }) {
  const bind = (/** @type {string} */ name, /** @type {string} */ label) => ({
    'aria-label': `${label} ${SUFFIXES[index]}`.trim(),
    value: row[name],
    onInput: (/** @type {{target: HTMLInputElement}} */ event) => edit({ ...row, [name]: event.target.value }),
  });
  return html`<select ...${bind('of', 'Part to filter')}><option value="value">Value's field</option><option value="key">Key's field</option></select>
    <input placeholder="customer.country" ...${bind('field', 'Field path')} />
    <select ...${bind('op', 'Operator')}>${Object.entries(OPERATORS).map(([name, title]) => html`<option value=${name}>${title}</option>`)}</select>
    ${!['exists', 'missing'].includes(row.op) && html`<input placeholder="NL" ...${bind('is', 'Compare to')} />`}`;
}

/** @param {{params: Params}} props */
function FieldFilters({ params }) {
  const applied = filtersOf(params);
  const [draft, setRows] = useState(applied.length ? applied : [EMPTY]);
  const rows = /** @type {Params[]} */ (draft);
  const [match, setMatch] = useState(params.match === 'any' ? 'any' : '');
  const submit = (/** @type {Event} */ event) => {
    event.preventDefault();
    applyFilters(rows, match);
  };
  const buttons = html`<button>Filter</button>
    ${rows.length < FIELDS_MAX && html`<button type="button" onClick=${() => setRows([...rows, EMPTY])}>Add field</button>`}
    ${applied.length > 0 && html`<button type="button" onClick=${() => applyFilters([], '')}>Clear</button>`}`;
  return html`<form class="stack" onSubmit=${submit}>
    ${rows.map((row, index) => html`<div class="filters"><${FilterFields} row=${row} index=${index} edit=${(/** @type {Params} */ edited) => setRows(rows.map((old, at) => (at === index ? edited : old)))} />
      ${rows.length === 1 ? buttons : html`<button type="button" class="quiet" aria-label=${`Remove field ${index + 1}`} onClick=${() => setRows(rows.filter((_, at) => at !== index))}>Remove</button>`}</div>`)}
    ${rows.length > 1 && html`<div class="filters"><select aria-label="Combine fields" value=${match} onChange=${(/** @type {{target: HTMLSelectElement}} */ event) => setMatch(event.target.value)}>
      <option value="">All must match</option><option value="any">One must match</option></select>${buttons}</div>`}</form>`;
}

/** @param {{title: string, param: string, params: Params}} props */
const Decoder = ({ title, param, params }) => html`<select aria-label=${`${title} decoder`} value=${params[param] ?? ''} onChange=${(/** @type {{target: HTMLSelectElement}} */ event) => change({ [param]: event.target.value })}>
  <option value="">${title}s: automatic</option>${Object.keys(FORMATS).map((name) => html`<option value=${name}>${title}s: ${name}</option>`)}</select>`;

/** @param {{params: Params}} props */
export const RecordOptions = ({ params }) => html`<div class="bar"><${FieldFilters} key=${JSON.stringify([filtersOf(params), params.match])} params=${params} />
  <span class="end"><${Decoder} title="Key" param="keys" params=${params} /><${Decoder} title="Value" param="values" params=${params} /></span></div>`;
