"""Backups of a node's data directory, taken while the node serves clients.

Public interface: `create_backup`, `check_backup` and `restore_backup`. `recover_partitions` is for a node that has
neither its metadata log nor a backup of it. `clone_backup` is for the clusters of tests.

Read `copying.py` first, then `manifest.py` and `restoring.py`.
"""

from millstream.broker.extensions.backup.cloning import clone_backup
from millstream.broker.extensions.backup.completeness import Completeness
from millstream.broker.extensions.backup.copying import create_backup
from millstream.broker.extensions.backup.manifest import Manifest
from millstream.broker.extensions.backup.reconciling import Reconciled
from millstream.broker.extensions.backup.recovering import (
    Recovered,
    recover_partitions,
    set_recovered_user,
)
from millstream.broker.extensions.backup.restoring import Checked, check_backup, restore_backup

__all__ = [
    "Checked",
    "Completeness",
    "Manifest",
    "Reconciled",
    "Recovered",
    "check_backup",
    "clone_backup",
    "create_backup",
    "recover_partitions",
    "restore_backup",
    "set_recovered_user",
]
