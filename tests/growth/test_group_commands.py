"""What the commands for groups cost beside topics that no group reads."""

from support.thread_node import ThreadNode

from growth.costs import Meter
from millstream.broker.client.offsets import commit_offsets
from millstream.broker.tools.cli.app import run


def lines_of_describing(node):
    meter = Meter()
    with meter.counting():
        assert run(["groups", "describe", "--all-groups", "-b", node.bootstrap]) == 0
    return meter.costs["lines"]


def test_describing_all_groups_costs_the_same_beside_other_topics(tmp_path):
    with ThreadNode(tmp_path, {"flush": "os"}) as node:
        node.create("orders", "ab")
        for number in range(5):
            commit_offsets(node.client, f"group-{number}", {("orders", 0): 1})
        lines_of_describing(node)  # imports modules, and generates codecs
        alone = lines_of_describing(node)
        node.client.topics([f"other-{number}" for number in range(100)], create=True)

        assert lines_of_describing(node) <= 1.02 * alone
