"""A member of a share group in its own process, so that a test can kill it. Prints the value of each record.

share_consumer_process.py BOOTSTRAP GROUP TOPIC

After SIGTERM, it leaves the group.
"""

from __future__ import annotations

import signal
import sys

from confluent_kafka import ShareConsumer

_, bootstrap, group, topic = sys.argv
client = ShareConsumer({"bootstrap.servers": bootstrap, "group.id": group, "reconnect.backoff.max.ms": 500})
client.subscribe([topic])
signals: list[int] = []
signal.signal(signal.SIGTERM, lambda number, _: signals.append(number))
while not signals:
    for message in client.poll(0.5) or ():
        # The next poll accepts the records of this one.
        if message.error() is None:
            print(message.value().decode(), flush=True)
client.close()
