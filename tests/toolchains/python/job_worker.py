"""A worker of a share group for the history checker, in a process that may be killed.

    job_worker.py BOOTSTRAP GROUP TOPIC SEED SLOW_SECONDS

It rejects jobs with the value `failing`, and accepts all others. A few take SLOW_SECONDS. It prints `ran PARTITION
OFFSET` before it accepts a job, and `finished PARTITION OFFSET` when the broker has confirmed that.
"""

import sys
import time
from random import Random

from confluent_kafka import AcknowledgeType, KafkaException, ShareConsumer

SLOW_SHARE = 0.02


def main(bootstrap, group, topic, seed, slow_s):
    random = Random(seed)
    worker = ShareConsumer(
        {"bootstrap.servers": bootstrap, "group.id": group, "share.acknowledgement.mode": "explicit"}
    )
    worker.subscribe([topic])
    while True:
        try:
            run_jobs(worker, lambda: float(slow_s) if random.random() < SLOW_SHARE else 0)
        except KafkaException as error:
            print(error, file=sys.stderr)


def run_jobs(worker, duration_s):
    ran = []
    for message in worker.poll(0.5):
        if message.error():
            continue
        time.sleep(duration_s())
        if message.value() == b"failing":
            worker.acknowledge(message, AcknowledgeType.REJECT)
        else:
            ran.append((message.partition(), message.offset()))
            print("ran", *ran[-1], flush=True)
            worker.acknowledge(message, AcknowledgeType.ACCEPT)
    confirmed = {each.partition for each, error in worker.commit_sync().items() if error is None}
    for partition, offset in ran:
        if partition in confirmed:
            print("finished", partition, offset, flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
