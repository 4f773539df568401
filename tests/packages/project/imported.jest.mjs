// Jest with `injectGlobals: false`, in an ES module. The two tests share a broker.
import { expect, test } from '@jest/globals';
import { Kafka } from 'kafkajs';
import ottla from 'ottla/jest';

const broker = ottla();

test('a test sees its own requests', async () => {
  const admin = new Kafka({ brokers: broker.brokers }).admin();
  await admin.connect();
  await admin.listTopics();
  await admin.disconnect();
  expect(await broker.seen({ api: 'Metadata' })).not.toHaveLength(0);
});

test('and the next test does not', async () => {
  await expect(broker.seen({ api: 'Metadata', wait: 1, within: '10ms' })).rejects.toThrow('0 requests');
});
