// A topic's Iceberg table: its lag, problems and gaps, and a query for each engine. The tab changes nothing.
import { useAnswer } from './ask.js';
import { capitalized, withCode } from './health.js';
import { Copy, html, State, Trouble } from './view.js';
import { bytes, number, span, time } from './words.js';

/** @typedef {{location: string, rows: number, files: number, bytes: number, committed_at_ms: number, error_rows: number, missed_offsets: number}} Contents */
/**
 * @typedef {{namespace: string, name: string, mode: string, state: keyof typeof MARKS, lag_records: number | null, lag_ms: number | null,
 *   contents: Contents | null, problems: {cause: string, fix: string}[], notes: string[], gaps: {found_at_ms: number, text: string}[],
 *   catalog: {needs_login: boolean} | null, queries: {engine: string, text: string}[], current_state?: {engine: string, text: string}[]}} Table
 */

/** The broker asks the leaders for each status. */
const INTERVAL_MS = 3000;
const MARKS = { unknown: 'bad', starting: 'idle', 'catching-up': 'idle', current: 'good', late: 'warn', failing: 'bad' };

/** A viewer who may not see the settings may still see the table. @param {{key: string, value: string}[] | null} settings */
export const mayHaveTable = (settings) => !settings || settings.some(({ key, value }) => key === 'ottla.iceberg.mode' && value.trim().toLowerCase() !== 'off');

/** @template T @param {string} name @param {T | null | undefined} value @param {(value: T) => string} show */
const fact = (name, value, show) => html`<div><dt>${name}</dt><dd>${value == null ? 'unknown' : show(value)}</dd></div>`;

/** @param {{table: Table}} props */
const Status = ({ table, table: { contents } }) => html`<section aria-label="Table">
  <h2>${table.namespace}.${table.name} <span class="tag">${table.mode}</span></h2>
  <p><${State} kind=${MARKS[table.state]}>${capitalized(table.state.replace('-', ' '))}</${State}></p>
  <dl class="facts">${fact('Lag in records', table.lag_records, number)}${fact('Lag in time', table.lag_ms, span)}
    ${fact('Rows', contents?.rows, number)}${fact('Error rows', contents?.error_rows, number)}${fact('Missed offsets', contents?.missed_offsets, number)}
    ${fact('Files', contents?.files, number)}${fact('Size', contents?.bytes, bytes)}
    ${fact('Last commit', contents?.committed_at_ms, (ms) => time(ms, false))}${fact('Location', contents?.location, String)}</dl>
  <ul class="why">${table.problems.map(({ cause, fix }) => html`<li><${State} kind="bad">${withCode(cause)}</${State}><p>${withCode(capitalized(fix))}.</p></li>`)}</ul>
  ${Boolean(contents?.error_rows) && html`<p>Find the records that could not be decoded with <code>WHERE _kafka_error IS NOT NULL</code>.</p>`}
  ${table.notes.map((note) => html`<p class="dim">Note: ${withCode(note)}</p>`)}</section>`;

/** @param {{table: Table}} props */
const Gaps = ({ table }) => table.gaps.length > 0 && html`<section aria-label="Gaps"><h2>Gaps</h2>
  <ul class="why">${table.gaps.map((gap) => html`<li><${State} kind="warn">${capitalized(gap.text)}</${State}><p class="dim">Found ${time(gap.found_at_ms, false)}</p></li>`)}</ul></section>`;

/** @param {{table: Table}} props */
const Queries = ({ table }) => html`
  ${!table.catalog && html`<p>This broker has no catalog. Set <code>ottla.iceberg.catalog.listener</code> to query tables by name, from any engine.</p>`}
  ${table.catalog?.needs_login && html`<p>Replace the placeholders in a query with your login to the catalog.</p>`}
  ${table.queries.map(({ engine, text }) => html`<section key=${engine} aria-label=${engine}><h2>${engine} <${Copy} text=${text} /></h2><pre>${text}</pre></section>`)}
  ${table.current_state?.map(({ engine, text }) => html`<section key=${engine} aria-label=${`Current state in ${engine}`}>
    <h2>The latest row of each key, in ${engine} <${Copy} text=${text} /></h2><pre>${text}</pre></section>`)}`;

/** @param {{name: string}} props */
export function IcebergTable({ name }) {
  const { answer: table, problem } = useAnswer('table', { name }, INTERVAL_MS);
  // The last known lag would look current, so it is not shown beside an error.
  if (problem) return html`<p><${State} kind="warn">Status unknown</${State}></p><${Trouble} problem=${problem} />`;
  if (table === null) return html`<p class="empty">This topic has no table. The setting <code>ottla.iceberg.mode</code> starts one.</p>`;
  return table && html`<${Status} table=${table} /><${Gaps} table=${table} /><${Queries} table=${table} />`;
}
