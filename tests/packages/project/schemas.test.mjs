// The schema registry of a test's broker.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import ottla from 'ottla/node-test';

test('a schema is registered and read', async (t) => {
  const { schemaRegistry, schemaRegistries } = await ottla(t);
  assert.deepEqual(schemaRegistries, [schemaRegistry]);
  const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify({ schema: '"string"' }) };
  const { id } = await (await fetch(`${schemaRegistry}/subjects/orders-value/versions`, request)).json();
  assert.equal(await (await fetch(`${schemaRegistry}/schemas/ids/${id}/schema`)).text(), '"string"');
});

test('the registry can be off', async (t) => {
  const { schemaRegistry, schemaRegistries } = await ottla(t, { settings: { 'ottla.schema.registry.listener': '' } });
  assert.deepEqual([schemaRegistry, schemaRegistries], ['', []]);
});
