"""A model of a cloud volume. cloud_volume.c limits the access to a disk image, and loop_disk.py mounts that image.

The limits are below the file system, so they also apply to write-back and to metadata. The kernel's own throttles add
no latency, and count reads and writes separately.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

_SOURCE = Path(__file__).with_suffix(".c")
_LIBRARY = "fuse3 >= 3.12"
# The queue of such a volume. Its size decides how long a sync waits behind other writes.
_QUEUE_SETTINGS = {"scheduler": "none", "nr_requests": "64", "max_sectors_kb": "256", "read_ahead_kb": "128"}


@dataclass(frozen=True, slots=True)
class VolumeLimits:
    bytes_per_s: float
    iops: int
    latency_s: float


# About the smallest gp3 volume of AWS.
SMALL_VOLUME = VolumeLimits(bytes_per_s=125e6, iops=3000, latency_s=0.0007)


def missing_for_limits() -> str:
    """What this machine lacks for `limited_image`, apart from the permission to mount. Empty if it has everything."""
    if not shutil.which("cc") or not shutil.which("pkg-config"):
        return "a C compiler (cc) and pkg-config"
    if subprocess.run(["pkg-config", "--exists", _LIBRARY]).returncode:
        return "libfuse 3.12 or newer with its headers (libfuse3-dev)"
    try:
        os.close(os.open("/dev/fuse", os.O_RDWR))
    except OSError:
        return "access to /dev/fuse"
    return ""


@contextmanager
def limited_image(image: Path, limits: VolumeLimits, build_directory: Path) -> Iterator[int]:
    """Limit all reads and writes of the file `image`. Yields the id of the process that serves them."""
    program = build_directory / _SOURCE.stem
    flags = subprocess.check_output(["pkg-config", "--cflags", "--libs", _LIBRARY], text=True).split()
    subprocess.run(["cc", "-O2", "-o", program, _SOURCE, *flags, "-lm"], check=True)
    command = [program, image, str(limits.bytes_per_s), str(limits.iops), str(limits.latency_s)]
    # In its own session, so that Ctrl-C does not end it while a file system still needs it.
    with subprocess.Popen(command, stdout=subprocess.PIPE, start_new_session=True) as server:
        try:
            assert server.stdout is not None
            if not server.stdout.readline():
                raise OSError(f"the model of a cloud volume could not be mounted over {image}")
            yield server.pid
        finally:
            server.terminate()


@contextmanager
def volume_queue(device: Path) -> Iterator[None]:
    """Give a loop device the queue of a cloud volume. `device` is its directory in /sys.

    The former settings are restored, because they would stay for the next user of the device."""
    # Otherwise the image would have a page cache of its own, and get one request at a time.
    subprocess.run(["losetup", "--direct-io=on", f"/dev/{device.name}"], check=True)
    with ExitStack() as restoring:
        for name, value in _QUEUE_SETTINGS.items():
            path = device / "queue" / name
            former = path.read_text().rpartition("[")[2].partition("]")[0]  # a list has the choice in brackets
            path.write_text(value)
            restoring.callback(path.write_text, former)
        yield
