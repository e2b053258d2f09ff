"""Two workers take jobs from one partition. A job that fails is delivered again, to any of them.

The workers are members of a share group (KIP-932). In a consumer group, only one of them could read the partition.

Start a broker first (`millstream serve`), then run `python examples/job_queue.py [HOST:PORT]`.
Needs: pip install "confluent-kafka>=2.16"
"""

import argparse
import itertools
import time

from confluent_kafka import AcknowledgeType, Producer, ShareConsumer
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("bootstrap", metavar="HOST:PORT", nargs="?", default="127.0.0.1:9092")
BOOTSTRAP = parser.parse_args().bootstrap
TOPIC = f"jobs-{time.time_ns()}"
GROUP = f"workers-{TOPIC}"
JOBS = 20


def start_worker() -> ShareConsumer:
    worker = ShareConsumer(
        {"bootstrap.servers": BOOTSTRAP, "group.id": GROUP, "share.acknowledgement.mode": "explicit"}
    )
    worker.subscribe([TOPIC])
    return worker


admin = AdminClient({"bootstrap.servers": BOOTSTRAP})
admin.create_topics([NewTopic(TOPIC, num_partitions=1)])[TOPIC].result()
# One job at a time, so that no lock expires behind a slow job.
limit = ConfigEntry("share.member.max.record.locks", "1", incremental_operation=AlterConfigOpType.SET)
group = ConfigResource("group", GROUP, incremental_configs=[limit])
admin.incremental_alter_configs([group])[group].result()
producer = Producer({"bootstrap.servers": BOOTSTRAP})
workers = {"first": start_worker(), "second": start_worker()}

done: list[str] = []
failed: set[str] = set()
# A new share group begins at the end of the topic, so it gets only jobs that are written after its first worker joined.
for number in itertools.count():
    producer.produce(TOPIC, f"job {number}")
    producer.flush()
    for name, worker in workers.items():
        for message in worker.poll(0.1):
            if message.error():
                print(message.error())
                continue
            job = message.value().decode()
            if job not in failed and len(failed) < 3:
                failed.add(job)
                worker.acknowledge(message, AcknowledgeType.RELEASE)
                print(f"{name}: {job} failed")
            else:
                done.append(job)
                worker.acknowledge(message, AcknowledgeType.ACCEPT)
                print(f"{name}: {job} done")
    if len(done) >= JOBS and failed <= set(done):
        break

for worker in workers.values():
    worker.close()
print(f"{len(failed)} jobs failed once, and all were done in the end")
