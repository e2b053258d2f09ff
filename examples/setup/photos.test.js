// `npm test` starts a node that has millstream.yaml, see package.json.

const assert = require("node:assert");
const test = require("node:test");
const { Kafka, logLevel } = require("kafkajs");

const kafka = new Kafka({ brokers: process.env.KAFKA_BOOTSTRAP_SERVERS.split(","), logLevel: logLevel.NOTHING });

test("a job can be sent to the last partition, and nobody had to create the topic", async (t) => {
  const producer = kafka.producer({ allowAutoTopicCreation: false });
  await producer.connect();
  t.after(() => producer.disconnect());

  const [sent] = await producer.send({ topic: "photos", messages: [{ partition: 2, value: "beach.jpg" }] });

  assert.strictEqual(sent.baseOffset, "0");
});
