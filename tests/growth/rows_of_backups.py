"""Rows for backups. They need real files, so only calls, lines and objects are counted."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from simulation.faults.stored_files import contents

from growth.rows import PROPORTIONAL, Row
from growth.storing_cluster import storing_cluster
from millstream.broker.extensions.backup import create_backup, restore_backup


def segments(cluster, count):
    created = cluster.create(["long"], 1)
    for sequence in range(count):
        cluster.write(created, sequence=sequence)
        cluster.brokers[1].table.find("long", 0).log.roll()


def partitions(cluster, count):
    cluster.write(cluster.create(["large"], count))


def write_data_directory(fill, size, root):
    with storing_cluster() as cluster:
        fill(cluster, size)
        copy_data_directory(cluster, root)


def copy_data_directory(cluster, root):
    cluster.stop(cluster.brokers[1])
    for name, content in contents(cluster.brokers[1].machine.disk).items():
        (root / name).mkdir() if name.endswith("/") else (root / name).write_bytes(content)


def back_up_and_restore(fill, size, meter):
    with TemporaryDirectory() as directory:
        root = Path(directory)
        write_data_directory(fill, size, root)
        with meter.counting():
            # With a limit, the copy does not depend on the time that it takes.
            create_backup(f"{root}/data", f"{root}/backup", bytes_per_second=10**15)
            restore_backup(f"{root}/backup", f"{root}/restored")
        assert sum(path.stat().st_size > 0 for path in root.glob("restored/*/*.log")) == size


ROWS = [
    Row("backup", "segments", PROPORTIONAL, partial(back_up_and_restore, segments), size=10),
    Row("backup", "partitions", PROPORTIONAL, partial(back_up_and_restore, partitions), size=10),
]
