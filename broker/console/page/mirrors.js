// The mirrors: their lag, their problems and their topics. The page changes nothing.
import { useAnswer } from './ask.js';
import { capitalized, RiskItem, useHealth, withCode } from './health.js';
import { html, Pages, Search, Sort, State, to, Trouble } from './view.js';
import { bytes, count, number, span } from './words.js';

/** @typedef {{records: number | null, seconds: number | null}} Lag */
/** @typedef {{name: string, mirror: string, phase: string, waiting_for: string | null, partitions: number, lag: Lag | null, failed: number, errors: number, unknown: boolean, late: boolean}} Row */
/** @typedef {{cause: string, fix: string, partitions?: [string, number][]}} Problem */

/** More partitions than this are folded away. */
const NAMES_MAX = 20;

/** @param {Lag} lag */
const records = (lag) => (lag.records == null ? 'unknown' : number(lag.records));
/** @param {Lag} lag */
const time = (lag) => (lag.seconds == null ? 'unknown' : span(lag.seconds * 1000));

/** @param {{row: Row}} props */
function Phase({ row }) {
  const faults = [row.failed && `${count(row.failed, 'partition')} stopped`, row.errors && `errors in ${count(row.errors, 'partition')}`];
  const fault = faults.filter(Boolean).join(', ') || (row.unknown && 'lag unknown');
  const kind = fault ? 'bad' : row.late || row.phase === 'paused' ? 'warn' : row.lag ? 'good' : 'idle';
  return html`<${State} kind=${kind}>${[row.phase, fault || (row.late && 'lagging')].filter(Boolean).join(', ')}</${State}>`;
}

/** The mark on a topic's page. @param {{name: string}} props */
export function MirrorMark({ name }) {
  const { answer: row, problem } = useAnswer('mirror-topic', { name }, 3000);
  return row && html`<a class="tag" href=${to(['mirrors'], { find: name })}>mirror ${row.mirror}</a>
    ${problem ? html`<${State} kind="warn">status unknown</${State}>` : html`<${Phase} row=${row} />`}`;
}

/** @param {{problem: Problem}} props */
function ProblemItem({ problem: { cause, fix, partitions = [] } }) {
  const names = html`<p class="dim">${partitions.map((one) => one.join('-')).join(', ')}</p>`;
  return html`<li><${State} kind="bad">${withCode(cause)}</${State}>
    ${partitions.length > NAMES_MAX ? html`<details><summary>${count(partitions.length, 'partition')}</summary>${names}</details>` : names}
    <p>${withCode(capitalized(fix))}.</p></li>`;
}

/** @param {{mirror: any, warnings: import('./health.js').Risk[]}} props */
const Mirror = ({ mirror, warnings }) => html`<section aria-label=${`Mirror ${mirror.name}`}>
  <h2>${mirror.name} <span class="tag">${mirror.state.replace('-', ' ')}</span></h2>
  <p>${count(mirror.topics, 'topic')} from the cluster <code>${mirror.source}</code>${mirror.source_bootstrap && html` at <code>${mirror.source_bootstrap}</code>`}${mirror.throttle != null && `, at up to ${bytes(mirror.throttle)}/s`}.
    ${mirror.lag && ` Lag in records: ${records(mirror.lag)}; in time: ${time(mirror.lag)}.`}</p>
  <ul class="why">${mirror.problems.map((/** @type {Problem} */ problem) => html`<${ProblemItem} problem=${problem} />`)}
    ${warnings.map((risk) => html`<${RiskItem} risk=${risk} />`)}</ul>
  ${mirror.notes.map((/** @type {string} */ note) => html`<p class="dim">Note: ${withCode(note)}</p>`)}</section>`;

/** @param {{row: Row}} props */
const TopicRow = ({ row }) => html`<tr><th scope="row"><a data-row href=${to(['topics', row.name])}>${row.name}</a></th><td class="more">${row.mirror}</td>
  <td><${Phase} row=${row} />${row.waiting_for && html`<div class="dim">waits for ${row.waiting_for}</div>`}</td>
  <td class="right">${row.lag && records(row.lag)}</td><td class="right">${row.lag && time(row.lag)}</td><td class="right more">${row.partitions}</td></tr>`;

/** @param {{place: any}} props */
export function Mirrors({ place }) {
  const { find = '', sort = '-state', page = '0' } = place.params;
  const { answer, problem } = useAnswer('mirrors', { find, sort, page: Number(page) });
  const risks = useHealth().report?.risks ?? [];
  const warnings = (/** @type {string} */ name) => risks.filter((risk) => risk.subject === `mirror ${name}` && risk.severity === 'warning');
  // The last known lag would look current, so it is not shown beside an error.
  if (problem || !answer) return html`<h1>Mirrors</h1><${Trouble} problem=${problem} />`;
  if (!answer.mirrors.length) return html`<h1>Mirrors</h1><p class="empty">There is no mirror. <code>ottla mirror create</code> starts one.</p>`;
  return html`<div class="bar"><h1>Mirrors</h1><${Search} value=${find} label="Find a topic" /></div>
    ${answer.mirrors.map((/** @type {any} */ mirror) => html`<${Mirror} key=${mirror.name} mirror=${mirror} warnings=${warnings(mirror.name)} />`)}
    <h2>Topics</h2>
    ${answer.rows.length ? html`<table><thead><tr><${Sort} by="name" sort=${sort}>Topic</${Sort}><th scope="col" class="more">Mirror</th><${Sort} by="state" sort=${sort}>State</${Sort}>
      <${Sort} by="records" sort=${sort} right>Lag in records</${Sort}><${Sort} by="seconds" sort=${sort} right>Lag in time</${Sort}><th scope="col" class="right more">Partitions</th></tr></thead>
      <tbody>${answer.rows.map((/** @type {Row} */ row) => html`<${TopicRow} key=${row.name} row=${row} />`)}</tbody></table><${Pages} count=${answer.count} page=${Number(page)} />`
    : html`<p class="empty">${find ? `No mirror topic has “${find}” in its name.` : 'There is no mirror topic that you may see.'}</p>`}`;
}
