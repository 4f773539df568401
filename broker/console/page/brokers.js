// Brokers: leaders, replicas that are behind, moves, disks and memory.
import { useAnswer } from './ask.js';
import { Moves, Risks, useHealth } from './health.js';
import { Load } from './load.js';
import { Memory } from './memory.js';
import { html, reachable, State, Trouble } from './view.js';
import { bytes, count, number } from './words.js';
import { SettingsLink } from './broker-settings.js';

/** @param {{disk: any}} props */
const Disk = ({ disk }) => html`<div class="disk"><code>${disk.path}</code> ${disk.error ? html`<${State} kind="bad">${disk.error}</${State}>`
  : html`<span>${bytes(disk.used)} of logs${disk.capacity > 0 ? `, ${bytes(disk.usable)} free` : ''}</span>
    ${disk.capacity > 0 && html`<meter min="0" max=${disk.capacity} high=${disk.capacity * 0.9} value=${disk.capacity - disk.usable} aria-label=${`${disk.path} is ${Math.round(100 - (100 * disk.usable) / disk.capacity)} % full`}></meter>`}`}</div>`;

export function Brokers() {
  const { answer, problem } = useAnswer('brokers');
  const { report, problem: reportProblem } = useHealth();
  if (!answer) return html`<h1>Brokers</h1><${Trouble} problem=${problem} />`;
  // Metadata omits a broker that is down, or without a controller still lists it as it last was.
  const down = report?.brokers.filter((of) => of.liveness === 'down') ?? [];
  const lastAddress = (/** @type {number} */ id) => [...answer.fenced ?? [], ...answer.rows].find((of) => of.id === id)?.address;
  return html`<h1>Brokers</h1><${Trouble} problem=${problem ?? reportProblem} />
    <table><thead><tr><th scope="col" class="right">Id</th><th scope="col">Address</th><th scope="col" class="right more">Leads</th><th scope="col" class="right more">Replicas</th><th scope="col">Behind</th><th scope="col">Disks</th></tr></thead>
      <tbody>${down.map(({ id, rack }) => html`<tr key=${id}><th scope="row" class="right">${id}</th><td colspan="5">${lastAddress(id) && html`<code>${reachable(lastAddress(id))}</code> `}${rack && html`<span class="tag">${rack}</span> `}<${State} kind="bad">down</${State}></td></tr>`)}
      ${answer.rows.filter((/** @type {any} */ of) => !down.some(({ id }) => id === of.id)).map((/** @type {any} */ of) => html`<tr key=${of.id}><th scope="row" class="right"><${SettingsLink} id=${of.id} /></th><td><code>${reachable(of.address)}</code>${of.rack && html` <span class="tag">${of.rack}</span>`}${of.controls && html` <span class="tag">controller</span>`}</td>
        <td class="right more">${number(of.leads)}</td><td class="right more">${number(of.replicas)}</td><td>${of.behind ? html`<${State} kind="warn">${number(of.behind)}</${State}>` : html`<${State} kind="good">none</${State}>`}</td>
        <td>${of.disks.length ? of.disks.map((/** @type {any} */ disk) => html`<${Disk} disk=${disk} />`) : html`<span class="dim">${report === null ? 'you may not see them' : 'unknown'}</span>`}</td></tr>`)}</tbody></table>
    ${answer.quorum && answer.quorum.voters.length > 1 && html`<h2>Controller quorum</h2><p>Broker ${answer.quorum.leader} is the active controller. Voters: ${answer.quorum.voters.map((/** @type {any} */ of) => `${of.id}${of.behind == null ? ' (position unknown)' : of.behind ? ` (${count(of.behind, 'entry', 'entries')} behind)` : ''}`).join(', ')}.</p>`}
    ${report && html`<${Risks} report=${report} /><${Moves} report=${report} /><${Load} brokers=${report.brokers} />`}
    <${Memory} brokers=${answer.rows} />`;
}
