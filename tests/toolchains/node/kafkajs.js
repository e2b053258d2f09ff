// kafkajs uses the oldest protocol versions of all tested clients. It cannot consume without a group, so reading from an
// offset uses a temporary group.

import { randomUUID } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { lz4Compress, lz4Decompress } from '@platformatic/wasm-utils'
import { isSettled, serve, text, within } from './commands.js'

const require = createRequire(import.meta.url)
const { CompressionCodecs, CompressionTypes, ConfigResourceTypes, Kafka, Partitioners, logLevel } = require('kafkajs')
const zstd = require('@bokuweb/zstd-wasm')

const CODECS = {
  none: CompressionTypes.None,
  gzip: CompressionTypes.GZIP,
  snappy: CompressionTypes.Snappy,
  lz4: CompressionTypes.LZ4,
  zstd: CompressionTypes.ZSTD
}

// kafkajs only contains gzip. The other codecs are added as its documentation describes.
CompressionCodecs[CompressionTypes.Snappy] = require('kafkajs-snappy')
CompressionCodecs[CompressionTypes.LZ4] = () => ({
  compress: encoder => Buffer.from(lz4Compress(encoder.buffer)),
  decompress: buffer => Buffer.from(lz4Decompress(buffer))
})
CompressionCodecs[CompressionTypes.ZSTD] = () => ({
  compress: encoder => Buffer.from(zstd.compress(encoder.buffer, 3)),
  decompress: buffer => Buffer.from(zstd.decompress(buffer))
})

const members = new Map()
const producers = new Map()
const transactions = new Map()

function kafka ({ bootstrap, settings }) {
  const retry = { retries: Number(settings?.retries ?? 8), initialRetryTime: 100, maxRetryTime: 2000 }
  const brokers = [bootstrap]
  const timeouts = { connectionTimeout: 30_000, authenticationTimeout: 30_000 }
  const logging = { logLevel: logLevel.WARN, logCreator: toStandardError }
  return new Kafka({ brokers, retry, ...timeouts, ...logging, ...security(settings) })
}

/** Translates librdkafka's settings for TLS and the login. */
function security (settings = {}) {
  const certificate = path => path && readFileSync(path)
  const given = {}
  if (settings['ssl.ca.location']) {
    const own = certificate(settings['ssl.certificate.location'])
    given.ssl = { ca: certificate(settings['ssl.ca.location']), cert: own, key: own }
  }
  const mechanism = settings['sasl.mechanism']?.toLowerCase()
  if (mechanism === 'oauthbearer') {
    given.sasl = { mechanism, oauthBearerProvider: async () => ({ value: settings.token }) }
  } else if (mechanism) {
    given.sasl = { mechanism, username: settings['sasl.username'], password: settings['sasl.password'] }
  }
  return given
}

function toStandardError () {
  return ({ level, log }) => console.error(level, JSON.stringify(log))
}

async function produce (command) {
  const producer = kafka(command).producer({
    idempotent: command.idempotent ?? false,
    createPartitioner: Partitioners.DefaultPartitioner,
    allowAutoTopicCreation: false
  })
  await producer.connect()
  try {
    const sent = await producer.send({
      topic: command.topic,
      acks: command.acks ?? -1,
      compression: CODECS[command.codec ?? 'none'],
      messages: command.records.map(record => ({ ...record, timestamp: record.timestamp?.toString() }))
    })
    return sent.flatMap(places)
  } finally {
    await producer.disconnect()
  }
}

// One entry for each partition, with the offset of its first record. There are none for acks=0.
function places ({ partition, baseOffset }) {
  return [{ partition, offset: Number(baseOffset ?? -1) }]
}

async function beginTransaction (command) {
  if (!producers.has(command.id)) {
    const producer = kafka(command).producer({ transactionalId: command.id, idempotent: true, maxInFlightRequests: 1 })
    await producer.connect()
    producers.set(command.id, producer)
  }
  const transaction = await producers.get(command.id).transaction()
  transactions.set(command.id, transaction)
  await transaction.send({ topic: command.topic, messages: command.records })
}

async function endTransaction ({ id, commit }) {
  await (commit ? transactions.get(id).commit() : transactions.get(id).abort())
}

async function closeProducer ({ id }) {
  await producers.get(id).disconnect()
}

async function read (command) {
  const group = `reader-${randomUUID()}`
  return await run({ ...command, group }, consumer => consumer.seek(
    { topic: command.topic, partition: command.partition ?? 0, offset: String(command.offset) }))
}

async function readFromTimestamp (command) {
  return await read({ ...command, offset: await offset({ ...command, at: command.timestamp }) })
}

/** Joins the group and reads `count` records. Commits each offset if requested. */
async function run (command, afterStart = () => {}) {
  const consumer = kafka(command).consumer({ groupId: command.group, maxWaitTimeInMs: 100, allowAutoTopicCreation: false })
  await consumer.connect()
  const taken = []
  try {
    await consumer.subscribe({ topics: [command.topic], fromBeginning: true })
    await within(new Promise((resolve, reject) => {
      consumer.on(consumer.events.CRASH, ({ payload }) => reject(payload.error))
      const eachMessage = async ({ partition, message }) => {
        if (taken.length === command.count) return
        taken.push(described(partition, message))
        if (command.commit) {
          await consumer.commitOffsets([{ topic: command.topic, partition, offset: String(Number(message.offset) + 1) }])
        }
        if (taken.length === command.count) resolve()
      }
      consumer.run({ autoCommit: false, eachMessage }).then(() => afterStart(consumer)).catch(reject)
    }), 'consuming')
  } finally {
    await consumer.disconnect()
  }
  return taken
}

function described (partition, { offset, timestamp, key, value, headers }) {
  const named = Object.fromEntries(Object.entries(headers ?? {}).map(([name, each]) => [name, text(each)]))
  const where = { partition, offset: Number(offset), timestamp: Number(timestamp) }
  return { ...where, key: text(key), value: text(value), headers: named }
}

async function join (command) {
  const consumer = kafka(command).consumer({
    groupId: command.group, heartbeatInterval: 300, maxWaitTimeInMs: 100, allowAutoTopicCreation: false
  })
  const member = { consumer, partitions: [], changed: () => {} }
  members.set(command.member, member)
  consumer.on(consumer.events.GROUP_JOIN, ({ payload }) => {
    member.partitions = payload.memberAssignment[command.topic] ?? []
    members.forEach(each => each.changed())
  })
  await consumer.connect()
  await consumer.subscribe({ topics: [command.topic], fromBeginning: true })
  await consumer.run({ autoCommit: false, eachMessage: async () => {} })
}

async function assignments ({ partitions }) {
  const owned = () => Object.fromEntries([...members].map(([name, member]) => [name, member.partitions]))
  await within(new Promise(resolve => {
    const check = () => { if (isSettled(owned(), partitions)) resolve() }
    members.forEach(member => { member.changed = check })
    check()
  }), 'settling')
  return owned()
}

async function leave ({ member }) {
  const { consumer } = members.get(member)
  members.delete(member)
  await consumer.disconnect()
}

async function administer (command, work) {
  const admin = kafka(command).admin()
  await admin.connect()
  try {
    return await work(admin)
  } finally {
    await admin.disconnect()
  }
}

async function offset (command) {
  return await administer(command, async admin => {
    const [known] = (await admin.fetchTopicOffsets(command.topic)).filter(each => each.partition === (command.partition ?? 0))
    if (command.at === 'earliest') return Number(known.low)
    if (command.at === 'latest') return Number(known.high)
    const found = await admin.fetchTopicOffsetsByTimestamp(command.topic, command.at)
    return Number(found.find(each => each.partition === known.partition).offset)
  })
}

async function committed (command) {
  return await administer(command, async admin => {
    const [{ partitions }] = await admin.fetchOffsets({ groupId: command.group, topics: [command.topic] })
    return Number(partitions.find(each => each.partition === (command.partition ?? 0)).offset)
  })
}

async function createTopic (command) {
  const configEntries = Object.entries(command.configs ?? {}).map(([name, value]) => ({ name, value }))
  const topic = {
    topic: command.topic, numPartitions: command.partitions ?? -1, replicationFactor: command.replicas ?? -1, configEntries
  }
  return await administer(command, async admin => {
    // If the topic exists, kafkajs returns false instead of an error.
    if (!await admin.createTopics({ topics: [topic] })) throw Object.assign(new Error('exists'), { type: 'TOPIC_ALREADY_EXISTS' })
  })
}

async function describeTopic (command) {
  return await administer(command, async admin => {
    const { topics: [found] } = await admin.fetchTopicMetadata({ topics: [command.topic] })
    return { name: found.name, partitions: found.partitions.length }
  })
}

async function createPartitions ({ topic, partitions, ...command }) {
  await administer(command, admin => admin.createPartitions({ topicPartitions: [{ topic, count: partitions }] }))
}

async function configs (command) {
  return await administer(command, async admin => {
    const resources = [{ type: ConfigResourceTypes.TOPIC, name: command.topic }]
    const { resources: [found] } = await admin.describeConfigs({ resources, includeSynonyms: false })
    return Object.fromEntries(found.configEntries.map(entry => [entry.configName, entry.configValue]))
  })
}

async function alterConfigs (command) {
  const configEntries = Object.entries(command.configs).map(([name, value]) => ({ name, value }))
  const resources = [{ type: ConfigResourceTypes.TOPIC, name: command.topic, configEntries }]
  await administer(command, admin => admin.alterConfigs({ resources }))
}

async function describeGroup (command) {
  return await administer(command, async admin => {
    const { groups: [found] } = await admin.describeGroups([command.group])
    return { state: found.state, members: found.members.length }
  })
}

async function setGroupOffset (command) {
  const partitions = [{ partition: command.partition ?? 0, offset: String(command.offset) }]
  await administer(command, admin => admin.setOffsets({ groupId: command.group, topic: command.topic, partitions }))
}

async function deleteRecords (command) {
  const partitions = [{ partition: command.partition ?? 0, offset: String(command.offset) }]
  await administer(command, async admin => {
    // kafkajs only finds the leader in cached metadata, so request the metadata first.
    await admin.fetchTopicOffsets(command.topic)
    await admin.deleteTopicRecords({ topic: command.topic, partitions })
  })
  return await offset({ ...command, at: 'earliest' })
}

async function cluster (command) {
  return await administer(command, async admin => {
    const { clusterId, controller, brokers } = await admin.describeCluster()
    return { id: clusterId, controller, nodes: brokers.map(broker => `${broker.host}:${broker.port}`) }
  })
}

function nameOf (error) {
  const inside = error.errors?.[0] ?? error
  return inside.type ?? inside.cause?.type ?? inside.name ?? String(inside)
}

await zstd.init()
await serve({
  produce,
  read,
  offset,
  consume: run,
  join,
  assignments,
  leave,
  committed,
  topics: command => administer(command, admin => admin.listTopics()),
  configs,
  cluster,
  'begin transaction': beginTransaction,
  'end transaction': endTransaction,
  'close producer': closeProducer,
  'read from timestamp': readFromTimestamp,
  'create topic': createTopic,
  'describe topic': describeTopic,
  'delete topic': command => administer(command, admin => admin.deleteTopics({ topics: [command.topic] })),
  'create partitions': createPartitions,
  'alter configs': alterConfigs,
  groups: command => administer(command, async admin => (await admin.listGroups()).groups.map(group => group.groupId)),
  'describe group': describeGroup,
  'delete group': command => administer(command, admin => admin.deleteGroups([command.group])),
  'set group offset': setGroupOffset,
  'delete records': deleteRecords
}, nameOf)
