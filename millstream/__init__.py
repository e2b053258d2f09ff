"""Millstream, a Kafka-compatible broker.

Importing this package is cheap: it does not import its subpackages. Those are internal: any release can change them.

    millstream.open        a durable broker for this program (open_async in a coroutine)
    millstream.Cluster     a Kafka cluster for a test (AsyncCluster in a coroutine)
    millstream.protocol    Kafka's wire protocol: bytes to typed messages and back
    millstream.wal         a group-commit write-ahead log
    millstream.raft        the Raft consensus algorithm, without I/O
    millstream.broker      the broker and its command line, built on protocol, wal and raft

PYTEST_DONT_REWRITE: without this word, pytest warns if a program imports this package before it calls `pytest.main`.
"""

import os

# Type checkers treat this like typing.TYPE_CHECKING. Defining it here saves the import of typing.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from millstream.broker.tools.testing import AsyncBroker, AsyncCluster, Broker, Cluster, ClusterError, open_async
    from millstream.broker.tools.testing import open as open

# Without `open`: `from millstream import *` must not replace Python's function.
__all__ = ["AsyncBroker", "AsyncCluster", "Broker", "Cluster", "ClusterError", "open_async"]
# scripts/write_docs.py copies it into the chart and the Dockerfile.
__version__ = "0.15.0"

# A checkout has the subpackages beside this folder. Git for Windows and ZIP files turn the links to them into files.
if os.path.isdir(__path__[0]) and not os.path.isdir(os.path.join(__path__[0], "protocol")):
    __path__.append(os.path.dirname(__path__[0]))


def __getattr__(name: str) -> object:
    """Imports the public classes and functions at first use."""
    if name not in (*__all__, "open"):
        raise AttributeError(
            f"module {__name__!r} has no attribute {name!r}. In a test, make the fixture `millstream` a parameter, or "
            "use a millstream.Cluster()"
        )
    from millstream.broker.tools import testing

    return getattr(testing, name)
