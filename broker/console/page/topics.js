// All topics.
import { useState } from './vendor/hooks.js';
import { ask, useAnswer } from './ask.js';
import { change, focused, html, Pages, Search, Sort, to, Trouble } from './view.js';
import { TopicRows } from './overview.js';
import { count } from './words.js';

/** @param {{done: () => void}} props */
function Create({ done }) {
  const [problem, set] = useState(undefined);
  const create = async (/** @type {any} */ event) => {
    event.preventDefault();
    const { name, partitions, replicas } = event.target.elements;
    const amount = (/** @type {any} */ field) => (field.value === '' ? null : Number(field.value));
    try {
      await ask('change/create-topic', { name: name.value, partitions: amount(partitions), replicas: amount(replicas) });
      location.hash = to(['topics', name.value]);
      done();
    } catch (trouble) {
      set(trouble);
    }
  };
  return html`<form class="line" onSubmit=${create}>
    <label>Name <input name="name" required ref=${focused} /></label>
    <label>Partitions <input name="partitions" type="number" min="1" placeholder="default" /></label>
    <label>Replicas <input name="replicas" type="number" min="1" placeholder="default" /></label>
    <button class="main">Create</button><${Trouble} problem=${problem} /></form>`;
}

/** @param {{place: any, session: any}} props */
export function Topics({ place, session }) {
  const { find = '', sort = 'name', page = '0', internal = '' } = place.params;
  const { answer, problem, again } = useAnswer('topics', { find, sort, page: Number(page), internal: Boolean(internal) });
  const [creates, setCreates] = useState(false);
  return html`<div class="bar"><h1>Topics</h1><${Search} value=${find} label="Find a topic" />
      ${answer?.count > 0 && html`<span class="dim">${count(answer.count, 'topic')}</span>`}
      <label class="check"><input type="checkbox" checked=${Boolean(internal)} onChange=${(/** @type {any} */ event) => change({ internal: event.target.checked ? '1' : '' })} /> Show internal topics</label>
      ${session.may_change && html`<button type="button" class="end" aria-expanded=${creates} onClick=${() => setCreates(!creates)}>New topic</button>`}</div>
    ${creates && html`<${Create} done=${again} />`}<${Trouble} problem=${problem} />
    ${answer && (answer.rows.length ? html`<table><thead><tr><${Sort} by="name" sort=${sort}>Topic</${Sort}><${Sort} by="records" sort=${sort} right>Records</${Sort}><${Sort} by="rate" sort=${sort} right>Records/s</${Sort}><${Sort} by="bytes" sort=${sort} right>Size</${Sort}><${Sort} by="partitions" sort=${sort} right more>Partitions</${Sort}><${Sort} by="replicas" sort=${sort} right more>Replication factor</${Sort}><th scope="col" class="more">Cleanup policy</th><${Sort} by="readers" sort=${sort} right more>Readers</${Sort}></tr></thead>
      <tbody><${TopicRows} topics=${answer.rows} hasConfigs /></tbody></table><${Pages} count=${answer.count} page=${Number(page)} />`
    : html`<p class="empty">${find ? `No topic has “${find}” in its name.` : 'There is no topic yet. A producer makes one with its first record, or you do it here.'}</p>`)}`;
}
