"""Jobs fail while a service is down. Later, they go back into their queue, and are done.

Rejected jobs go to a dead letter queue. `millstream groups redrive` gives them back.

Start a broker first (`millstream serve`), then run `python examples/redrive.py [HOST:PORT]`.
Needs: pip install "confluent-kafka>=2.16"
"""

import argparse
import subprocess
import sys
import time

from confluent_kafka import AcknowledgeType, Producer, ShareConsumer

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("bootstrap", metavar="HOST:PORT", nargs="?", default="127.0.0.1:9092")
BOOTSTRAP = parser.parse_args().bootstrap
TOPIC = f"mails-{time.time_ns()}"
GROUP = f"senders-{TOPIC}"
JOBS = 3


def millstream(*arguments: str) -> str:
    command = [sys.executable, "-m", "millstream", *arguments, "-b", BOOTSTRAP]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def answer_all(kind: AcknowledgeType) -> None:
    """Give the same answer for each job."""
    answered = 0
    while answered < JOBS:
        for message in worker.poll(1.0):
            if message.error():
                print(message.error())
                continue
            worker.acknowledge(message, kind)
            answered += 1
            print(f"{message.value().decode()}: {'sent' if kind == AcknowledgeType.ACCEPT else 'failed'}")
    worker.commit_sync()


millstream("topics", "create", TOPIC)
millstream("topics", "create", f"dlq.{TOPIC}", "-c", "errors.deadletterqueue.group.enable=true")
millstream(
    *("configs", "alter", "group", GROUP, "--set", "share.auto.offset.reset=earliest"),
    *("--set", "share.member.max.record.locks=1"),  # one job at a time, so that no lock expires behind a slow job
    *("--set", f"errors.deadletterqueue.topic.name=dlq.{TOPIC}"),
    *("--set", "errors.deadletterqueue.copy.record.enable=true"),
)
producer = Producer({"bootstrap.servers": BOOTSTRAP})
for number in range(JOBS):
    producer.produce(TOPIC, f"mail {number}")
producer.flush()

worker = ShareConsumer({"bootstrap.servers": BOOTSTRAP, "group.id": GROUP, "share.acknowledgement.mode": "explicit"})
worker.subscribe([TOPIC])
print("The mail server is down.")
answer_all(AcknowledgeType.REJECT)

# The broker writes dead letters after it has answered the worker.
while len(millstream("groups", "redrive", GROUP, "--json").split('"dead_letter"')) <= JOBS:
    time.sleep(0.1)
print("The mail server is back.")
millstream("groups", "redrive", GROUP, "--execute")
answer_all(AcknowledgeType.ACCEPT)
worker.close()
