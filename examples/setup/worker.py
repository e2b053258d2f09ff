"""Takes jobs until Ctrl-C. A job that fails three times becomes a dead letter."""

import os

from confluent_kafka import AcknowledgeType, ShareConsumer

address = os.environ.get("KAFKA_BOOTSTRAP_SERVERS", "127.0.0.1:9092")
worker = ShareConsumer(
    {"bootstrap.servers": address, "group.id": "thumbnails", "share.acknowledgement.mode": "explicit"}
)
worker.subscribe(["photos"])
while True:
    for job in worker.poll(1.0):
        is_done = job.value().endswith(b".jpg")
        print(job.value().decode(), "done" if is_done else "failed", flush=True)
        worker.acknowledge(job, AcknowledgeType.ACCEPT if is_done else AcknowledgeType.RELEASE)
