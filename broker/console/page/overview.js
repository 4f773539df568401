// Is all well, what comes in, who is behind; and the first record of a new broker.
import { useAnswer } from './ask.js';
import { Command, Copy, GroupState, html, Incomplete, isLate, isPartial, Lag, reachable, State, to, Trouble } from './view.js';
import { headline, HealthLink, outage, useHealth } from './health.js';
import { Send } from './send.js';
import { bytes, count, number, short, span } from './words.js';

/** Marks a record count that omits unavailable partitions. @param {string} records @param {number} unavailable */
const recordCount = (records, unavailable) => (unavailable > 0
  ? html`<span title=${`Not counting ${count(unavailable, 'unavailable partition')}`}>at least ${records}</span>` : records);

/** @param {{topics: any[], hasConfigs?: boolean}} props */
export const TopicRows = ({ topics, hasConfigs = false }) => topics.map((of) => html`
  <tr key=${of.name}><th scope="row"><a data-row href=${to(['topics', of.name])}>${of.name}</a>${of.internal && html` <span class="tag">internal</span>`}${of.offline > 0 && html` <${State} kind="bad">${of.offline} offline</${State}>`}${of.ailing > of.offline && html` <${State} kind="warn">${of.ailing - of.offline} behind</${State}>`}</th>
    <td class="right">${recordCount(number(of.records), of.unavailable)}</td>
    <td class="right">${of.rate == null ? '' : short(of.rate)}</td>
    <td class="right">${of.bytes == null ? '' : bytes(of.bytes)}</td>
    <td class="right more">${of.partitions}</td>
    ${hasConfigs && html`<td class="right more">${of.replication_factor}</td><td class="more">${of.cleanup_policy?.replace(/,/g, ', ')}</td>`}<td class="right more">${of.readers ? number(of.readers) : ''}</td></tr>`);

/** @param {{groups: any[]}} props */
export const GroupRows = ({ groups }) => groups.map((of) => html`
  <tr key=${of.name}><th scope="row"><a data-row href=${to(['groups', of.name])}>${of.name}</a></th>
    <td><${GroupState} group=${of} late=${isLate(of)} /></td>
    <td class="dim more">${[of.kind, of.protocol !== of.kind && of.protocol].filter(Boolean).join(', ')}</td>
    <td class="right"><${Lag} lag=${of.lag} waits=${of.waits_ms} partial=${isPartial(of)} /></td></tr>`);

/** @param {{behind_count: number, unknown_lag_count: number}} answer */
const lagSummary = ({ behind_count: lagging, unknown_lag_count: unknown }) =>
  [lagging && `${number(lagging)} with lag`, unknown && `${number(unknown)} with unknown lag`].filter(Boolean).join(', ') || 'none has lag';

/** How full the fullest disk is. @param {any[]} brokers */
function disk(brokers) {
  const disks = brokers.flatMap((broker) => broker.disks).filter((of) => of.capacity > 0);
  const free = Math.min(...disks.map((of) => of.usable / of.capacity));
  const used = disks.reduce((sum, of) => sum + of.used, 0);
  return disks.length ? { used, free } : null;
}

/** @param {{answer: any, session: any, health: import('./health.js').Health}} props */
function Health({ answer, session, health }) {
  const reported = headline(health);
  const stopped = health.report && !health.problem && outage(health.report);
  const degraded = answer.unhealthy_partitions;
  const unlisted = answer.unhealthy_topics - answer.ailing.length;
  const full = (disk(answer.brokers)?.free ?? 1) < 0.1;
  const failed = answer.brokers.some((/** @type {any} */ broker) => broker.disks.some((/** @type {any} */ of) => of.error));
  const [kind, says] = stopped ? ['bad', stopped] : failed ? ['bad', 'A log directory has failed']
    : reported[0] === 'bad' ? reported : degraded ? ['warn', `${count(degraded, 'partition')} without all replicas`]
      : full ? ['warn', 'A disk is nearly full'] : reported;
  return html`<div class="hero"><h1><${State} kind=${kind}>${says}</${State}></h1>
    <div class="address"><span class="dim">Clients connect to</span> <code>${reachable(session.bootstrap)}</code><${Copy} text=${reachable(session.bootstrap)} /></div><${HealthLink} report=${health.report} /></div>
    ${degraded > 0 && html`<p>Replicas are missing for ${answer.ailing.map((/** @type {any} */ of, /** @type {number} */ at) => html`${at > 0 && ', '}<a href=${to(['topics', of.name], { tab: 'partitions' })}>${of.name}</a>`)}${unlisted > 0 && ` and ${count(unlisted, 'other topic')}`}. <a href=${to(['brokers'])}>See the brokers</a></p>`}`;
}

/** "Ready" is said of the broker: it must not read as "all is well" above a consumer that is not. @param {{groups: any[]}} props */
const Late = ({ groups }) => groups.length > 0 && html`<p class="lagging"><${State} kind="warn">Lagging: ${groups.map((of, at) => html`${at > 0 && ', '}
  <a href=${to(['groups', of.name])}>“${of.name}”</a> (oldest unread record: ${span(of.waits_ms)})`)}</${State}></p>`;

/** @param {{answer: any, health: import('./health.js').Health}} props */
function Figures({ answer, health }) {
  const brokers = (health.report?.brokers ?? []).filter((node) => !node.controller_only);
  const up = brokers.filter((broker) => broker.liveness === 'up').length;
  const disks = disk(answer.brokers);
  const figures = [
    ['Records/s', answer.rate == null ? '–' : short(answer.rate)],
    ['Records', recordCount(short(answer.records), answer.unavailable)],
    ['Topics', number(answer.topic_count)],
    // The heading counts the offline partitions of internal topics too.
    [answer.internal_partitions ? `Partitions (${number(answer.internal_partitions)} internal)` : 'Partitions', number(answer.partitions + answer.internal_partitions)],
    ['Groups', number(answer.group_count)],
    ['Brokers', up < brokers.length ? `${number(up)} of ${number(brokers.length)}` : number(answer.brokers.length)],
    ...(disks ? [['Size', `${up < brokers.length ? 'at least ' : ''}${bytes(disks.used)}`]] : []),
  ];
  return html`<dl class="figures">${figures.map(([name, value]) => html`<div><dt>${name}</dt><dd>${value}</dd></div>`)}</dl>`;
}

/** @param {{session: any}} props */
export function Overview({ session }) {
  const { answer, problem, again } = useAnswer('overview');
  const health = useHealth();
  if (!answer) return html`<${Trouble} problem=${problem} />`;
  const port = ['localhost:9092', '127.0.0.1:9092'].includes(reachable(session.bootstrap)) ? '' : ` -b ${reachable(session.bootstrap)}`;
  // Where somebody reads, what was stored is gone: that is worth a look.
  if (!answer.topic_count && !answer.group_count) {
    return html`<${Trouble} problem=${problem} /><${Health} health=${health} answer=${answer} session=${session} />
      <section class="first"><h2>Nothing is stored yet</h2>
        ${session.may_change && html`<p>Send a first record. The topic is made for it.</p><${Send} topic="" done=${again} short=${true} />`}
        <p>Or use any Kafka client with the address above. From a terminal:</p>
        <${Command} text=${`seq 3 | ottla produce hello${port}`} />
        <p class="dim">What arrives shows up here by itself.</p></section>`;
  }
  return html`<${Trouble} problem=${problem} /><${Health} health=${health} answer=${answer} session=${session} /><${Late} groups=${answer.groups.filter(isLate)} /><${Figures} answer=${answer} health=${health} />
    <div class="halves">
      <section><h2>Groups <span class="dim">${answer.group_count > 0 && lagSummary(answer)}</span></h2>
        ${answer.groups_incomplete && html`<${Incomplete} items="groups" />`}
        ${answer.groups.length ? html`<table><thead><tr><th scope="col">Group</th><th scope="col">State</th><th scope="col" class="more">Kind</th><th scope="col" class="right">Lag</th></tr></thead>
          <tbody><${GroupRows} groups=${answer.groups} /></tbody></table>
          ${answer.group_count > answer.groups.length && html`<p class="pages"><a href=${to(['groups'], { sort: '-lag' })}>All ${number(answer.group_count)}</a></p>`}`
    : !answer.groups_incomplete && html`<p class="dim">No application reads yet. This one would:</p><${Command} text=${`ottla consume ${answer.topics[0]?.name ?? 'hello'} --group demo${port}`} />`}</section>
      <section><h2>Topics</h2>
        ${!answer.topic_count && html`<p class="dim">There is none any more.</p>`}
        <table hidden=${!answer.topic_count}><thead><tr><th scope="col">Topic</th><th scope="col" class="right">Records</th><th scope="col" class="right">Records/s</th><th scope="col" class="right">Size</th><th scope="col" class="right more">Partitions</th><th scope="col" class="right more">Readers</th></tr></thead>
          <tbody><${TopicRows} topics=${answer.topics} /></tbody></table>
        ${answer.topic_count > answer.topics.length && html`<p class="pages"><a href=${to(['topics'])}>All ${number(answer.topic_count)}</a></p>`}</section>
    </div>`;
}
