"""Chooses between the sources of the hot modules and their compiled build.

The modules in `MODULES` are plain Python, with their C types in a `.pxd` file of the same name. If a C compiler is
present, the installation compiles them with Cython. The name of each result contains a digest of its sources:

    records/walk.py  records/walk.pxd  records/walk.0123456789abcdef.cpython-311-x86_64-linux-gnu.so

Python does not import such a file by itself. `CompiledFinder` does, and only if every module has a build of its present
sources. So a build never runs after its source has changed, or beside the source of a module whose types it uses.

setup.py runs this file, too, so it imports only the standard library.
"""

from __future__ import annotations

import os
import sys
from functools import cache
from importlib.machinery import EXTENSION_SUFFIXES, ModuleSpec
from importlib.util import module_from_spec, source_hash, spec_from_file_location

# Those that take longest to compile come first, so that all cores finish together.
MODULES = (
    "millstream.protocol.records.walk",
    "millstream.protocol.records.key_table",
    "millstream.broker.network.connection",
    "millstream.broker.handlers.produce.fast_path",
    "millstream.broker.handlers.produce.pending",
    "millstream.broker.log.replica.pending_batches",
    "millstream.protocol.produce_bytes",
    "millstream.protocol.records.decoding",
    "millstream.protocol.records.encoding",
    "millstream.protocol.records.plain_batch",
    "millstream.protocol.records.filtering",
    "millstream.broker.log.cleaning.compaction_rules",
    "millstream.broker.network.fast_routes",
    "millstream.broker.partition.offset_waiters",
    "millstream.broker.platform.write_loop",
    "millstream.protocol.records.batch_runs",
    "millstream.protocol.partitioner",
)
# If this environment variable is not empty, the Python sources run instead of the compiled modules.
NO_EXTENSIONS = "MILLSTREAM_NO_EXTENSIONS"


class CompiledFinder:
    """Imports the compiled build of a module in place of its source. An entry of `sys.meta_path`."""

    @staticmethod
    def find_spec(name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        return spec_from_file_location(name, _find_build()[name]) if name in MODULES and is_compiled() else None


def install_finder() -> None:
    """A package with compiled modules calls this before it imports any of them."""
    if CompiledFinder not in sys.meta_path:
        sys.meta_path.insert(0, CompiledFinder)


def is_compiled() -> bool:
    return bool(_find_build())


def stem_of(module: str) -> str:
    """The path of one of `MODULES`, without a suffix."""
    return os.path.join(folder_of_subpackages(), *module.split(".")[1:])


@cache
def folder_of_subpackages() -> str:
    """The folder of this file, or the top level of a checkout that has lost its links."""
    here = os.path.dirname(__file__)
    return here if os.path.isdir(os.path.join(here, "protocol")) else os.path.dirname(here)


def suffix_of(module: str) -> str:
    """The suffix of the build of the module's present sources. Raises OSError."""
    return f".{source_hash(_read(module, '.py') + _types_of(module)).hex()}{EXTENSION_SUFFIXES[0]}"


def _types_of(module: str) -> bytes:
    """The module's `.pxd` file, and those that it imports with `from millstream.… cimport`."""
    types = _read(module, ".pxd")
    imported = [line.split()[1].decode() for line in types.splitlines() if line.startswith(b"from millstream.")]
    return b"\0".join([types, *map(_types_of, imported)])


def _read(module: str, suffix: str) -> bytes:
    with open(stem_of(module) + suffix, "rb") as file:
        return file.read()


@cache
def _find_build() -> dict[str, str]:
    """The compiled file of each module. Empty unless all of them can be loaded."""
    if os.environ.get(NO_EXTENSIONS):
        return {}
    try:
        files = {module: stem_of(module) + suffix_of(module) for module in MODULES}
    except OSError:  # the sources cannot be read: they are in an archive, or not installed
        return {}
    return files if all(_can_load(name, path) for name, path in files.items()) else {}


def _can_load(name: str, path: str) -> bool:
    """False if the file is missing, or was built for another processor or C library. The module's code does not run."""
    spec = spec_from_file_location(name, path)
    assert spec is not None, "the path has the suffix of an extension"
    try:
        module_from_spec(spec)
    except ImportError:
        return False
    return True
