// KafkaJS's producers for the history checker; see ../../histories/README.md.

import { createInterface } from 'node:readline'
import kafkajs from 'kafkajs'

const { CompressionTypes, Kafka, Partitioners, logLevel } = kafkajs
// KafkaJS shows failed attempts only in its log: with one of these beginnings, or as an error without any.
const FAILED_ATTEMPT = /^(Failed to send messages|Cluster has disconnected, reconnecting): /
const sessions = new Map()

async function open ({ name, bootstrap, idempotent, codec }) {
  const session = { failedAttempts: [], compression: codec === 'gzip' ? CompressionTypes.GZIP : CompressionTypes.None }
  const logCreator = () => ({ namespace, level, log: { message } }) => {
    if (namespace !== 'Producer' || !(level === logLevel.ERROR || FAILED_ATTEMPT.test(message))) return
    console.error(name, message)
    session.failedAttempts.push(message.replace(FAILED_ATTEMPT, ''))
  }
  session.producer = new Kafka({ brokers: bootstrap.split(','), logLevel: logLevel.DEBUG, logCreator }).producer({
    idempotent, maxInFlightRequests: 1, allowAutoTopicCreation: false, createPartitioner: Partitioners.DefaultPartitioner
  })
  sessions.set(name, session)
  await session.producer.connect()
}

/** One call at a time, each for one partition. Only then does KafkaJS keep its guarantees through every error. */
async function send ({ name, records }) {
  const results = new Map()
  let failure
  for (const together of groupedBy(records, record => `${record.topic} ${record.partition}`)) {
    // After a failed call, the next one would reuse sequences that the broker may have stored.
    const outcomes = failure ? together.map(() => failure) : await call(sessions.get(name), together)
    together.forEach((record, index) => results.set(record, outcomes[index]))
    failure = outcomes.find(outcome => outcome.error)
  }
  return records.map(record => results.get(record))
}

/** All calls at once, as in a web server. Also returns the errors after which KafkaJS has tried again. */
async function sendConcurrently ({ name, calls }) {
  const session = sessions.get(name)
  session.failedAttempts = []
  const results = await Promise.all(calls.map(records => call(session, records)))
  return { results, failed_attempts: session.failedAttempts }
}

async function call ({ producer, compression }, records) {
  const topicMessages = groupedBy(records, record => record.topic).map(ofTopic => ({
    topic: ofTopic[0].topic,
    messages: ofTopic.map(({ key, value, partition, id }) => ({ key, value, partition, headers: { id } }))
  }))
  let stored
  try {
    stored = await producer.sendBatch({ topicMessages, compression })
  } catch (error) {
    return records.map(() => ({ error: String(error) }))
  }
  return records.map((record, index) => {
    const batch = stored.find(each => each.topicName === record.topic && each.partition === record.partition)
    const earlier = records.slice(0, index).filter(each => each.topic === record.topic && each.partition === record.partition)
    return batch ? { offset: Number(batch.baseOffset) + earlier.length } : { error: 'the partition was not sent' }
  })
}

function groupedBy (items, keyOf) {
  const groups = new Map()
  for (const item of items) groups.set(keyOf(item), [...groups.get(keyOf(item)) ?? [], item])
  return [...groups.values()]
}

async function close ({ name }) {
  const session = sessions.get(name)
  sessions.delete(name)
  await session?.producer.disconnect()
}

async function respond ({ tag, operation, session }) {
  let response
  try {
    response = { result: await { open, send, 'send concurrently': sendConcurrently, close }[operation](session) ?? null }
  } catch (error) {
    response = { error: error.name, message: String(error) }
  }
  process.stdout.write(JSON.stringify({ tag, ...response }) + '\n')
}

for await (const line of createInterface({ input: process.stdin })) respond(JSON.parse(line))
process.exit(0)
