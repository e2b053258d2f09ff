"""The command and the console name the record at which a group is stuck."""

import json
import re
import shlex
import time
from contextlib import closing

import pytest
from confluent_kafka import TopicPartition
from support.processes.confluent import DEADLINE_S, consumer, deliver, producer, take
from support.processes.console_client import ConsoleClient, console_url
from support.processes.raw_client import RawClient
from support.waiting import wait_until

import millstream
from millstream.broker.tools.cli.app import run
from millstream.protocol.messages import committed_offsets as messages


def commit_long_ago(bootstrap, offsets, time_ms):
    """Only version 1 of the request has the time of the commit."""
    partitions = [
        messages.OffsetCommitRequestPartition(partition_index=index, committed_offset=offset, commit_timestamp=time_ms)
        for index, offset in enumerate(offsets)
    ]
    topics = [messages.OffsetCommitRequestTopic(name="orders", partitions=partitions)]
    request = messages.OffsetCommitRequest(group_id="billing", topics=topics)
    with RawClient(bootstrap) as client:
        wait_until(lambda: not client.call(request, version=1).topics[0].partitions[0].error_code, "it has committed")


@pytest.mark.exhaustive
def test_stuck_record_is_named_with_commands_that_show_and_skip_it(capfd):
    def output_of(*words):
        capfd.readouterr()
        assert run([*words, "-b", cluster.bootstrap]) == 0
        return capfd.readouterr().out

    def described():
        return json.loads(output_of("groups", "describe", "billing", "--json"))[0]

    then_ms = round(time.time() * 1000) - 600_000
    with millstream.Cluster(settings={"admin.port": 0}) as cluster:
        cluster.create_topic("orders", partitions=3)
        good, *old = [{"value": each, "partition": 0, "timestamp": then_ms} for each in (b"good", b"poison", b"next")]
        aborting = producer(cluster.bootstrap, transactional_id="aborting")
        aborting.init_transactions(DEADLINE_S)
        aborting.begin_transaction()
        deliver(aborting, "orders", [good])
        aborting.commit_transaction(DEADLINE_S)  # the group will commit the offset of this marker
        aborting.begin_transaction()
        deliver(aborting, "orders", [{"value": b"aborted", "partition": 2, "timestamp": then_ms}])
        aborting.abort_transaction(DEADLINE_S)
        deliver(producer(cluster.bootstrap), "orders", [*old, {"value": b"just written", "partition": 1}])
        with closing(consumer(cluster.bootstrap, group_id="billing")) as member:
            member.committed([TopicPartition("orders", 0)], DEADLINE_S)  # creates the topic of the offsets
            commit_long_ago(cluster.bootstrap, [1, 0, 0], then_ms)
            member.subscribe(["orders"])
            take(member, 3)
            assert "stuck" not in [each["kind"] for each in described()["causes"]], "the member has only just joined"
            cluster.stop()  # the coordinator forgets when it joined
            cluster.start()

            [cause] = described()["causes"]
            console = ConsoleClient(console_url(cluster.directory / "node-1" / "node.log"))
            [shown] = console.view("/groups/billing")["causes"]
            cluster.expire_session("billing")

        for each in (cause, shown):
            assert (each["kind"], "offset 2 of orders-0 for 10 min" in each["text"]) == ("stuck", True)
            assert "also stuck" not in each["text"]
        show, skip = (shlex.split(each) for each in re.findall("`millstream (.*?)`", cause["text"]))
        assert output_of(*show) == "poison\n"
        output_of(*skip)
        assert [each["committed"] for each in described()["offsets"]] == [3, 0, 0]
