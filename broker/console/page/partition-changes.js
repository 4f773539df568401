// Adds partitions to a topic and deletes its records. Neither can be undone, so both show their effect and ask first.
import { useRef, useState } from './vendor/hooks.js';
import { ask } from './ask.js';
import { Done, html, Trouble } from './view.js';
import { count } from './words.js';

/** @typedef {{warning: string, result: string, change: string, args: object}} Plan */
/** @typedef {{name: string, partitions: number, settings: {key: string, value: string}[] | null}} Topic */

/** Editing the form withdraws its plan. @param {{title: string, prepare: (fields: FormData) => Promise<Plan>, done: () => void, children: unknown}} props */
function ConfirmedForm({ title, prepare, done, children }) {
  const [{ plan, result, problem }, set] = useState({});
  const edits = useRef(0);
  const withdraw = () => {
    edits.current += 1;
    set({});
  };
  const fail = (/** @type {unknown} */ error) => set({ problem: error });
  const preview = (/** @type {Event & {target: HTMLFormElement}} */ event) => {
    event.preventDefault();
    const editsBefore = edits.current;
    prepare(new FormData(event.target)).then((prepared) => edits.current === editsBefore && set({ plan: prepared }), fail);
  };
  const confirm = () => {
    withdraw();
    ask(plan.change, plan.args).then(() => set({ result: plan.result }), fail).then(done);
  };
  return html`<h2>${title}</h2><form class="line" onSubmit=${preview} onInput=${withdraw}>${children}<button>${title}…</button></form>
    ${plan && html`<p class="sure" role="alert">${plan.warning} <button type="button" class="danger" onClick=${confirm}>${title}</button><button type="button" onClick=${withdraw}>Cancel</button></p>`}
    <${Trouble} problem=${problem} /><${Done} says=${result} />`;
}

/** @param {Topic} topic @param {FormData} fields @returns {Promise<Plan>} */
async function planPartitions({ name, partitions }, fields) {
  const total = Number(fields.get('total'));
  const warning = `This adds ${count(total - partitions, 'partition')} to ${name}. They cannot be removed, and new records of a key may go to another partition than its earlier ones.`;
  return { warning, result: `${name} has ${count(total, 'partition')}.`, change: 'change/add-partitions', args: { topic: name, total } };
}

/** Fixes the offsets now, so that records which arrive later stay. @param {Topic} topic @param {FormData} fields @returns {Promise<Plan>} */
async function planDeletion({ name, settings }, fields) {
  const [partition, offset] = ['partition', 'offset'].map((field) => String(fields.get(field)));
  const refusal = (/** @type {string} */ message) => ({ code: 'INVALID', message });
  const policy = settings?.find(({ key }) => key === 'cleanup.policy')?.value;
  if (policy && !policy.includes('delete')) throw refusal(`${name} has cleanup.policy=${policy}, so its records cannot be deleted by offset.`);
  if (offset && !partition) throw refusal('Each partition has its own offsets: name the partition too.');
  const { at, offline } = await ask('position', { topic: name, from: 'start', partitions: partition ? [Number(partition)] : [] });
  if (offline.length) throw refusal(`There is no leader for partition ${offline.join(', ')}.`);
  const ranges = Object.entries(at).map(([index, [start, , end]]) => {
    if (BigInt(offset) > BigInt(end)) throw refusal(`Partition ${index} ends at offset ${end}.`);
    return { index, before: offset || end, records: Number(BigInt(offset || end) - BigInt(start)) };
  }).filter(({ records }) => records > 0);
  if (!ranges.length) throw refusal('There are no such records.');
  const records = count(ranges.reduce((sum, range) => sum + range.records, 0), 'record');
  const warning = `This permanently deletes up to ${records} from ${partition ? `partition ${partition}` : 'all partitions'} of ${name}, whether or not they were consumed.`;
  const before = Object.fromEntries(ranges.map((range) => [range.index, range.before]));
  return { warning, result: 'The records are deleted.', change: 'change/delete-records', args: { topic: name, before } };
}

/** @param {{topic: Topic, done: () => void}} props */
export const PartitionChanges = ({ topic, done }) => html`
  <${ConfirmedForm} title="Add partitions" prepare=${planPartitions.bind(null, topic)} done=${done}>
    <label>New total <input name="total" type="number" min=${topic.partitions + 1} required /></label></${ConfirmedForm}>
  <${ConfirmedForm} title="Delete records" prepare=${planDeletion.bind(null, topic)} done=${done}>
    <label>In partition <input name="partition" type="number" min="0" max=${topic.partitions - 1} placeholder="all" /></label>
    <label>Before offset <input name="offset" inputmode="numeric" pattern="[0-9]+" placeholder="the end" /></label></${ConfirmedForm}>`;
