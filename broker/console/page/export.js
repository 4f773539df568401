// Saves the listed records as a file. The broker writes the lines, in the format of `ottla consume --format json`.
import { save, send } from './ask.js';
import { count } from './words.js';

/** @typedef {{partition: number, offset: string, transaction?: string}} Row */

/**
 * Each partition is written in offset order, so that `ottla produce` restores that order. Records of aborted and open transactions
 * are left out: `ottla produce` would commit them.
 * @param {string} topic @param {Row[]} rows @returns {Promise<string>} what the file has and lacks
 */
export async function download(topic, rows) {
  const committed = rows.filter((row) => (row.transaction ?? 'committed') === 'committed');
  const partitions = [...new Set(committed.map((row) => row.partition))].sort((a, b) => a - b);
  const parts = [];
  let saved = 0;
  for (const partition of partitions) {
    const offsets = committed.filter((row) => row.partition === partition).map((row) => row.offset).sort((a, b) => (BigInt(a) < BigInt(b) ? -1 : 1));
    while (offsets.length) {
      const response = await send('export', { topic, partition, offsets });
      const done = Number(response.headers.get('ottla-offsets-done'));
      if (!done) throw { code: 'INVALID', message: 'The response lacks the header ottla-offsets-done: have the proxy pass it on.' };
      offsets.splice(0, done);
      const lines = await response.text();
      saved += lines.split('\n').length - 1;
      parts.push(new Blob([lines]));
    }
  }
  if (saved) save(new Blob(parts, { type: 'application/x-ndjson' }), `${topic}.jsonl`);
  const [uncommitted, deleted] = [rows.length - committed.length, committed.length - saved];
  return [
    `Saved ${count(saved, 'record')}.`,
    uncommitted && `Left out ${count(uncommitted, 'record')} of aborted or open transactions.`,
    deleted && `Left out ${count(deleted, 'record')} that compaction has deleted.`,
  ].filter(Boolean).join(' ');
}
