"""Kafka inside a Python program: `millstream.open`, and for tests `millstream.Cluster` and the pytest plugin.

A broker never imports this package. It starts nodes like the command line, and talks to them as a client.

| in the program                         | in another process                                         |
|----------------------------------------|------------------------------------------------------------|
| cluster.py: `Cluster`                  | host.py runs its nodes, with cli/cluster/local_cluster.py  |
| embedded.py: `open`                    | host.py runs its node, with durable_node.py                |
| host_process.py starts a host for both |                                                            |
| loaded_host.py asks for a forked host  | host_loader.py has loaded the program, and forks the hosts |
"""

from millstream.broker.tools.testing.async_cluster import AsyncBroker, AsyncCluster, open_async
from millstream.broker.tools.testing.cluster import Cluster
from millstream.broker.tools.testing.cluster_client import ClusterClient
from millstream.broker.tools.testing.embedded import Broker
from millstream.broker.tools.testing.embedded import open_broker as open
from millstream.broker.tools.testing.host_process import ClusterError

__all__ = ["AsyncBroker", "AsyncCluster", "Broker", "Cluster", "ClusterClient", "ClusterError", "open", "open_async"]
