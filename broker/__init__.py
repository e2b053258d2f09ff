"""The program: a Kafka-compatible broker on the libraries `protocol`, `wal` and `raft`.

`extensions/` has its optional parts, and `tools/` the programs that start brokers or talk to them. `client/` is a
library that all three use, and `operations/`, `schemas/`, `record_files/` and `setup/` build on it. Every other package
is part of the broker itself.
"""

from millstream.compiled import install_finder

install_finder()
