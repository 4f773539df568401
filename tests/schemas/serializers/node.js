// The driver for the Node library that its argument names. driver.py describes the protocol.
const { createInterface } = require('node:readline');

const mapValues = (object, convert) => Object.fromEntries(Object.entries(object).map(([name, value]) => [name, convert(value)]));
const fromBase64 = (text) => Buffer.from(text, 'base64');
const toBase64 = (bytes) => bytes.toString('base64');

function confluent({ url, login, topic, schema, message, descriptors, header }) {
  const sr = require('@confluentinc/schemaregistry');
  const protobuf = require('@bufbuild/protobuf');
  const { FileDescriptorSetSchema } = require('@bufbuild/protobuf/wkt');

  const basicAuthCredentials = login ? { credentialsSource: 'USER_INFO', userInfo: login } : undefined;
  const client = new sr.SchemaRegistryClient({ baseURLs: [url], basicAuthCredentials });
  const [Serializer, Deserializer] = {
    AVRO: [sr.AvroSerializer, sr.AvroDeserializer],
    JSON: [sr.JsonSerializer, sr.JsonDeserializer],
    PROTOBUF: [sr.ProtobufSerializer, sr.ProtobufDeserializer],
  }[schema.schemaType];
  const type = message && protobuf.createFileRegistry(protobuf.fromBinary(FileDescriptorSetSchema, fromBase64(descriptors))).getMessage(message);
  return {
    async serialize(value, headers) {
      const settings = header ? { schemaIdSerializer: sr.HeaderSchemaIdSerializer } : {};
      if (type) {
        const serializer = new Serializer(client, sr.SerdeType.VALUE, { ...settings, autoRegisterSchemas: true });
        serializer.registry.add(type);
        return serializer.serialize(topic, protobuf.fromJson(type, value), headers);
      }
      // The Avro and JSON serializers take no schema.
      await client.register(`${topic}-value`, schema);
      return new Serializer(client, sr.SerdeType.VALUE, { ...settings, useLatestVersion: true }).serialize(topic, value, headers);
    },
    async deserialize(payload, headers) {
      const value = await new Deserializer(client, sr.SerdeType.VALUE, {}).deserialize(topic, payload, headers);
      return type ? protobuf.toJson(type, value) : value;
    },
  };
}

function kafkajs({ url, login, topic, schema: { schemaType, schema, references } }) {
  const { SchemaRegistry } = require('@kafkajs/confluent-schema-registry');

  const [username, password] = login.split(':');
  const registry = new SchemaRegistry({ host: url, auth: login ? { username, password } : undefined });
  return {
    async serialize(value) {
      const { id } = await registry.register({ type: schemaType, schema, references }, { subject: `${topic}-value` });
      return registry.encode(id, value);
    },
    deserialize: (payload) => registry.decode(payload),
  };
}

async function handle(request) {
  const library = { confluent, kafkajs }[process.argv[2]](request);
  if (request.action === 'deserialize') {
    return library.deserialize(fromBase64(request.record.value), mapValues(request.record.headers, fromBase64));
  }
  const headers = {};
  const payload = await library.serialize(request.value, headers);
  return { value: toBase64(payload), headers: mapValues(headers, toBase64) };
}

createInterface({ input: process.stdin }).on('line', async (line) => {
  try {
    console.log(JSON.stringify({ result: await handle(JSON.parse(line)) }));
  } catch (error) {
    console.log(JSON.stringify({ error: `status ${error.status}: ${error.stack}` }));
  }
});
