// The cases that every language's helper runs, with kafkajs. docs/design/tests.md describes their format.
const assert = require('node:assert');
const { existsSync } = require('node:fs');
const { test } = require('node:test');
const { setTimeout: pause } = require('node:timers/promises');
const { fileURLToPath } = require('node:url');
const { Kafka, logLevel } = require('kafkajs');
const { start } = require('ottla');
const cases = require('./cases.json');

const client = (ottla, clientId) =>
  new Kafka({ brokers: ottla.brokers, clientId, logLevel: logLevel.NOTHING, retry: { initialRetryTime: 20, retries: 20 } });

async function produce(ottla, { value, hex, key, partition = 0, headers: list = [] }) {
  const headers = {};
  for (const [name, text] of list) (headers[name] ??= []).push(text);
  const producer = client(ottla, 'shop').producer();
  await producer.connect();
  try {
    await producer.send({ topic: 'orders', messages: [{ value: value ?? Buffer.from(hex, 'hex'), key, partition, headers }] });
  } catch (error) {
    throw new Error(error.type ?? error.cause?.type ?? error.message);
  } finally {
    await producer.disconnect();
  }
}

async function records(ottla) {
  const admin = client(ottla, 'count').admin();
  await admin.connect();
  const [{ low, high }] = await admin.fetchTopicOffsets('orders');
  await admin.disconnect();
  return high - low;
}

async function post(ottla) {
  const request = { method: 'POST', headers: { 'Content-Type': 'application/vnd.kafka.json.v2+json' }, body: '{"records": [{"value": 1}]}' };
  return (await fetch(`${ottla.restUrl}/topics/orders`, request)).status;
}

/** Waits for the table of orders, and gives its directory. */
async function table(ottla) {
  for (const deadline = Date.now() + 60000; Date.now() < deadline; await pause(50)) {
    const { metadata } = await (await fetch(`${ottla.icebergCatalog}/v1/namespaces/kafka/tables/orders`)).json();
    if (metadata) return fileURLToPath(metadata.location);
  }
  throw new Error('there is no table');
}

/** For a helper's function with positional parameters: any other parameter is one that the helper lacks. */
const only = (names, call) => (params) => {
  assert.deepEqual(Object.keys(params).filter((name) => !names.includes(name)), []);
  return call(...names.map((name) => params[name]));
};

const stepsOf = (ottla, state) => ({
  fault: async (params) => void state.faults.push(await ottla.fault(params)),
  hits: only(['fault', 'wait', 'within'], async (fault, wait, within) => {
    if (wait) await state.faults[fault - 1].wait(wait, within);
    return state.faults[fault - 1].hits();
  }),
  release: only(['fault'], (fault) => state.faults[fault - 1].release()),
  remove: only(['fault'], (fault) => state.faults[fault - 1].remove()),
  seen: ottla.seen,
  settled: ({ group, ...expected }) => ottla.settled(group, expected),
  rebalance: only(['group'], ottla.rebalance),
  lead: only(['topic', 'partition', 'broker'], ottla.lead),
  later: ({ span, ...of }) => ottla.later(span, of),
  broker: only(['broker', 'act'], (number, act) => ottla.broker(number)[act]()),
  disk: only(['broker', 'health'], (number, health) => ottla.broker(number).disk(health)),
  save: only(['name'], ottla.save),
  load: only(['name'], ottla.load),
  topic: ({ name, ...options }) => ottla.topic(name, options),
  end: only([], ottla.endTest),
  addresses: () => ({
    brokers: ottla.brokers.length,
    schema_registries: ottla.schemaRegistries.length,
    iceberg_catalogs: ottla.icebergCatalogs.length,
    rest_urls: ottla.restUrls.length,
  }),
  post: () => post(ottla),
  table: async () => assert(existsSync(state.table = await table(ottla))),
  produce: (record) => produce(ottla, record),
  send: (record) => void (state.sending = produce(ottla, record)),
  sent: () => state.sending,
  records: () => records(ottla),
  async consume() {
    state.consumer = client(ottla, 'till').consumer({ groupId: 'billing', heartbeatInterval: 50, maxWaitTimeInMs: 50 });
    await state.consumer.connect();
    await state.consumer.subscribe({ topic: 'orders', fromBeginning: true });
    await state.consumer.run({ eachMessage: async () => {} });
  },
  leave: () => state.consumer.disconnect(),
});

function matches(expected, found) {
  if (Array.isArray(expected)) {
    const first = expected.filter((item) => item !== '...');
    const fits = first.length < expected.length ? found.length >= first.length : found.length === first.length;
    return fits && first.every((item, at) => matches(item, found[at]));
  }
  if (expected instanceof Object) return Object.entries(expected).every(([key, value]) => matches(value, found[key]));
  return expected === '>0' ? found > 0 : expected === found;
}

for (const { name, brokers, settings, do: list } of cases) {
  test(name, async () => {
    const [ottla, state] = [await start({ brokers, settings }), { faults: [] }];
    const steps = stepsOf(ottla, state);
    try {
      for (const [step, params, expected] of list) {
        if (expected?.fails) {
          await assert.rejects(steps[step](params), (error) => error.message.includes(expected.fails));
        } else {
          const found = await steps[step](params);
          assert(expected === undefined || matches(expected, found), JSON.stringify([step, params, found]));
        }
      }
      await ottla.endTest();
    } finally {
      await state.consumer?.disconnect();
      await ottla.stop();
    }
    assert(!state.table || !existsSync(state.table));
  });
}
