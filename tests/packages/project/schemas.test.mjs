// The schema registry of a test's broker.
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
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

test('a file is applied', async (t) => {
  writeFileSync('declared.yaml', "schemas: [{subject: declared, type: json, schema: '{}'}]");
  const { schemaRegistry } = await ottla(t, { apply: 'declared.yaml' });
  assert.deepEqual(await (await fetch(`${schemaRegistry}/subjects`)).json(), ['declared']);
});
