// The cluster's risks, moves and broker states, as `ottla cluster health` reports them.
import { useAnswer } from './ask.js';
import { record } from './load.js';
import { Command, html, State, to } from './view.js';
import { bytes, count, span } from './words.js';

/** @typedef {{kind: string, partitions: number, is_unconfirmed?: boolean, severity: string, subject: string, message: string, advice: string, command: string | null}} Risk */
/** @typedef {{topic: string, partition: number, from: number[], to: number[], reason: string, size_bytes: number | null, copied_bytes: number, time_left_ms: number | null, stalled: string | null}} Move */
/** @typedef {{mode: string, lacks_controller?: boolean, brokers: import('./load.js').Broker[], risks: Risk[], table_notes?: string[], moves: Move[], moves_total: number, bytes_left: number, time_left_ms: number | null, blockers: {message: string, remaining_ms: number | null}[]}} Report */
/** @typedef {{report?: Report | null, problem?: import('./ask.js').Problem}} Health */

/** The controller asks every broker for each report. */
const INTERVAL_MS = 3000;

/** The latest report, which also extends the graphs. @returns {Health} */
export function useHealth() {
  const { answer, problem } = useAnswer('health', {}, INTERVAL_MS);
  if (answer?.report) record(answer.time, answer.report.brokers);
  return { report: answer?.report, problem };
}

/** @param {Risk} risk */
const kindOf = ({ severity }) => (severity === 'error' ? 'bad' : severity === 'info' ? 'idle' : 'warn');
/** @param {string} text */
export const capitalized = (text) => text.charAt(0).toUpperCase() + text.slice(1);
/** Shows the parts in backticks as code. @param {string} text */
export const withCode = (text) => text.split('`').map((part, at) => (at % 2 ? html`<code>${part}</code>` : part));
/** @param {number | null} ms */
const timeLeft = (ms) => (ms ? ` (about ${span(ms)} left)` : '');

/** What stops clients, which comes before any cause. @param {Report} report @returns {string} */
export function outage(report) {
  const affected = (/** @type {string} */ kind, unconfirmed = false) => report.risks.filter((risk) => risk.kind === kind && Boolean(risk.is_unconfirmed) === unconfirmed).reduce((sum, risk) => sum + risk.partitions, 0);
  const [offline, readOnly, unknown] = [affected('offline'), affected('writes_refused'), affected('writes_refused', true)];
  const parts = [report.lacks_controller && 'No controller', offline && `${count(offline, 'partition')} offline`, readOnly && `${count(readOnly, 'partition')} refusing writes`, unknown && `${count(unknown, 'partition')} in an unknown state`];
  return parts.filter(Boolean).join('; ');
}

/** The mark and the words of the overview's heading. @param {Health} health @returns {[string, string]} */
export function headline({ report, problem }) {
  if (problem) return ['warn', 'Ready, but the risks are unknown'];
  if (report === undefined) return ['idle', 'Checking…'];
  const [worst] = report?.risks ?? [];
  if (!report || !worst || worst.severity === 'info') return ['good', 'Ready'];
  if (worst.severity === 'error' && (worst.kind.startsWith('mirror_') || worst.subject.startsWith('Iceberg table'))) return ['bad', `${capitalized(worst.subject)} is unhealthy`];
  if (worst.severity === 'error') return ['bad', `${capitalized(worst.subject)}: ${worst.message}`];
  return ['warn', `Ready, with ${count(report.risks.length, 'risk')}`];
}

/** The overview's link to the details. @param {Health} props */
export function HealthLink({ report }) {
  const parts = [report?.risks.length && count(report.risks.length, 'risk'), report?.moves_total && count(report.moves_total, 'move')].filter(Boolean);
  return parts.length > 0 && html`<a href=${to(['brokers'])}>See ${parts.join(' and ')}</a>`;
}

/** @param {{risk: Risk}} props */
export const RiskItem = ({ risk }) => html`<li>
  <${State} kind=${kindOf(risk)}>${capitalized(risk.subject)}: ${risk.message}</${State}>
  ${risk.advice && html`<p>${withCode(capitalized(risk.advice))}.</p>`}${risk.command && html`<${Command} text=${risk.command} />`}</li>`;

/** One cause often affects many topics, and its advice is shown once. @param {Risk} risk @param {number} index @param {Risk[]} all @returns {Risk} */
function withoutRepeats(risk, index, all) {
  const isRepeated = all.slice(0, index).some((earlier) => earlier.advice === risk.advice && earlier.command === risk.command);
  return isRepeated ? { ...risk, advice: '', command: '' } : risk;
}

/** @param {{report: Report}} props */
export const Risks = ({ report }) => html`<section aria-label="Risks"><h2>Risks</h2>
  ${report.risks.length ? html`<ul class="why">${report.risks.map(withoutRepeats).map((risk) => html`<${RiskItem} risk=${risk} />`)}</ul>`
    : html`<p><${State} kind="good">None found</${State}></p>`}
  ${report.table_notes?.map((note) => html`<p class="dim">Note: ${note}</p>`)}</section>`;

/** @param {{move: Move}} props */
const MoveRow = ({ move }) => html`<tr><th scope="row"><a href=${to(['topics', move.topic], { tab: 'partitions' })}>${move.topic}-${move.partition}</a></th>
  <td>${move.from.join(', ')} → ${move.to.join(', ')}</td><td>${move.reason}</td>
  <td>${move.stalled ? html`<${State} kind="warn">Stalled: ${move.stalled}</${State}>`
    : `${bytes(move.copied_bytes)}${move.size_bytes == null ? '' : ` of ${bytes(move.size_bytes)}`}${timeLeft(move.time_left_ms)}`}</td></tr>`;

/** @param {{report: Report}} props */
export const Moves = ({ report }) => report.brokers.length > 1 && html`<section aria-label="Moves"><h2>Moves <span class="tag">ottla.balance=${report.mode}</span></h2>
  <p>${report.moves_total ? `Moving ${count(report.moves_total, 'partition')}, ${bytes(report.bytes_left)} to copy${timeLeft(report.time_left_ms)}.` : 'Nothing is moving.'}</p>
  ${report.blockers.map((blocker) => html`<p><${State} kind="idle">${capitalized(blocker.message)}${timeLeft(blocker.remaining_ms)}</${State}></p>`)}
  ${report.moves.length > 0 && html`<table><thead><tr>${['Partition', 'Replicas', 'Reason', 'Progress'].map((name) => html`<th scope="col">${name}</th>`)}</tr></thead>
    <tbody>${report.moves.map((move) => html`<${MoveRow} key=${`${move.topic}-${move.partition}`} move=${move} />`)}</tbody></table>`}</section>`;
