"""CRC-32C, which every batch and journal entry carries.

The package `crc32c` also imports its command-line tool and the metadata of all installed packages. Each node would need
2 MB for them, so this module loads only the function. It must have another name than the package: in this directory,
Python would import it instead.
"""

from __future__ import annotations

from collections.abc import Callable
from importlib.machinery import PathFinder
from importlib.util import find_spec, module_from_spec


def _load() -> Callable[..., int]:
    package = find_spec("crc32c")  # finds the package without importing it
    extension = package and PathFinder.find_spec("crc32c._crc32c", package.submodule_search_locations)
    if not extension or not extension.loader:
        # This release of the package has another layout, so import it normally.
        from crc32c import crc32c

        return crc32c
    module = module_from_spec(extension)
    extension.loader.exec_module(module)
    function: Callable[..., int] = module.crc32c
    return function


# crc32c(data, crc=0) returns the checksum of `data`. For data in pieces, pass the previous result as `crc`.
crc32c = _load()
