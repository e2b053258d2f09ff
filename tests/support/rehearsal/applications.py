"""A group of each kind, as confluent-kafka clients whose user has only the ACLs that it needs."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import AcknowledgeType, Consumer, ShareConsumer, TopicPartition

from support.rehearsal.cluster import APPLICATION, HOST, MECHANISM, PASSWORD
from support.rehearsal.model import read
from support.waiting import wait_until

# The topics of each group.
CONSUMERS = {"classic": ["orders", "remote"], "consumer": ["orders"], "streams": ["orders"]}
QUEUES = {"share": ["orders"], "workers": ["jobs"]}
DEAD_LETTERS = ("dlq.jobs", 0)
# Kafka's default. librdkafka must log in and get its answer within one interval, also on an overloaded machine.
HEARTBEAT_MS = "5000"
QUEUE_SETTINGS = {"share.auto.offset.reset": "earliest", "share.heartbeat.interval.ms": HEARTBEAT_MS}
GROUP_SETTINGS = {
    "consumer": {"consumer.heartbeat.interval.ms": HEARTBEAT_MS},
    "share": QUEUE_SETTINGS,
    "workers": {
        **QUEUE_SETTINGS,
        "share.delivery.delay.enable": "true",
        "errors.deadletterqueue.topic.name": DEAD_LETTERS[0],
        "errors.deadletterqueue.copy.record.enable": "true",
    },
}
# `workers` rejects the jobs with this key. Each batch has one.
BAD_KEY = b"-1"
POLL_S = 0.1
POLL_RECORDS_MAX = 1000


def run_applications(cluster, model):
    """Each group must get every record that it has not processed, and no other. Rejected jobs must get dead letters."""
    members = [_Member(group, topics, cluster, model) for group, topics in (CONSUMERS | QUEUES).items()]
    with ThreadPoolExecutor(len(members)) as pool:
        list(pool.map(_Member.run, members))
    rejected = {value for member in members for value in member.rejected}
    with cluster.client() as client:
        wait_until(lambda: rejected <= dead_letters(client), "each rejected job has a dead letter")


def dead_letters(client):
    """The values of the rejected jobs."""
    return {value for _, value, _, _ in read(client, DEAD_LETTERS).values()}


class _Member:
    def __init__(self, group, topics, cluster, model):
        self.rejected = set()
        self._group, self._topics, self._partitions = group, topics, model.partitions(*topics)
        self._processed, self._repeatable = model.processed[group], model.repeatable.pop(group, set())
        self._missing = model.due_values(*self._partitions) - self._processed
        self._settings = {
            "bootstrap.servers": f"{HOST}:{cluster.first.login_port}",
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": MECHANISM,
            "sasl.username": APPLICATION,
            "sasl.password": PASSWORD,
            "group.id": group,
        }

    def run(self):
        assert self._missing, f"{self._group} has nothing to do"
        try:
            self._work() if self._group in QUEUES else self._consume()
        except AssertionError as error:
            error.add_note(f"{self._group} lacks {sorted(self._missing)}")
            raise

    def _consume(self):
        protocol = "consumer" if self._group == "consumer" else "classic"
        settings = {"group.protocol": protocol, "auto.offset.reset": "earliest", "enable.auto.commit": False}
        newest = {}

        def poll():
            for record in consumer.consume(POLL_RECORDS_MAX, POLL_S):
                self._process(record)
                newest[record.topic(), record.partition()] = record
            return not self._missing

        with Consumer(self._settings | settings) as consumer:
            if self._group == "streams":  # no Python client can join it, but any can use its offsets
                consumer.assign([TopicPartition(*one) for one in self._partitions])
            else:
                consumer.subscribe(self._topics)
            wait_until(poll, "all records arrive")
            offsets = [TopicPartition(*one, at.offset() + 1, "note", at.leader_epoch()) for one, at in newest.items()]
            assert not any(each.error for each in consumer.commit(offsets=offsets, asynchronous=False))

    def _work(self):
        def poll():
            jobs = list(worker.poll(POLL_S))
            for job in jobs:
                self._process(job)
                is_bad = self._group == "workers" and job.key() == BAD_KEY
                worker.acknowledge(job, AcknowledgeType.REJECT if is_bad else AcknowledgeType.ACCEPT)
                if is_bad:
                    self.rejected.add(job.value())
            errors = worker.commit_sync() if jobs else {}
            assert not any(errors.values()), errors
            return not self._missing

        with ShareConsumer(self._settings | {"share.acknowledgement.mode": "explicit"}) as worker:
            worker.subscribe(self._topics)
            wait_until(poll, "all jobs arrive")

    def _process(self, record):
        assert not record.error(), record.error()
        value, place = record.value(), f"{record.topic()}-{record.partition()} at {record.offset()}"
        problem = "again" if value in self._processed else "although it is delayed, aborted or lost"
        assert value in self._missing or value in self._repeatable, f"{value} of {place} has arrived {problem}"
        self._missing.discard(value)
        self._processed.add(value)
