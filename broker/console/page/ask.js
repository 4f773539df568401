// Questions to the broker, and answers that stay fresh.
import { useEffect, useState } from './vendor/hooks.js';

/** @typedef {{code: string, message: string}} Problem */

const HEADERS = { 'Content-Type': 'application/json' };
/** Called when nobody is signed in any more. */
export const signedOut = { tell: () => {} };
/** Whether this page has begun a session. If the broker then knows none, it can say why. */
export const signIn = { isDone: false };

/** @param {string} name @param {object} args @param {AbortSignal=} signal @returns {Promise<Response>} */
export async function send(name, args, signal) {
  let response;
  try {
    response = await fetch(`api/${name}`, { method: 'POST', headers: HEADERS, body: JSON.stringify(args), signal });
  } catch (error) {
    if (error.name === 'AbortError') throw error;
    const advice = name.startsWith('change/') ? 'Check whether the change was made before you try again.' : 'The page goes on by itself once it does.';
    throw { code: 'NO_ANSWER', message: `The broker does not answer. ${advice}` };
  }
  if (response.ok && ['sign-in', 'sso-finish', 'sign-out'].includes(name)) signIn.isDone = name !== 'sign-out';
  if (response.ok) return response;
  const text = await response.text();
  let problem = { code: `HTTP ${response.status}`, message: text };
  try {
    problem = JSON.parse(text).error;
  } catch {
    // Words of a proxy, or of a broker that is starting.
  }
  if (problem.code === 'SIGN_IN') signedOut.tell();
  throw problem;
}

/** @param {string} name @param {object} args @param {AbortSignal=} signal @returns {Promise<any>} */
export const ask = async (name, args = {}, signal) => (await send(name, args, signal)).json();

/** All bytes of a record's key, value or headers. @param {object} args @returns {Promise<Blob>} */
export const bytesOf = async (args) => (await send('value', args)).blob();

/** @typedef {{name: string, args: object, every: number, tell: (answer: any, problem?: Problem) => void}} Question */

/** What the page wants to know all the time, by a number of its own. @type {Map<number, Question>} */
const standing = new Map();
/** How long a page rests that has to ask by itself. */
const REST = 2000;
/** How long it waits for the first word of a stream. */
const SILENT = 3000;
let last = 0;
let listening = new AbortController();
let soon = 0;

/** The events of a stream. @param {ReadableStream<Uint8Array>} body @returns {AsyncGenerator<any>} */
async function* events(body) {
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  let text = '';
  for (let part = await reader.read(); !part.done; part = await reader.read()) {
    const whole = (text + part.value).split('\n\n');
    text = whole.pop() ?? '';
    for (const event of whole) if (event.startsWith('data: ')) yield JSON.parse(event.slice(6));
  }
}

/** Hears of every new answer to what the page wants to know, over one connection. @param {AbortSignal} signal */
async function listen(signal) {
  while (!signal.aborted && standing.size && !document.hidden) {
    const stream = new AbortController();
    const end = () => stream.abort();
    signal.addEventListener('abort', end);
    // A proxy may keep all of it until it ends, which it never does.
    const silent = setTimeout(end, SILENT);
    try {
      const questions = [...standing].map(([id, { name, args, every }]) => ({ id, name, args, every }));
      const { body } = await send('live', { questions }, stream.signal);
      for await (const { id, answer, error } of events(/** @type {any} */ (body))) {
        clearTimeout(silent);
        if (id == null) signedOut.tell();
        else standing.get(id)?.tell(answer, error);
      }
    } catch {
      // Many pages are open, a proxy cuts it, or the broker is away: then one asks, and tries it again.
    }
    clearTimeout(silent);
    signal.removeEventListener('abort', end);
    for (const { name, args, tell } of [...standing.values()]) {
      if (signal.aborted) return;
      await ask(name, args, signal).then((answer) => tell(answer), (problem) => signal.aborted || tell(undefined, problem));
    }
    await new Promise((done) => setTimeout(done, REST));
  }
}

/** Begins to listen anew, once all questions of a page are there. */
function renew() {
  clearTimeout(soon);
  soon = setTimeout(() => {
    listening.abort();
    listening = new AbortController();
    listen(listening.signal);
  });
}
document.addEventListener('visibilitychange', () => (document.hidden ? listening.abort() : renew()));

/**
 * An answer that stays fresh while the page is seen.
 * @param {string} name @param {object} args @param {number} every milliseconds between two of them at least; 0 asks once
 * @returns {{answer: any, problem: Problem | undefined, again: () => void}}
 */
export function useAnswer(name, args = {}, every = 1000) {
  const [state, set] = useState({ answer: undefined, problem: undefined });
  const question = JSON.stringify(args);
  useEffect(() => {
    let gone = false;
    const tell = (/** @type {any} */ answer, /** @type {any} */ problem) =>
      gone || set((before) => (problem ? { answer: before.answer, problem } : { answer, problem: undefined }));
    if (!every) {
      const attempt = () => gone || ask(name, JSON.parse(question)).then(tell, (problem) => {
        tell(undefined, problem);
        if (/^(NO_ANSWER|HTTP 50[234])$/.test(problem.code)) setTimeout(attempt, REST);
      });
      attempt();
      return () => (gone = true);
    }
    const id = (last += 1);
    standing.set(id, { name, args: JSON.parse(question), every, tell });
    renew();
    return () => {
      gone = true;
      standing.delete(id);
      renew();
    };
  }, [name, question, every]);
  return { ...state, again: renew };
}

/** Saves bytes as a file. @param {Blob} blob @param {string} name */
export function save(blob, name) {
  const link = document.createElement('a');
  link.href = URL.createObjectURL(blob);
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 10000);
}
