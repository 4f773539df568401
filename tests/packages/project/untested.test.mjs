// A test that has not tested its fault fails. An ES module, to check the package's named export.
import assert from 'node:assert';
import { once } from 'node:events';
import { test } from 'node:test';
import { start } from 'ottla';

test('a fault that was never hit fails `await using`, even if it was removed', async () => {
  const broker = await start();
  await (await broker.fault({ api: 'Produce', topic: 'tpyo', disconnect: true })).remove();
  await assert.rejects(broker[Symbol.asyncDispose](), /never hit: Produce, topic tpyo/);
  await broker.stop();
});

test('stop() warns of it', { timeout: 60_000 }, async () => {
  const broker = await start();
  await broker.fault({ api: 'Produce', disconnect: true });
  const [[warning]] = await Promise.all([once(process, 'warning'), broker.stop()]);
  assert.match(warning.message, /never hit/);
});
