// Each broker's memory: the use of each share of its budget, and the resident memory outside them.
import { html, State } from './view.js';
import { bytes, number } from './words.js';

/** @typedef {{share: string, pool: string, capacity: number, used: number, waiters: number}} Pool */
/** @typedef {{budget: number, unaccounted: number | null, pools: Pool[]}} Usage */

/** @param {{name: string, pools: Pool[]}} props */
function Share({ name, pools }) {
  const sum = (/** @type {'used' | 'waiters'} */ key) => pools.reduce((total, pool) => total + pool[key], 0);
  return html`<div><b>${name}</b> ${bytes(sum('used'))}
    ${sum('waiters') > 0 && html` <${State} kind="warn">${number(sum('waiters'))} waiting</${State}>`}
    ${pools.map(({ pool, used, capacity }) => html`<label key=${pool} title=${`${bytes(used)} of the ${bytes(capacity)} that it may use now`}>
      <meter min="0" max=${capacity} high=${pool.endsWith('_cache') ? capacity : capacity * 0.875} value=${used}></meter> <span class="dim">${pool.replaceAll('_', ' ')}</span></label>`)}</div>`;
}

/** @param {{usage: Usage}} props */
const Shares = ({ usage: { pools, unaccounted } }) => html`
  ${[...new Set(pools.map((pool) => pool.share))].map((name) => html`<${Share} key=${name} name=${name} pools=${pools.filter((pool) => pool.share === name)} />`)}
  <div><b>unaccounted</b> ${unaccounted == null ? 'unknown' : bytes(unaccounted)}</div>`;

/** @param {{brokers: {id: number, memory: Usage | null}[]}} props */
export function Memory({ brokers }) {
  if (!brokers.some((broker) => broker.memory)) return null;
  return html`<section aria-label="Memory"><h2>Memory</h2>
    ${brokers.map(({ id, memory }) => html`<div class="memory" key=${id}>
      <div><b>Broker ${id}</b><br /><span class="dim">${memory ? `budget ${bytes(memory.budget)}` : 'unknown'}</span></div>
      ${memory && html`<${Shares} usage=${memory} />`}</div>`)}</section>`;
}
