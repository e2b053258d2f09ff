"""Chooses between the sources of the parsers and their compiled build.

The modules in `MODULES` are plain Python, with their C types in a `.pxd` file of the same name. If a C compiler is
present, the installation compiles them with Cython. The name of each result contains a digest of all these sources:

    records/walk.py  records/walk.pxd  records/walk.0123456789abcdef.cpython-311-x86_64-linux-gnu.so

Python does not import such a file by itself. `CompiledFinder` does, and only if the digest is that of the present
sources. So a build never runs after its source has changed.

setup.py runs this file, too, so it imports only the standard library.
"""

from __future__ import annotations

import os
from importlib.machinery import EXTENSION_SUFFIXES, ModuleSpec
from importlib.util import module_from_spec, source_hash, spec_from_file_location

PACKAGE = "millstream.protocol"
MODULES = ("produce_bytes", "records.decoding", "records.filtering", "records.plain_batch", "records.walk")
# If this environment variable is not empty, the Python sources run instead of the compiled modules.
NO_EXTENSIONS = "MILLSTREAM_NO_EXTENSIONS"


def stem_of(module: str) -> str:
    """The path of one of `MODULES`, without a suffix."""
    return os.path.join(os.path.dirname(__file__), *module.split("."))


def digest_of_sources() -> str:
    sources = []
    for module in MODULES:
        for suffix in (".py", ".pxd"):
            with open(stem_of(module) + suffix, "rb") as file:
                sources.append(file.read())
    return source_hash(b"\0".join(sources)).hex()


def _find_build() -> dict[str, str]:
    """The compiled file of each module, by its full name. Empty unless all of them can be loaded."""
    if os.environ.get(NO_EXTENSIONS):
        return {}
    try:
        suffix = f".{digest_of_sources()}{EXTENSION_SUFFIXES[0]}"
    except OSError:  # the sources cannot be read: they are in an archive, or not installed
        return {}
    files = {f"{PACKAGE}.{module}": stem_of(module) + suffix for module in MODULES}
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


# setup.py runs this file outside of its package, and must not load the build that it replaces.
_BUILD = _find_build() if __package__ else {}
IS_COMPILED = bool(_BUILD)


class CompiledFinder:
    """Imports the compiled build of a module in place of its source. An entry of `sys.meta_path`."""

    @staticmethod
    def find_spec(name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        return spec_from_file_location(name, _BUILD[name]) if name in _BUILD else None
