// One group: why it has lag, since when, and what to do about it.
import { useEffect, useState } from './vendor/hooks.js';
import { ask, useAnswer } from './ask.js';
import { Done, GroupState, html, isLate, isPartial, Lag, State, Sure, to, Trouble } from './view.js';
import { Preview } from './record.js';
import { Reset } from './reset.js';
import { ABORTING, useAbort } from './transactions.js';
import { count, number, short, span, time, zone } from './words.js';

const KINDS = { 'up-to-date': 'good', 'nothing-committed': 'idle', mirrored: 'idle', 'not-due': 'idle', unanswered: 'warn', rebalancing: 'warn', slow: 'warn', stuck: 'warn' };
/** Where the record itself may be the cause. Not `stuck`: nobody is to lose a record on a guess. */
const SKIPPABLE = new Set(['failing', 'hanging']);
/** Where members are there and get nowhere. Not `transaction`: a healthy producer has one open most of the time. */
const STALLED = new Set(['failing', 'hanging', 'stuck', 'missing']);
/** A transaction that is open for so long stalls its readers; as STUCK_AFTER_MS in diagnosis.rs. */
const HELD_MS = 8000;
const WIDE = 600;
const HIGH = 90;

const after = (/** @type {string} */ offset) => String(BigInt(offset) + 1n);

/** The record that a group stands at, in a line. @param {{at: [string, number, string]}} props */
function Stands({ at: [topic, partition, offset] }) {
  const [found, set] = useState(/** @type {any} */ (null));
  useEffect(() => {
    const asked = { topic, at: { [partition]: [offset, offset, after(offset)] }, limit: 1 };
    ask('records', asked).then((answer) => set(answer.records[0]), () => set(null));
  }, [topic, partition, offset]);
  const place = { from: 'offset', at: offset, partition: String(partition), open: `${partition}:${offset}` };
  return html`<p class="stands"><a href=${to(['topics', topic], place)}>Offset ${offset}</a>
    ${found && html`${found.key && html` <${Preview} of=${found.key} />`} <${Preview} of=${found.value} />`}</p>`;
}

/** What the time of a reason means. @param {string} cause @param {number} ms @returns {string} */
function since(cause, ms) {
  if (cause === 'transaction') return `It has been open for ${span(ms)}.`;
  if (['failing', 'hanging', 'stuck'].includes(cause)) return `No progress for ${span(ms)}.`;
  if (['nobody-there', 'rebalancing', 'missing'].includes(cause)) return `The last commit was ${span(ms)} ago.`;
  return `The oldest unread record is ${span(ms)} old.`;
}

/** The second cure, and its price. @param {{at: [string, number, string], skip: (wish: import('./reset.js').Wanted) => void}} props */
const Skip = ({ at: [topic, partition, offset], skip }) => html`<p>Only if that does not help, skip the record. A skipped record is never processed by this group.</p>
  <div class="line"><button type="button" onClick=${() => skip({ to: 'offset', value: after(offset), topic, partition: String(partition) })}>Skip this record…</button></div>`;

/** @param {{answer: any, may: boolean, again: () => void, skip: (wish: import('./reset.js').Wanted) => void}} props */
function Why({ answer, may, again, skip }) {
  const { abort, problem, said } = useAbort(again);
  return html`<${Done} says=${said} /><ul class="why">${answer.why.map((/** @type {any} */ of) => html`<li key=${of.cause}><${State} kind=${KINDS[of.cause] ?? 'bad'}>${of.says}</${State}>
    ${of.since && html` <span class="dim">${since(of.cause, answer.at - of.since)}</span>`}
    ${of.look && html`<${Stands} at=${of.look} />`}
    ${of.cure && html`<p>${of.cure}${of.ends && ` It times out in ${span(Math.max(of.ends - answer.at, 0))}.`}</p>`}
    ${may && of.look && SKIPPABLE.has(of.cause) && html`<${Skip} at=${of.look} skip=${skip} />`}
    <div class="line">${of.cause === 'transaction' && html`${may && of.transaction && html`<${Sure} key=${of.transaction} says=${`Abort “${of.transaction}”`} sure=${ABORTING} act=${() => abort(of.transaction)} />`} <a href=${to(['transactions'])}>All transactions</a>`}
      ${of.cause === 'missing' && html`<a href=${to(['topics'])}>See the topics</a>`}</div></li>`)}</ul><${Trouble} problem=${problem} />`;
}

/** Kafka calls a group stable whose members do nothing. @param {{answer: any}} props */
function Status({ answer }) {
  const stalls = (/** @type {any} */ of) => STALLED.has(of.cause) || (of.cause === 'transaction' && of.since && answer.at - of.since > HELD_MS);
  if (answer.why.some(stalls)) return html`<${State} kind="bad">${answer.state}, but stalled</${State}>`;
  if (answer.why.some((/** @type {any} */ of) => of.cause === 'no-workers')) return html`<${State} kind="warn">${answer.state}, no workers</${State}>`;
  return html`<${GroupState} group=${answer} late=${answer.places.some(isLate)} />`;
}

/** The last hour. If `partial`, the points omit partitions, so they are lower bounds. @param {{name: string, partial: boolean}} props */
function Past({ name, partial }) {
  const { answer, problem } = useAnswer('group-history', { name }, 30000);
  if (!answer) return html`<${Trouble} problem=${problem} />`;
  const known = answer.points.filter((/** @type {any} */ [, lag]) => lag != null);
  const top = Math.max(...known.map((/** @type {any} */ [, lag]) => lag), 0);
  if (known.length < 2 || (partial && !top)) return html`<p class="dim">The lag of the last hour is unknown.</p>`;
  const [begin, end] = [answer.points[0][0], answer.points.at(-1)[0]];
  const x = (/** @type {number} */ at) => ((at - begin) / (end - begin)) * WIDE;
  const y = (/** @type {number} */ lag) => HIGH - 4 - (lag / (top || 1)) * (HIGH - 12);
  const line = known.map((/** @type {any} */ [at, lag]) => `${x(at).toFixed(1)},${y(lag).toFixed(1)}`).join(' ');
  const [from, last] = [known[0], known.at(-1)];
  const [bound, isComplete] = [partial ? 'at least ' : '', !partial && known.length === answer.points.length];
  const peak = `${isComplete ? 'lag of at most' : 'peak lag of at least'} ${short(top)} records`;
  const says = `The last hour: ${peak}; ${bound}${number(from[1])} at first, ${bound}${number(last[1])} now`;
  return html`<figure><svg viewBox=${`0 0 ${WIDE} ${HIGH}`} role="img" aria-label=${says} preserveAspectRatio="none">
      <polygon points=${`${x(from[0])},${HIGH} ${line} ${x(last[0])},${HIGH}`} /><polyline points=${line} /></svg>
    <figcaption><span>${time(begin, false).slice(0, -7)}</span><span>${peak}</span><span>${time(end, false).slice(0, -7)} ${zone(false)}</span></figcaption></figure>`;
}

/** @param {{answer: any}} props */
const Places = ({ answer }) => html`<table><thead><tr><th scope="col">Topic</th><th scope="col" class="right">Partition</th><th scope="col" class="right">Committed</th><th scope="col" class="right more">End</th><th scope="col" class="right">Lag</th><th scope="col" class="more">Last commit</th><th scope="col" class="more">Read by</th></tr></thead>
  <tbody>${answer.places.map((/** @type {any} */ of) => html`<tr key=${`${of.topic}/${of.partition}`}><th scope="row"><a data-row href=${to(['topics', of.topic], { from: 'offset', at: of.committed ?? '0', partition: String(of.partition) })}>${of.topic}</a></th>
    <td class="right">${of.partition}</td><td class="right">${of.committed ?? html`<span class="dim">nothing</span>`}</td><td class="right more">${of.end}</td><td class="right"><${Lag} lag=${of.lag} waits=${of.waits_ms} /></td>
    <td class="more">${of.last_commit ? `${span(answer.at - of.last_commit)} ago` : html`<span class="dim">${of.committed == null ? 'none' : 'unknown'}</span>`}</td><td class="more">${of.reader ?? html`<span class="dim">${answer.members ? 'nobody' : 'unknown'}</span>`}</td></tr>`)}</tbody></table>`;

/** The partitions of a share group. @param {{places: any[]}} props */
const SharePlaces = ({ places }) => html`<table><thead><tr><th scope="col">Topic</th><th scope="col" class="right">Partition</th><th scope="col" class="right more">Start offset</th><th scope="col" class="right more">End</th><th scope="col" class="right">Lag</th>
    <th scope="col" class="right more" title="Records that a worker holds">Locked</th><th scope="col" class="right more" title="Records that wait for another delivery">Waiting</th>
    <th scope="col" class="right more" title="The most deliveries of one of these records">Deliveries</th><th scope="col" class="right more" title="Written since the partition's leader took over">Dead letters</th>
    ${places.some((of) => of.next_due) && html`<th scope="col" class="more" title="When the next retry backoff or delivery delay ends">Next due</th>`}</tr></thead>
  <tbody>${places.map((of) => html`<tr key=${`${of.topic}/${of.partition}`}><th scope="row"><a data-row href=${to(['topics', of.topic], { from: 'offset', at: of.committed, partition: String(of.partition) })}>${of.topic}</a></th>
    <td class="right">${of.partition}</td><td class="right more">${of.committed}</td><td class="right more">${of.end}</td><td class="right"><${Lag} lag=${of.lag} waits=${of.waits_ms} /></td>
    ${[of.locked, of.waiting, of.deliveries, of.dead_letters].map((figure) => html`<td class="right more">${figure == null ? html`<span class="dim">unknown</span>` : number(figure)}</td>`)}
    ${places.some((other) => other.next_due) && html`<td class="more">${of.next_due ? time(of.next_due) : ''}</td>`}</tr>`)}</tbody></table>`;

/** @param {{members: any[]}} props */
const Members = ({ members }) => html`<table><thead><tr><th scope="col">Client</th><th scope="col">Host</th><th scope="col">Partitions</th><th scope="col" class="more">Member id</th></tr></thead>
  <tbody>${members.map((of) => html`<tr key=${of.id}><th scope="row">${of.instance ?? of.client}</th><td>${of.host}</td><td class="names">${of.places.map(([topic, partition]) => `${topic} (${partition})`).join(', ') || html`<span class="dim">none</span>`}</td><td class="dim more">${of.id}</td></tr>`)}</tbody></table>`;

/** @param {{name: string, session: any}} props */
export function Group({ name, session }) {
  const { answer, problem, again } = useAnswer('group', { name });
  const [trouble, setTrouble] = useState(undefined);
  const [wish, skip] = useState(/** @type {any} */ (null));
  if (!answer) return html`<h1>${name}</h1><${Trouble} problem=${problem} />${problem?.code === 'NOT_FOUND' && html`<p><a href=${to(['groups'], { find: name })}>Look for it among the groups</a></p>`}`;
  const remove = async () => {
    try {
      await ask('change/delete-group', { name });
      location.hash = to(['groups']);
    } catch (refused) {
      setTrouble(refused);
    }
  };
  const isShare = answer.kind === 'share';
  const hasCommits = !isShare && answer.places.length > 0;
  return html`<div class="bar"><h1>${name}</h1><${Status} answer=${answer} /><span class="dim">${answer.kind}${isPartial(answer) && !answer.lag ? ', lag unknown' : answer.lag == null ? '' : `, lag of ${isPartial(answer) ? 'at least ' : ''}${count(answer.lag, 'record')}`}</span></div>
    <${Trouble} problem=${problem} />
    <div class="halves"><section><h2>${answer.lag ? 'Why it has lag' : 'Status'}</h2><${Why} answer=${answer} may=${session.may_change} again=${again} skip=${skip} /></section>
      ${hasCommits && answer.places.some((/** @type {any} */ of) => of.committed != null) && html`<section><h2>The last hour</h2><${Past} name=${name} partial=${isPartial(answer)} /></section>`}</div>
    ${answer.places.length > 0 && html`<h2>Partitions</h2>${isShare ? html`<${SharePlaces} places=${answer.places} />` : html`<${Places} answer=${answer} />`}`}
    <h2>Members</h2>${answer.members?.length ? html`<${Members} members=${answer.members} />` : html`<p class="dim">${answer.members ? 'The group has no active consumers.' : 'The members are unknown.'}</p>`}
    ${session.may_change && hasCommits && html`<h2>Reset offsets</h2><${Reset} answer=${answer} wish=${wish} done=${again} />`}
    ${session.may_change && html`<h2>Delete the group</h2><p><${Sure} says="Delete" sure="It forgets where it was." act=${remove} /></p><${Trouble} problem=${trouble} />`}`;
}
