"""The remedy of disaster-recovery.md for segments that were uploaded again after the metadata came from a backup."""

from __future__ import annotations


def move_replaced_objects(folder, before_restore, target):
    """`folder` has the objects of one partition, and `before_restore` are the paths that existed before the restore."""
    offsets = {path: int(path.name.split("-")[1]) for suffix in ("*.log", "*.indexes") for path in folder.glob(suffix)}
    later = [offset for path, offset in offsets.items() if path.suffix == ".log" and path not in before_restore]
    target.mkdir(exist_ok=True)
    for path, offset in offsets.items():
        if path in before_restore and later and offset >= min(later):
            path.rename(target / path.name)
