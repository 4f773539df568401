// Figures, times and bytes as people read them. Pure: no page, no clock but what is given.

/** @param {number} of @returns {string} */
export const number = (of) => Math.round(of).toLocaleString('en');

/** 1 partition, 2 partitions. @param {number} of @param {string} what @param {string} plural @returns {string} */
export const count = (of, what, plural = `${what}s`) => `${number(of)} ${of === 1 ? what : plural}`;

/** 12, 4.2 k, 1.3 M: for figures that change too fast to be read in full. @param {number} of @returns {string} */
export function short(of) {
  const steps = [[1e9, 'G'], [1e6, 'M'], [1e4, 'k']];
  for (const [size, unit] of steps) {
    if (of >= size) {
      const shown = of / (size === 1e4 ? 1e3 : size);
      return `${shown >= 100 ? Math.round(shown) : shown.toFixed(1)} ${unit}`;
    }
  }
  return of > 0 && of < 10 ? String(Math.round(of * 10) / 10) : number(of);
}

/** @param {number} of @returns {string} */
export function bytes(of) {
  const units = ['B', 'KB', 'MB', 'GB', 'TB', 'PB'];
  let unit = 0;
  while (of >= 1000 && unit < units.length - 1) {
    of /= 1000;
    unit += 1;
  }
  return `${unit && of < 100 ? of.toFixed(1) : Math.round(of)} ${units[unit]}`;
}

/** @param {number} ms @returns {string} */
export function span(ms) {
  const seconds = Math.round(ms / 1000);
  if (seconds < 1) return 'under 1 s';
  if (seconds < 120) return `${seconds} s`;
  const minutes = Math.floor(seconds / 60);
  if (minutes < 120) return `${minutes} min`;
  const hours = Math.floor(minutes / 60);
  if (hours < 48) return `${hours} h ${minutes % 60 ? `${minutes % 60} min` : ''}`.trim();
  return `${Math.floor(hours / 24)} days`;
}

/** What a setting's figure means, where one would have to count. @param {string} key @param {string | null} value @returns {string} */
export function plainly(key, value) {
  if (!value || !/^-?\d+$/.test(value)) return '';
  if (value === '9223372036854775807') return /\.ms$/.test(key) ? 'never' : 'no limit';
  if (value === '-1' && key.startsWith('retention.')) return 'no limit';
  const size = Number(value);
  if (/\.ms$/.test(key) && size >= 10000) return span(size);
  return /bytes/.test(key) && size >= 10000 ? bytes(size) : '';
}

const two = (/** @type {number} */ of) => String(of).padStart(2, '0');

/** The offset from UTC, as in +02:00. @param {boolean} utc @param {Date} at @returns {string} */
export function zone(utc, at = new Date()) {
  const minutes = utc ? 0 : -at.getTimezoneOffset();
  if (!minutes) return 'UTC';
  const size = Math.abs(minutes);
  return `${minutes < 0 ? '−' : '+'}${two(Math.floor(size / 60))}:${two(size % 60)}`;
}

/** The start of the year 9999; as DATE_MAX in preview.rs. */
const DATE_MAX = 253370764800000;

/** A time as a `datetime-local` field takes it. @param {number} ms @returns {string} */
export const localTime = (ms) => (Math.abs(ms) < DATE_MAX ? new Date(ms - new Date(ms).getTimezoneOffset() * 60000).toISOString().slice(0, 19) : '');

/** Replaces the characters that reverse the text after them, such as U+202E, by their codes. @param {string} text @returns {string} */
export const visible = (text) => text.replace(/[\u202a-\u202e\u2066-\u2069]/g, (control) => `\\u{${control.charCodeAt(0).toString(16)}}`);

/** A time to the millisecond; with its date unless that is today. @param {number} ms @param {boolean} utc @param {number} now @returns {string} */
export function time(ms, utc, now = Date.now()) {
  if (ms < 0) return 'no time';
  if (!(ms < DATE_MAX)) return String(ms);
  const shift = (/** @type {number} */ of) => new Date(utc ? of : of - new Date(of).getTimezoneOffset() * 60000);
  const [day, clock] = shift(ms).toISOString().slice(0, 23).split('T');
  return day === shift(now).toISOString().slice(0, 10) ? clock : `${day} ${clock}`;
}

/** Shows `\u00e9` as `é`. The escapes of quotes and of invisible characters stay. @param {string} quoted @returns {string} */
function withLetters(quoted) {
  return quoted.replace(/\\ud[89ab][\da-f]{2}\\ud[c-f][\da-f]{2}|\\u[\da-f]{4}|\\./gi, (escape) => {
    const character = escape[1] === 'u' && escape.length > 2 ? String.fromCharCode(...escape.split(/\\u/i).slice(1).map((hex) => parseInt(hex, 16))) : '';
    return /^[^\p{C}\p{Z}"\\]$/u.test(character) ? character : escape;
  });
}

/**
 * Lays JSON out without reading its numbers: 9007199254740993 stays what it is. What is no JSON comes back as it is.
 * @param {string} text @param {boolean} cut whether only its beginning is there
 * @returns {{kind: string, text: string}[]} pieces with what they are
 */
export function layout(text, cut = false) {
  const plain = [{ kind: '', text }];
  if (!/^\s*[[{]/.test(text)) return plain;
  if (!cut) {
    try {
      JSON.parse(text);
    } catch {
      return plain;
    }
  }
  const token = /"(?:[^"\\]|\\.)*"?|[[\]{},:]|[^\s[\]{},:"]+/g;
  const pieces = [];
  /** @type {string[]} */
  const within = [];
  let before = '';
  const line = () => `\n${'  '.repeat(within.length)}`;
  for (const [piece] of text.matchAll(token)) {
    if (piece === '}' || piece === ']') {
      within.pop();
      pieces.push({ kind: '', text: before === '{' || before === '[' ? piece : line() + piece });
    } else {
      const begins = before === '{' || before === '[' || before === ',';
      const space = begins ? line() : before === ':' ? ' ' : '';
      if (space) pieces.push({ kind: '', text: space });
      const kind = piece[0] === '"' ? (begins && within.at(-1) === '{' ? 'name' : 'text')
        : /^[\d-]/.test(piece) ? 'number' : /^[a-z]/.test(piece) ? 'word' : '';
      pieces.push({ kind, text: piece[0] === '"' ? withLetters(piece) : piece });
      if (piece === '{' || piece === '[') within.push(piece);
    }
    before = piece;
  }
  return pieces;
}
