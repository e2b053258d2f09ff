"""Runs the commands of tests/broker/tools/cli/kafka_tools.txt with Apache Kafka 4.4, and records their results there.

python scripts/record_kafka_tools.py

It needs Java and Maven. The standard error of each command is printed, and not recorded.
"""

from __future__ import annotations

import sys
import tempfile
import time
from contextlib import closing
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(ROOT), str(ROOT / "tests")]

from support.codecs.kafka_java import KAFKA_4_4  # noqa: E402
from support.tool_transcript import TRANSCRIPT, replayed_steps  # noqa: E402
from support.toolchains.client_process import ClientProcess  # noqa: E402
from support.toolchains.installs import SOURCES  # noqa: E402
from support.toolchains.kafka_tools import JAVA_OPTIONS, MAIN_CLASSES, kafka_libraries  # noqa: E402
from support.toolchains.plain_kafka import PlainKafka  # noqa: E402

# A broker applies new topics and settings shortly after the controller has confirmed them.
SETTLE_S = 0.3


def record(directory: Path) -> None:
    # The tests use Kafka 4.3. Two classes have moved since then.
    classes = MAIN_CLASSES | {"kafka-configs": "org.apache.kafka.tools.ConfigCommand"}
    source = directory / "KafkaTools.java"
    source.write_text((SOURCES / "java" / source.name).read_text().replace("utils.Exit", "utils.internals.Exit"))
    java = ["java", *JAVA_OPTIONS, "-cp", f"{kafka_libraries(KAFKA_4_4)}/*", str(source)]
    with closing(ClientProcess(java)) as tools, PlainKafka(directory / "kafka", release=KAFKA_4_4) as kafka:

        def run(words: list[str], typed: str) -> tuple[int, str]:
            time.sleep(SETTLE_S)
            answer = tools.ask(words[0], main=classes[words[0]], arguments=words[1:], typed=typed)
            print("$", *words, f"\n{answer['errors']}", flush=True)
            return answer["status"], answer["output"]

        TRANSCRIPT.write_text("\n\n".join(replayed_steps(run, kafka.bootstrap, directory)) + "\n")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as name:
        record(Path(name))
