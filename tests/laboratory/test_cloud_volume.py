"""The model of a cloud volume, under a real file system."""

from __future__ import annotations

from pathlib import Path

import pytest

from laboratory.cloud_volume import SMALL_VOLUME
from laboratory.loop_disk import loop_disk, missing_for


@pytest.mark.exhaustive
def test_volume_keeps_files_over_a_reboot_and_leaves_no_mount_after_an_error(tmp_path):
    if missing := missing_for("ext4", SMALL_VOLUME):
        pytest.skip(f"needs {missing}")

    with pytest.raises(InterruptedError), loop_disk(tmp_path / "disk", "ext4", SMALL_VOLUME, size_mib=16) as disk:
        (disk.path / "file").write_bytes(b"kept")
        disk.reboot()
        assert (disk.path / "file").read_bytes() == b"kept"
        raise InterruptedError

    assert str(tmp_path) not in Path("/proc/mounts").read_text()
