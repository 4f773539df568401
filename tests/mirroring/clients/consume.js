// The KafkaJS consumer, which always needs a group; see programs.py.
const { Kafka, logLevel } = require('kafkajs')

async function main() {
  const [bootstrap, topic, groupId, count] = process.argv.slice(2)
  const consumer = new Kafka({ brokers: bootstrap.split(','), logLevel: logLevel.NOTHING }).consumer({ groupId })
  consumer.on(consumer.events.CRASH, event => console.error(event.payload.error))
  let left = Number(count)
  await consumer.connect()
  await consumer.subscribe({ topic, fromBeginning: true })
  await consumer.run({
    eachMessage: async ({ message }) => {
      console.log(`${message.offset} ${message.value}`)
      if (--left === 0) process.exit(0)
    },
  })
}

main()
