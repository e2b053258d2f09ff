"""A mount namespace for the long runs that mount disks, so that nothing stays mounted after them."""

from __future__ import annotations

import os
import signal
import sys

IN_NAMESPACE = "MILLSTREAM_SOAK_HAS_OWN_MOUNTS"


def continue_with_own_mounts() -> None:
    """Start this program again in a new mount namespace. Returns only there."""
    if IN_NAMESPACE not in os.environ:
        command = ["unshare", "--mount", sys.executable, *sys.orig_argv[1:]]
        os.execvpe(command[0], command, {**os.environ, IN_NAMESPACE: "1"})
    # Exit normally on SIGTERM, so that the nodes are stopped and the disks unmounted.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
