"""One complete simulated node, in a cluster whose other brokers are played by the test.

    node = scripted_node()                            # a fixture
    orders = node.create("orders", isr=[1, 2])        # the node has the id 1
    follower = orders.follower(2)
    produced = orders.produce(batch(b"a"))
    assert produced.is_waiting
    follower.acknowledge(1)
    assert produced.error is ErrorCode.NONE

Tests see only requests, responses, metadata and the disk, so they do not depend on the classes inside the broker. Each
call returns when the node has done what it can do without the test.
"""
