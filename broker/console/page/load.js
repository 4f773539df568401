// Each broker's state, and graphs of its traffic and disk use. The history is kept in this tab, not in the broker.
import { html, State } from './view.js';
import { bytes, span } from './words.js';

/** @typedef {{id: number, state: string, liveness: string, voter: boolean, controller_only?: boolean, cordoned: boolean, disk: {total_bytes: number, used_bytes: number} | null, bytes_in_per_second: number | null, bytes_out_per_second: number | null}} Broker */
/** @typedef {{name: string, value: (broker: Broker) => number | null, format: (value: number) => string, minTop: number}} Series */

const HISTORY_MS = 3600000;
/** A hidden tab gets no reports. The line has a gap there. */
const GAP_MS = 30000;

/** @param {number} value */
const rate = (value) => `${bytes(value)}/s`;
/** @type {Series[]} */
const SERIES = [
  { name: 'In', value: (broker) => broker.bytes_in_per_second, format: rate, minTop: 1024 },
  { name: 'Out', value: (broker) => broker.bytes_out_per_second, format: rate, minTop: 1024 },
  { name: 'Disk', value: ({ disk }) => (disk?.total_bytes ? (100 * disk.used_bytes) / disk.total_bytes : null), format: (value) => `${Math.floor(value)} %`, minTop: 100 },
];

/** @type {{time: number, brokers: Broker[]}[]} */
let samples = [];

/** Adds a report to the history, or replaces the one of that time. @param {number} time @param {Broker[]} brokers */
export function record(time, brokers) {
  samples = [...samples.filter((sample) => sample.time < time && sample.time > time - HISTORY_MS), { time, brokers }];
}

const duration = () => (samples.length ? samples[samples.length - 1].time - samples[0].time : 0);

/** The points of each unbroken part of a graph. @param {number} id @param {Series} series @param {number} top */
function lines(id, series, top) {
  /** @type {string[][]} */
  const parts = [];
  let previous = -Infinity;
  for (const { time, brokers } of samples) {
    const broker = brokers.find((one) => one.id === id);
    const value = broker && series.value(broker);
    if (value != null) {
      if (time - previous > GAP_MS) parts.push([]);
      parts[parts.length - 1].push(`${((100 * (time - samples[0].time)) / (duration() || 1)).toFixed(2)},${(97 - (94 * value) / top).toFixed(1)}`);
    }
    previous = value == null ? -Infinity : time;
  }
  return parts.map((points) => points.join(' '));
}

/** @param {{broker: Broker, series: Series, top: number}} props */
function Graph({ broker, series, top }) {
  const value = series.value(broker);
  const label = `${series.name}: ${value == null ? 'unknown' : series.format(value)}`;
  return html`<figure><svg viewBox="0 0 100 100" preserveAspectRatio="none" role="img" aria-label=${`Broker ${broker.id}, ${label}`}>
    ${lines(broker.id, series, top).map((points) => html`<polyline points=${points} />`)}</svg>
    <figcaption><b>${label}</b><span class="more">0 to ${series.format(top)}</span></figcaption></figure>`;
}

/** @param {{broker: Broker}} props */
function BrokerState({ broker: { state, liveness, voter, cordoned } }) {
  const kind = liveness !== 'up' ? 'bad' : state === 'active' ? 'good' : 'idle';
  return html`<${State} kind=${kind}>${[liveness, state !== 'active' && state, voter && 'voter', cordoned && 'cordoned'].filter(Boolean).join(', ')}</${State}>`;
}

/** All brokers share each scale, so that uneven load is visible. @param {{brokers: Broker[]}} props */
export function Load({ brokers }) {
  const all = samples.flatMap((sample) => sample.brokers);
  const tops = SERIES.map((series) => all.reduce((top, broker) => Math.max(top, series.value(broker) ?? 0), series.minTop));
  return html`<section aria-label="Traffic and disk use"><h2>Traffic and disk use <span class="dim">${duration() ? `last ${span(duration())}` : 'from now on'}</span></h2>
    ${brokers.map((broker) => html`<div class="load" key=${broker.id}><p><b>Broker ${broker.id}</b><br /><${BrokerState} broker=${broker} /></p>
      ${SERIES.map((series, at) => html`<${Graph} broker=${broker} series=${series} top=${tops[at]} />`)}</div>`)}</section>`;
}
