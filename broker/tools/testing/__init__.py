"""Clusters for the tests of programs that use Kafka: `millstream.Cluster` and the pytest plugin.

A broker never imports this package. It starts nodes like the command line, and talks to them as a client.
"""

from millstream.broker.tools.testing.async_cluster import AsyncCluster
from millstream.broker.tools.testing.cluster import Cluster
from millstream.broker.tools.testing.cluster_client import ClusterClient
from millstream.broker.tools.testing.host_process import ClusterError

__all__ = ["AsyncCluster", "Cluster", "ClusterClient", "ClusterError"]
