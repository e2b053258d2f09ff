"""The time of a node's last write shows at a start whether its clock is behind."""

import os

from millstream.broker.cluster import last_write_ms
from millstream.wal import OsFilesystem


def test_files_of_other_programs_do_not_count(tmp_path):
    for name, modified_s in {"metadata/snapshot": 5, "metadata/notes.txt": 9, "journal/.DS_Store": 9}.items():
        path = tmp_path / name
        path.parent.mkdir(exist_ok=True)
        path.touch()
        os.utime(path, (modified_s, modified_s))

    assert last_write_ms(OsFilesystem(), str(tmp_path)) == 5000
