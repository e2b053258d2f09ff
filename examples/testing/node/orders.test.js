// A Node test that takes Kafka's address from the environment:
//
//     npm install
//     millstream cluster run -- npm test

const assert = require("node:assert");
const { execFileSync } = require("node:child_process");
const test = require("node:test");
const { Kafka, logLevel } = require("kafkajs");

const kafka = new Kafka({ brokers: process.env.KAFKA_BOOTSTRAP_SERVERS.split(","), logLevel: logLevel.NOTHING });

// Each test begins with empty topics, and without the groups and faults of the last one.
test.beforeEach(() => execFileSync("millstream", ["cluster", "reset", "--keep-topics"]));

test("an order arrives, although the first attempt to write it fails", async () => {
  const fault = ["faults", "add", "Produce", "--topic", "orders", "--error", "NOT_LEADER_OR_FOLLOWER", "--times", "1"];
  execFileSync("millstream", fault);
  assert.strictEqual(await orderAndReceive("one coffee"), "one coffee");
});

test("no order of an earlier test is left", async () => {
  assert.strictEqual(await orderAndReceive("two teas", "audit"), "two teas");
});

// Writes an order, and returns the first one that the group reads.
async function orderAndReceive(order, groupId = "billing") {
  const producer = kafka.producer();
  await producer.connect();
  await producer.send({ topic: "orders", messages: [{ value: order }] });
  await producer.disconnect();

  const consumer = kafka.consumer({ groupId });
  await consumer.connect();
  await consumer.subscribe({ topic: "orders", fromBeginning: true });
  const received = await new Promise((resolve) => {
    consumer.run({ eachMessage: async ({ message }) => resolve(message.value.toString()) });
  });
  await consumer.disconnect();
  return received;
}
