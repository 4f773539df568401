// Records: from where one wants, looked through, and followed.
import { useEffect, useRef, useState } from './vendor/hooks.js';
import { ask, useAnswer } from './ask.js';
import { download } from './export.js';
import { endedRows, isOpen } from './outcomes.js';
import { change, Done, focused, html, State, Trouble } from './view.js';
import { Detail, Preview } from './record.js';
import { fieldNames, RecordOptions, searchOf } from './record-options.js';
import { bytes, localTime, number, time, zone } from './words.js';

/** How many are shown at first, and how many at most while following. */
const PAGE = 100;
const KEPT = 1000;
/** The end of a span that follows its partition. */
const FOREVER = '9223372036854775807';

const FROM = [['end', 'Newest first'], ['start', 'Oldest first'], ['time', 'From a time'], ['offset', 'From an offset'], ['group', "From a group's offsets"]];
const PARTS = [['any', 'anywhere'], ['key-is', 'as the key'], ['key', 'in the key'], ['value', 'in the value'], ['headers', 'in headers']];

/**
 * `at` is where reading goes on, and `top` where the newest-first list ends: following continues there, so that nothing lies between.
 * @typedef {{rows: any[], seen: number, bytes: number, at: any, top: any, over: boolean, busy: boolean, all: number, own: number | null, offline: number[], problem?: any, liveError?: string, undecoded?: string}} Found
 */
/** @type {Found} */
const NOTHING = { rows: [], seen: 0, bytes: 0, at: null, top: null, over: false, busy: false, all: 0, own: null, offline: [] };

const id = (/** @type {any} */ of) => `${of.partition}:${of.offset}`;
const rest = (/** @type {number} */ ms) => new Promise((done) => setTimeout(done, ms));

/** @param {any} params @returns {any} what the broker calls the beginning; null while it is not said yet */
function beginning({ from = 'end', at = '' }) {
  if (from === 'end' || from === 'start') return from;
  if (!at) return null;
  if (from !== 'time') return { [from]: at };
  const moment = Date.parse(at);
  return Number.isNaN(moment) ? null : { time: moment };
}

/** Newest first, or in the order in which they were written. @param {any[]} rows @param {boolean} newest */
function sorted(rows, newest) {
  const order = (/** @type {any} */ a, /** @type {any} */ b) => a.time - b.time || a.partition - b.partition || (BigInt(a.offset) < BigInt(b.offset) ? -1 : 1);
  const known = new Map(rows.map((of) => [id(of), of]));
  return [...known.values()].sort((a, b) => (newest ? order(b, a) : order(a, b)));
}

/**
 * Reads until enough is found; the next call goes on from there. Following changes the list meanwhile, so it is not kept here.
 * @param {{topic: string, params: any, get: () => Found, update: (changes: Partial<Found>) => void, signal: AbortSignal}} run
 */
async function read({ topic, params, get, update, signal }) {
  const { partition = '', everywhere = '' } = params;
  const from = beginning(params);
  const what = searchOf(params);
  const backwards = from === 'end';
  update({ busy: true, problem: undefined });
  try {
    const place = async (/** @type {boolean} */ all) => {
      const partitions = partition === '' ? [] : [Number(partition)];
      const begin = await ask('position', { topic, from, partitions, find: what, everywhere: all }, signal);
      const ends = Object.entries(begin.at).map(([index, [, end]]) => [index, [end, end, FOREVER]]);
      update({ at: begin.at, top: { ...Object.fromEntries(ends), ...get().top }, all: begin.records, own: begin.partition_of_key, offline: begin.offline, over: false });
    };
    if (!get().at) await place(Boolean(everywhere));
    for (let missing = PAGE; !signal.aborted && !get().over && missing > 0;) {
      const answer = await ask('records', { topic, at: get().at, backwards, find: what, limit: missing }, signal);
      const before = get();
      missing -= answer.records.length;
      update({ at: answer.at, over: answer.over, undecoded: before.undecoded ?? answer.undecoded, seen: before.seen + answer.seen, bytes: before.bytes + answer.bytes, rows: sorted([...before.rows, ...answer.records], backwards) });
      // Not every producer chooses partitions as Java's does.
      if (answer.over && get().own != null && !get().rows.length) await place(true);
    }
    update({ busy: false });
  } catch (problem) {
    if (problem.name !== 'AbortError') update({ busy: false, problem });
  }
}

/** Adds live records. The oldest rows make room, and "Show more" reads them again. @param {Found} found @param {any[]} records @returns {Partial<Found>} */
function withNewer(found, records) {
  const rows = sorted([...records, ...found.rows], true);
  if (rows.length <= KEPT || found.busy) return { rows };
  const at = { ...found.at };
  const kept = [];
  for (const partition of new Set(rows.map((row) => row.partition))) {
    // By offset, not by time: a partition's rows stay contiguous even if its timestamps are out of order.
    const own = rows.filter((row) => row.partition === partition).sort((a, b) => (BigInt(a.offset) < BigInt(b.offset) ? 1 : -1));
    const room = rows.slice(0, KEPT).filter((row) => row.partition === partition).length;
    kept.push(...own.slice(0, room));
    if (own.length > room) at[partition] = Array(3).fill(String(BigInt(own[room].offset) + 1n));
  }
  return { at, over: false, rows: sorted(kept, true) };
}

/**
 * Shows what arrives, as long as the page is seen. Returns true when more arrived than one response holds.
 * @param {{topic: string, params: any, get: () => Found, update: (changes: Partial<Found>) => void, signal: AbortSignal}} run
 * @returns {Promise<boolean>}
 */
async function follow({ topic, params, get, update, signal }) {
  const { partition = '' } = params;
  const what = searchOf(params);
  const begin = async () => (await ask('position', { topic, from: 'now', partitions: partition === '' ? [] : [Number(partition)], find: what, everywhere: true }, signal)).at;
  const seen = () => new Promise((done) => document.addEventListener('visibilitychange', done, { once: true }));
  let at = null;
  while (!signal.aborted) {
    try {
      if (document.hidden) {
        await seen();
        continue;
      }
      at ??= { ...await begin(), ...get().top };
      const asked = Date.now();
      // A user's searches run one at a time, so one that waits in the broker would hold up the others.
      const answer = await ask('records', { topic, at, find: what, limit: PAGE, wait_ms: what.text || what.field ? 0 : 1500 }, signal);
      at = answer.at;
      // A partition that follows is over only if its log was cut back, as when the topic is created again.
      if (answer.full || Object.values(at).some(([, next]) => next === FOREVER)) {
        await rest(500);
        return !signal.aborted;
      }
      update({ top: at, liveError: undefined, undecoded: get().undecoded ?? answer.undecoded, ...(answer.records.length > 0 && withNewer(get(), answer.records)) });
      // For a search, or with many pages open, the broker does not wait: then this one does.
      if (!answer.records.length && Date.now() - asked < 500) await rest(1500);
    } catch (problem) {
      update({ liveError: problem.message });
      at = null;
      await rest(2000);
    }
  }
  return false;
}

/**
 * Replaces the rows of open transactions once these have ended.
 * @param {{topic: string, params: any, get: () => Found, update: (changes: Partial<Found>) => void, signal: AbortSignal}} run
 */
async function watchTransactions({ topic, params, get, update, signal }) {
  while (!signal.aborted) {
    await rest(1000);
    // After a failure the rows stay marked as open until the next attempt.
    const rows = document.hidden ? [] : await endedRows(topic, get().rows, searchOf(params), signal).catch(() => []);
    const ended = new Map(rows.map((row) => [id(row), row]));
    if (ended.size) update({ rows: get().rows.map((row) => ended.get(id(row)) ?? row) });
  }
}

/** @param {{params: any, topic: any}} props */
function Where({ params, topic }) {
  const { from = 'end', at = '', find = '', in: part = 'any', partition = '' } = params;
  const [typed, type] = useState(find);
  const timer = useRef(0);
  const look = (/** @type {string} */ text) => {
    type(text);
    clearTimeout(timer.current);
    timer.current = setTimeout(() => change({ find: text, everywhere: '' }), 350);
  };
  useEffect(() => type(find), [find]);
  const pick = (/** @type {string} */ name) => (/** @type {any} */ event) => change({ [name]: event.target.value, everywhere: '' });
  const { answer: groups } = useAnswer('groups', { sort: '-lag' }, 0);
  // A link has the time in UTC, so that it means the same moment in every time zone.
  const moment = (/** @type {number} */ ms) => (Number.isNaN(ms) ? '' : new Date(ms).toISOString().replace(/\.\d+Z/, 'Z'));
  return html`<div class="filters">
    <select aria-label="Begin" value=${from} onChange=${(/** @type {any} */ event) => change({ from: event.target.value, at: event.target.value === 'time' ? moment(Date.now() - 3600000) : '' })}>${FROM.map(([value, title]) => html`<option value=${value}>${title}</option>`)}</select>
    ${from === 'time' && html`<input type="datetime-local" step="1" aria-label="Time" defaultValue=${localTime(Date.parse(at))}
      onChange=${(/** @type {any} */ event) => change({ at: moment(Date.parse(event.target.value)), everywhere: '' })} /><span class="dim check">${zone(false, new Date(Date.parse(at) || Date.now()))}</span>`}
    ${from === 'offset' && html`<input inputmode="numeric" aria-label="Offset" placeholder="Offset" defaultValue=${at} onChange=${pick('at')} ref=${at ? undefined : focused} />`}
    ${from === 'group' && html`<select aria-label="Group" value=${at} onChange=${pick('at')}><option value="">Which group?</option>${groups?.rows.map((/** @type {any} */ of) => html`<option value=${of.name}>${of.name}</option>`)}</select>`}
    <input type="search" class="search" aria-label="Find in records" placeholder="Find in records  /" value=${typed} onInput=${(/** @type {any} */ event) => look(event.target.value)} />
    <select aria-label="Where to look" value=${part} onChange=${pick('in')}>${PARTS.map(([value, title]) => html`<option value=${value}>${title}</option>`)}</select>
    ${topic.partitions > 1 && html`<select aria-label="Partition" value=${partition} onChange=${pick('partition')}><option value="">All partitions</option>${topic.partition_list.map((/** @type {any} */ of) => html`<option value=${String(of.index)}>Partition ${of.index}</option>`)}</select>`}
  </div>`;
}

/** How far it is. @param {{found: Found, find: string, note: string, stop: () => void, more: () => void}} props */
function Progress({ found, find, note, stop, more }) {
  const says = find
    ? `${number(found.rows.length)} found in ${number(found.seen)} of ${number(found.all)} records, ${bytes(found.bytes)} read`
    : `${number(found.rows.length)} shown`;
  return html`<div class="progress"><span>${found.at ? says : 'Looking…'}</span>
    ${found.busy && find && html`<button type="button" onClick=${stop}>Stop</button>`}
    ${!found.busy && !found.over && found.at && html`<button type="button" onClick=${more}>${find ? 'Continue' : 'Show more'}</button>`}
    ${found.own != null && html`<span class="dim">Partition ${found.own} is where this key belongs. <button type="button" class="quiet" onClick=${() => change({ everywhere: '1' })}>Look everywhere</button></span>`}
    ${found.offline.length > 0 && html`<${State} kind="warn">Not listed, because there is no leader: partition ${found.offline.join(', ')}</${State}>`}
    ${found.undecoded && html`<${State} kind="warn">Some records were not decoded, so matches may be missing: ${found.undecoded}</${State}>`}
    ${note && html`<span class="dim">${note}</span>`}</div>`;
}

/**
 * The list for the page's address, and its controls.
 * @param {string} topic @param {number} partitions @param {any} params @returns {{found: Found, note: string, more: () => void, stop: () => void}}
 */
function useList(topic, partitions, params) {
  const { from = 'end', at = '', partition = '', live = '1', open = '', everywhere = '' } = params;
  // The list starts again when partitions are added, or it would lack their records.
  const query = [from, at, JSON.stringify(searchOf(params)), partition, everywhere, partitions].join('\n');
  const [found, set] = useState(NOTHING);
  // The query for which records came faster than they can be followed, and how often.
  const [overflow, setOverflow] = useState({ query: '', times: 0 });
  const last = useRef(NOTHING);
  const reading = useRef(new AbortController());
  const run = (/** @type {AbortSignal} */ signal) => ({
    topic, params, signal,
    get: () => last.current,
    update(/** @type {Partial<Found>} */ changes) {
      if (signal.aborted) return;
      last.current = { ...last.current, ...changes };
      // A list that starts again keeps its old rows on the screen until it has new ones.
      set((shown) => (last.current.busy && !last.current.rows.length ? { ...last.current, rows: shown.rows } : last.current));
    },
  });
  const more = () => {
    reading.current.abort();
    reading.current = new AbortController();
    read(run(reading.current.signal));
  };
  useEffect(() => {
    last.current = NOTHING;
    set(NOTHING);
    if (beginning(params)) more();
    return () => reading.current.abort();
  }, [query]);
  // The first read is retried while the broker restarts or a leader changes. Later ones have "Show more".
  useEffect(() => {
    const retries = !last.current.rows.length && /NO_ANSWER|LEADER|NOT_AVAILABLE/.test(found.problem?.code ?? '');
    const timer = retries ? setTimeout(more, 2000) : 0;
    return () => clearTimeout(timer);
  }, [query, found.problem]);
  const isLive = from === 'end' && live === '1';
  // New rows would push an opened record off the screen.
  const isPaused = isLive && found.rows.some((row) => id(row) === open);
  const follows = isLive && !isPaused && found.top != null;
  useEffect(() => {
    if (!follows || !last.current.top) return undefined;
    const control = new AbortController();
    follow(run(control.signal)).then((isBehind) => {
      if (!isBehind) return;
      // Skipping to the end would leave a hole, so the list starts again from there.
      last.current = NOTHING;
      more();
      setOverflow(({ times }) => ({ query, times: times + 1 }));
    });
    return () => control.abort();
  }, [query, follows, overflow]);
  const hasOpen = found.rows.some(isOpen);
  useEffect(() => {
    const control = new AbortController();
    if (hasOpen) watchTransactions(run(control.signal));
    return () => control.abort();
  }, [query, hasOpen]);
  const stop = () => {
    reading.current.abort();
    last.current = { ...last.current, busy: false };
    set(last.current);
  };
  const note = isPaused ? 'Live is paused while a record is open' : isLive && overflow.query === query ? 'Records came too fast to be followed: the list started again from the newest' : '';
  return { found, note, more, stop };
}

/** @param {{topic: any, params: any, may: boolean}} props */
export function Records({ topic, params, may }) {
  const { from = 'end', find = '', keys = '', values = '', live = '1', open = '', utc = '' } = params;
  const field = fieldNames(params);
  const name = topic.name;
  const { found, note, more, stop } = useList(name, topic.partitions, params);
  const [saving, setSaving] = useState(/** @type {{busy?: boolean, said?: string, problem?: any}} */ ({}));
  useEffect(() => setSaving({}), [from, find, field]);
  const keep = () => {
    setSaving({ busy: true });
    download(name, found.rows).then((said) => setSaving({ said }), (problem) => setSaving({ problem }));
  };
  const follows = from === 'end' && live === '1';
  const isUtc = utc === '1';
  return html`<div class="bar"><${Where} params=${params} topic=${topic} />
      <span class="end">${from === 'end' && html`<button type="button" class="live" aria-pressed=${follows} onClick=${() => change({ live: follows ? '0' : '' })}><span aria-hidden="true">${follows ? '●' : '○'}</span> Live</button>`}
      <button type="button" disabled=${!found.rows.length || saving.busy} onClick=${keep}>Save</button></span></div>
    <${RecordOptions} params=${params} />
    <${Trouble} problem=${found.problem ?? saving.problem} /><${Done} says=${saving.said} />
    ${beginning(params) && html`<${Progress} found=${found} find=${find || field} note=${note} stop=${stop} more=${more} />`}
    ${follows && found.liveError && html`<p role="status"><${State} kind="warn">Live is interrupted: ${found.liveError}</${State}></p>`}
    ${found.rows.length > 0 && html`<table class="records"><thead><tr><th scope="col" class="time">Time <button type="button" class="quiet" title="Switch between local time and UTC" onClick=${() => change({ utc: isUtc ? '' : '1' })}>${zone(isUtc)}</button></th>
        <th scope="col" class="partition">Partition</th><th scope="col" class="place">Offset</th><th scope="col" class="key">Key</th><th scope="col">Value</th></tr></thead>
      <tbody>${found.rows.map((of) => html`<${Row} key=${id(of)} of=${of} topic=${name} utc=${isUtc} decoders=${{ key: keys, value: values }} may=${may} open=${open === id(of)} />`)}</tbody></table>`}
    ${found.rows.length > 30 && !found.busy && !found.over && html`<p class="pages"><button type="button" onClick=${more}>${find || field ? 'Continue' : 'Show more'}</button></p>`}
    ${!found.rows.length && found.over && html`<p class="empty">${field ? `No record there matches the filter on ${field}.` : find ? `Nothing has “${find}” there. Look elsewhere: another place to begin, or anywhere in the record.` : follows ? 'No records yet. What arrives shows up here by itself.' : 'No records from there on.'}</p>`}`;
}

/** @param {{of: any, topic: string, utc: boolean, decoders: Record<string, string>, may: boolean, open: boolean}} props */
function Row({ of, topic, utc, decoders, may, open }) {
  const toggle = () => change({ open: open ? '' : id(of) });
  const row = useRef(/** @type {HTMLElement | null} */ (null));
  // Whoever comes by a link to a record looks at it.
  useEffect(() => {
    if (open) row.current?.scrollIntoView({ block: 'nearest' });
  }, []);
  return html`<tr ref=${row} class=${open ? 'open' : ''} onClick=${(/** @type {any} */ event) => event.target.closest('button, a') || toggle()}>
      <td class="time">${of.time > 0 && of.raw_time || time(of.time, utc)}</td>
      <td class="partition">${of.partition}</td>
      <td class="place"><button type="button" class="quiet" data-row aria-expanded=${open} onClick=${toggle}>${of.offset}</button></td>
      <td class="key"><${Preview} of=${of.key} decoder=${decoders.key} /></td>
      <td>${of.transaction && of.transaction !== 'committed' && html`<span class="tag">${of.transaction}</span> `}<${Preview} of=${of.value} decoder=${decoders.value} /></td></tr>
    ${open && html`<tr class="detail"><td colspan="5"><${Detail} of=${of} decoders=${decoders} topic=${topic} may=${may} /></td></tr>`}`;
}
