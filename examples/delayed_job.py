"""A job that is delivered two seconds later, and one that overtakes it.

A header says when a job is due. The share group must allow delays: `share.delivery.delay.enable`.

Start a broker first (`millstream serve`), then run `python examples/delayed_job.py [HOST:PORT]`.
Needs: pip install "confluent-kafka>=2.16"
"""

import argparse
import subprocess
import sys
import time

from confluent_kafka import Producer, ShareConsumer

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("bootstrap", metavar="HOST:PORT", nargs="?", default="127.0.0.1:9092")
BOOTSTRAP = parser.parse_args().bootstrap
TOPIC = f"reminders-{time.time_ns()}"
GROUP = f"senders-{TOPIC}"


def millstream(*arguments: str) -> None:
    subprocess.run([sys.executable, "-m", "millstream", *arguments, "-b", BOOTSTRAP], check=True)


millstream("topics", "create", TOPIC)
# The group also gets jobs that were written before its first worker started.
millstream(
    *("configs", "alter", "group", GROUP),
    *("--set", "share.delivery.delay.enable=true", "--set", "share.auto.offset.reset=earliest"),
    *("--set", "share.member.max.record.locks=1"),  # one job at a time, so that no lock expires behind a slow job
)

producer = Producer({"bootstrap.servers": BOOTSTRAP})
producer.produce(TOPIC, "remind Ada", headers={"deliver-after": "2000"})
producer.produce(TOPIC, "welcome Ada")
producer.flush()

worker = ShareConsumer({"bootstrap.servers": BOOTSTRAP, "group.id": GROUP})
worker.subscribe([TOPIC])
done = 0
while done < 2:
    for message in worker.poll(1.0):
        if message.error():
            print(message.error())
            continue
        _, written_ms = message.timestamp()
        print(f"{message.value().decode()}: after {time.time() - written_ms / 1000:.3f} s")
        done += 1
worker.close()
