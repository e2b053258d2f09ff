"""Files and directories of a stopped machine, as an operator moves, copies and compares them.

    moved = take(disk, "data/orders-0")        # as `mv` to another disk
    put(disk, "data/orders-0", moved)          # and back
    copy = copy_of_directory(disk.names.directory("data"))

All changes are durable, because operators take longer than the system needs to write them.
"""

from __future__ import annotations

from simulation.machines.file_content import SimulatedContent
from simulation.machines.file_names import Node, SimulatedDirectory
from simulation.machines.filesystem import SimulatedFilesystem


def take(disk: SimulatedFilesystem, path: str) -> Node:
    """Remove the file or directory `path`, and return it."""
    directory, name = disk.names.parent(path)
    taken = directory.visible[name]
    directory.remove(name)
    directory.sync()
    return taken


def put(disk: SimulatedFilesystem, path: str, node: Node) -> None:
    """Replace what is at `path` by a copy of `node`."""
    directory, name = disk.names.parent(path)
    directory.add(name, copy_of(node))
    directory.sync()


def copy_of(node: Node) -> Node:
    if isinstance(node, SimulatedContent):
        return SimulatedContent(bytes(node.visible), modified_ms=node.modified_ms)
    return copy_of_directory(node)


def copy_of_directory(directory: SimulatedDirectory) -> SimulatedDirectory:
    copied = SimulatedDirectory()
    for name, child in directory.visible.items():
        copied.add(name, copy_of(child))
    copied.sync()
    return copied


def cut_end(disk: SimulatedFilesystem, path: str, size: int) -> None:
    """Truncate the file to `size` bytes."""
    content = disk.names.content(path)
    content.truncate(size)
    content.sync()


def contents(disk: SimulatedFilesystem) -> dict[str, bytes]:
    """The content of each file by path. Directories have a slash at the end, and no content."""
    found: dict[str, bytes] = {}

    def visit(directory: SimulatedDirectory, path: str) -> None:
        for name, node in directory.visible.items():
            if isinstance(node, SimulatedContent):
                found[f"{path}{name}"] = bytes(node.visible)
            else:
                found[f"{path}{name}/"] = b""
                visit(node, f"{path}{name}/")

    visit(disk.names.root, "")
    return found
