'use strict';
// A broker for tests: in a process of its own, on free ports, with its data in memory.

const { spawn } = require('node:child_process');
const { once } = require('node:events');
const { rm } = require('node:fs/promises');
const { request } = require('node:http');
const { createInterface } = require('node:readline');
const program = require('./program');

/**
 * Asks a broker for one of its controls.
 * @param {string} channel @param {string} name @param {object} parameters
 * @returns {Promise<any>}
 */
function ask(channel, name, parameters) {
  return new Promise((resolve, reject) => {
    const answered = async (response) => {
      let text = '';
      for await (const part of response.setEncoding('utf8')) text += part;
      const answer = JSON.parse(text);
      if (answer.warning) process.emitWarning(answer.warning, 'OttlaWarning');
      if ('error' in answer) reject(new Error(answer.error));
      else resolve(answer);
    };
    // A connection for each: one that is kept would keep the test's process.
    request(`${channel}/${name}`, { method: 'POST', agent: false }, (response) => answered(response).catch(reject))
      .on('error', reject)
      .end(JSON.stringify(parameters));
  });
}

/** What tests do with their broker. @param {string} channel */
function controls(channel) {
  const control = (name) => async (parameters = {}) => void (await ask(channel, name, parameters));

  return {
    async fault(parameters) {
      const { fault } = await ask(channel, 'fault', parameters);
      return {
        hits: async () => (await ask(channel, 'hits', { fault })).hits,
        wait: async (hits = 1, within) => void (await ask(channel, 'hits', { fault, wait: hits, within })),
        release: () => control('release')({ fault }),
        remove: () => control('remove')({ fault }),
      };
    },
    seen: async (which = {}) => (await ask(channel, 'seen', which)).requests,
    settled: async (group, expected = {}) => (await ask(channel, 'settled', { group, ...expected })).members,
    rebalance: (group) => control('rebalance')({ group }),
    lead: (topic, partition, broker) => control('lead')({ topic, partition, broker }),
    later: (span, of) => control('later')({ span, ...of }),
    broker(number = 1) {
      const act = (deed) => () => control('broker')({ broker: number, act: deed });
      const disk = (health) => control('disk')({ broker: number, health });
      return { kill: act('kill'), stop: act('stop'), freeze: act('freeze'), start: act('start'), disk };
    },
    save: (name = '') => control('save')({ name }),
    load: (name = '') => control('load')({ name }),
    async topic(name, options = {}) {
      await ask(channel, 'topic', { name, ...options });
      return name;
    },
    async endTest() {
      const { never_hit: neverHit } = await ask(channel, 'end', {});
      if (neverHit.length > 0) throw new Error(`never hit: ${neverHit.join('; ')}`);
    },
  };
}

async function start({ settings = {}, brokers = 1, apply = [] } = {}) {
  const words = ['dev', '--port=0', '--print=json', '--exit-with-parent', '--control'];
  if (brokers > 1) words.push(`--brokers=${brokers}`);
  for (const path of [apply].flat()) words.push(`--apply=${path}`);
  for (const [key, value] of Object.entries(settings)) words.push(`--set=${key}=${value}`);
  const child = spawn(program(), words, { stdio: ['pipe', 'pipe', 'inherit'] });
  const ended = once(child, 'exit');
  const ready = await Promise.race([once(createInterface({ input: child.stdout }), 'line'), ended.then(() => null)]);
  if (!ready) throw new Error('the broker did not start; it says why on stderr');
  const addresses = JSON.parse(ready[0]);
  const { bootstrap, http, control, schema_registry: schemaRegistry = '', schema_registries: schemaRegistries = [] } = addresses;
  const { iceberg_catalog: icebergCatalog = '', iceberg_catalogs: icebergCatalogs = [], temporary_directory: temporary } = addresses;
  const { rest_url: restUrl = '', rest_urls: restUrls = [] } = addresses;
  // It ends with this process, which must not wait for it.
  for (const handle of [child, child.stdin, child.stdout]) handle.unref();

  const api = controls(control);

  /** Ends the test and the broker; rejects if a fault was never hit. @returns {Promise<void>} */
  async function dispose() {
    child.ref();
    try {
      if (child.exitCode === null && child.signalCode === null) await api.endTest();
    } finally {
      // At once: there is nothing to keep.
      child.kill('SIGKILL');
      await ended;
      // A killed broker cannot remove its tables.
      if (temporary) await rm(temporary, { recursive: true, force: true });
    }
  }
  // It often stands in a `finally`, where a rejection would hide the test's own error.
  const stop = () => dispose().catch((error) => process.emitWarning(error.message, 'OttlaWarning'));
  const urls = { http, schemaRegistry, schemaRegistries, icebergCatalog, icebergCatalogs, restUrl, restUrls };
  return { bootstrap, brokers: bootstrap.split(','), ...urls, stop, [Symbol.asyncDispose]: dispose, ...api };
}

module.exports = { start };
