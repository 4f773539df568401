// The differences between two texts, by line. Pure.

/** @typedef {{mark: ' ' | '+' | '-' | '…', text: string}} Line */

/** Time and memory grow with the square of this. Beyond it, the changed part is shown as removed and added whole. */
const EDITS_MAX = 3000;
const CONTEXT = 5;

/** @param {Line['mark']} mark @param {string[]} texts @returns {Line[]} */
export const marked = (mark, texts) => texts.map((text) => ({ mark, text }));

/** Myers' algorithm. @param {string[]} before @param {string[]} after @returns {Line[]} */
function shortestEdit(before, after) {
  /** How many lines of `before` a path covers, by its number of edits and then of removals. @type {Int32Array[]} */
  const reach = [];
  /** @param {number} edits @param {number} removals */
  const endsWithAddition = (edits, removals) => removals === 0 || (removals < edits && reach[edits - 1][removals - 1] < reach[edits - 1][removals]);
  /** Where the path is after its last edit. @param {number} edits @param {number} removals */
  const start = (edits, removals) => (edits === 0 ? 0 : endsWithAddition(edits, removals) ? reach[edits - 1][removals] : reach[edits - 1][removals - 1] + 1);
  /** @param {number} edits @param {number} removals */
  const trace = (edits, removals) => {
    const parts = [];
    for (; edits >= 0; edits -= 1) {
      const at = start(edits, removals);
      parts.push(marked(' ', before.slice(at, reach[edits][removals])));
      if (edits === 0) break;
      const isAddition = endsWithAddition(edits, removals);
      parts.push(isAddition ? marked('+', [after[at + edits - 2 * removals - 1]]) : marked('-', [before[at - 1]]));
      if (!isAddition) removals -= 1;
    }
    return parts.reverse().flat();
  };
  for (let edits = 0; edits <= EDITS_MAX; edits += 1) {
    reach.push(new Int32Array(edits + 1));
    for (let removals = 0; removals <= edits; removals += 1) {
      const shift = edits - 2 * removals;
      let at = start(edits, removals);
      while (at < before.length && before[at] === after[at + shift]) at += 1;
      reach[edits][removals] = at;
      if (at >= before.length && at + shift >= after.length) return trace(edits, removals);
    }
  }
  const same = reach[0][0];
  return [...marked(' ', before.slice(0, same)), ...marked('-', before.slice(same)), ...marked('+', after.slice(same))];
}

/** The changed lines with their surroundings; empty if there are none. @param {string[]} before @param {string[]} after @returns {Line[]} */
export function differences(before, after) {
  const lines = shortestEdit(before, after);
  const isShown = new Uint8Array(lines.length);
  lines.forEach(({ mark }, at) => mark === ' ' || isShown.fill(1, Math.max(0, at - CONTEXT), at + CONTEXT + 1));
  if (!isShown.includes(1)) return [];
  return lines.flatMap((line, at) => (isShown[at] ? [line] : at === 0 || isShown[at - 1] ? marked('…', ['']) : []));
}
