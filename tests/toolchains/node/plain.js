// Plain producers and consumers of the client that the argument names; see ../../client_table/README.md.

import './node20.js'
import { AsyncLocalStorage } from 'node:async_hooks'
import { readFileSync } from 'node:fs'
import { createInterface } from 'node:readline'

const { BOOTSTRAP, LOGIN_MECHANISM: mechanism, LOGIN_USER: username, LOGIN_PASSWORD: password, LOGIN_CA } = process.env
const brokers = BOOTSTRAP.split(',')
const sasl = mechanism && { mechanism, username, password }
const tls = mechanism && { ca: readFileSync(LOGIN_CA) }
const idempotence = process.env.IDEMPOTENCE && { idempotent: true }
const producers = {}

async function kafkajs () {
  const { Kafka } = (await import('kafkajs')).default
  const kafka = clientId => new Kafka({ clientId, brokers, sasl, ssl: tls })
  const connected = client => client.connect().then(() => client)
  return {
    async produce (name, topic, partition, value) {
      producers[name] ??= await connected(kafka(name).producer(idempotence))
      await producers[name].send({ topic, messages: [{ partition: Number(partition), value }] })
    },
    async consume (name, topic, rackId) {
      const consumer = await connected(kafka(name).consumer({ groupId: name, rackId }))
      await consumer.subscribe({ topics: [topic], fromBeginning: true })
      const eachMessage = async ({ partition, message }) => report(name, 'read', partition, message.offset)
      await new Promise((resolve, reject) => {
        // After most crashes, the consumer restarts itself.
        consumer.on(consumer.events.CRASH, ({ payload }) => payload.restart || reject(payload.error))
        consumer.run({ eachMessage }).catch(reject)
      })
    }
  }
}

async function platformatic () {
  const { Consumer, Producer } = await import('@platformatic/kafka')
  const settings = clientId => ({ clientId, bootstrapBrokers: brokers, ...(mechanism && { sasl, tls }) })
  return {
    async produce (name, topic, partition, value) {
      producers[name] ??= new Producer({ ...settings(name), ...idempotence })
      await producers[name].send({ messages: [{ topic, partition: Number(partition), value: Buffer.from(value) }] })
    },
    async consume (name, topic, clientRack) {
      const consumer = new Consumer({ ...settings(name), groupId: name, ...(clientRack && { clientRack }) })
      const stream = await consumer.consume({ topics: [topic], mode: 'committed', fallbackMode: 'earliest' })
      for await (const { partition, offset } of stream) report(name, 'read', partition, offset)
    }
  }
}

function report (...words) {
  console.log(words.join(' ').replaceAll('\n', ' '))
}

function withCauses (error) {
  return [String(error), ...(error.errors ?? (error.cause ? [error.cause] : [])).flatMap(withCauses)]
}

function reportEnd (error) {
  console.error(error.stack)
  report(program.getStore(), 'ended', ...new Set(withCauses(error)))
}

// The name of the running program. An exception in a client's background work ends only that program.
const program = new AsyncLocalStorage()
const client = await { kafkajs, platformatic }[process.argv[2]]()
process.on('uncaughtException', error => {
  if (program.getStore() === undefined) throw error
  reportEnd(error)
})
for await (const line of createInterface({ input: process.stdin })) {
  const [operation, name, ...rest] = line.split(' ')
  program.run(name, () => client[operation](name, ...rest).then(() => report(name, 'done'), reportEnd))
}
process.exit()
