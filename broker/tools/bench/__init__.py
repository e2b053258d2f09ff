"""`millstream bench`: load generator for any Kafka-compatible broker, which also checks for lost records.

The load comes from separate processes (`worker`). They send requests that were encoded before the start, and check only
the length, correlation id and error codes of the responses. After a produce run, all acknowledged records are read back
and counted.

Read `run.py` first, then `load.py` and `produce_loop.py`. `stalls.py` says how the generator keeps its own work out of
the latencies.
"""

from __future__ import annotations
