// Finds out how the transactions of listed records have ended. A live list gets most such records before their commit.
import { ask } from './ask.js';

/** @typedef {{partition: number, offset: string, transaction?: string}} Row */

/** @param {Row} row @returns {boolean} */
export const isOpen = (row) => row.transaction === 'open';

/**
 * Reads the rows of open transactions again, and returns those that are now committed or aborted.
 * @param {string} topic @param {Row[]} rows @param {object} find the list's search @param {AbortSignal} signal @returns {Promise<Row[]>}
 */
export async function endedRows(topic, rows, find, signal) {
  /** @type {Map<number, {first: bigint, last: bigint}>} */
  const ranges = new Map();
  for (const { partition, offset } of rows.filter(isOpen).sort((a, b) => (BigInt(a.offset) < BigInt(b.offset) ? -1 : 1))) {
    ranges.set(partition, { first: ranges.get(partition)?.first ?? BigInt(offset), last: BigInt(offset) });
  }
  /** @param {'first' | 'last'} until @returns {Promise<Row[]>} */
  const read = async (until) => {
    const at = Object.fromEntries([...ranges].map(([partition, range]) => [partition, [range.first, range.first, range[until] + 1n].map(String)]));
    /** @type {Row[]} */
    const found = [];
    for (let response = { at, over: ranges.size === 0, records: [] }; !response.over;) {
      response = await ask('records', { topic, at: response.at, find, limit: 500 }, signal);
      found.push(...response.records);
    }
    return found;
  };
  // While a partition's first such row is beyond the last stable offset, so are its later ones.
  for (const row of (await read('first')).filter(isOpen)) ranges.delete(row.partition);
  return (await read('last')).filter((row) => !isOpen(row));
}
