// What a project with kafkajs and Jest writes.
const { Kafka } = require('kafkajs');
const ottla = require('ottla/jest')({ settings: { 'num.partitions': 3 } });

test('orders', async () => {
  const admin = new Kafka({ brokers: ottla.brokers }).admin();
  await admin.connect();
  await admin.createTopics({ topics: [{ topic: 'orders' }] });
  const { topics } = await admin.fetchTopicMetadata({ topics: ['orders'] });
  expect(topics[0].partitions).toHaveLength(3);
  await admin.disconnect();
});

test('schemas', async () => {
  const response = await fetch(`${ottla.schemaRegistry}/subjects`);
  expect(await response.json()).toEqual([]);
});
