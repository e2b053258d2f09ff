"""The transactional producer of the project's own client."""

from support.thread_node import ThreadNode


def test_commit_connects_again_if_the_client_has_closed_its_connections_meanwhile(tmp_path):
    with ThreadNode(tmp_path) as node:
        node.create("orders")
        producer = node.begin("orders", "A")
        node.client.disconnect()

        node.commit("orders", producer)

        assert node.read("orders") == "A"
