// One broker's settings.
import { useAnswer } from './ask.js';
import { Settings } from './topic.js';
import { html, to, Trouble } from './view.js';

/** @param {{id: number}} props */
export const SettingsLink = ({ id }) => html`<a data-row href=${to(['brokers', String(id)])} title="Settings" aria-label=${`Settings of broker ${id}`}>${id}</a>`;

/** @param {{name: string, session: {may_change: boolean}}} props */
export function BrokerSettings({ name, session }) {
  const resource = { broker: Number(name) };
  const { answer, problem, again } = useAnswer('configs', resource);
  return html`<h1>Settings of broker ${name}</h1><${Trouble} problem=${problem} />
    ${answer && html`${session.may_change && html`<p class="dim">A change applies at once, to this broker only. Secrets, and settings that need a restart, cannot be changed here.</p>`}
      <${Settings} settings=${answer} resource=${resource} may=${session.may_change} done=${again} />`}`;
}
