"""Entry point of the `millstream` command and of `python -m millstream`.

This file must run on old Python versions and without any dependency, so that it can say what is missing.
"""

from __future__ import annotations

import gc
import os
import sys

PYTHON_MIN = (3, 11)
INTERRUPTED = 130  # the exit status after Ctrl-C, as in broker/tools/cli/app.py
# Most objects of a command come from its imports, and stay. Python would search them for garbage a hundred times.
COLLECTION_THRESHOLD = 50_000


def main() -> int:
    _open_closed_streams()
    found = sys.version_info[:2]
    if found < PYTHON_MIN:
        return _fail("Python %d.%d or newer is required; this is Python %d.%d" % (*PYTHON_MIN, *found))  # noqa: UP031
    gc.set_threshold(COLLECTION_THRESHOLD)
    try:
        if sys.argv[1:2] == ["serve"] and sys.platform != "win32":
            from millstream.diagnostics_signal import block_diagnostics

            block_diagnostics()
        from millstream.broker.platform.complete_writes import complete_standard_streams

        complete_standard_streams()
        if sys.argv[1:2] == ["health"]:  # health checks run often, so try a fast path with few imports
            from millstream.broker.tools.cli.health import check_quickly

            status = check_quickly(sys.argv[2:])
            if status is not None:
                return status
        from millstream.broker.tools.cli.app import run

        return run(sys.argv[1:])  # inside the `try`, because commands import further packages when they run
    except KeyboardInterrupt:  # while the modules are loaded
        return INTERRUPTED
    except ModuleNotFoundError as error:
        if sys.platform == "win32":
            # Python for Windows lacks modules such as fcntl, and a clone has text files in place of symbolic links.
            return _fail("Millstream does not run on Windows itself: use WSL or Docker")
        return _fail(f"the Python package {error.name} is not installed: run `pip install .` or use ./scripts/serve")
    finally:
        gc.freeze()  # otherwise Python searches all objects once more when it exits


def _open_closed_streams() -> None:
    """Connect closed standard streams to the null device.

    Otherwise the next files or sockets would get their descriptors, and messages could end up in a file of records."""
    for descriptor, name in enumerate(("stdin", "stdout", "stderr")):
        try:
            os.fstat(descriptor)
        except OSError:
            os.set_inheritable(os.open(os.devnull, os.O_RDWR), True)  # gets the lowest free descriptor
            setattr(sys, name, os.fdopen(descriptor, "w" if descriptor else "r", errors="replace", closefd=False))


def _fail(message: str) -> int:
    sys.stderr.write(f"millstream: {message}\n")
    return 1


def _drop_working_directory_from_path() -> None:
    """`python -m` searches it first, so a user's file could replace a module such as `random`.

    It stays if Millstream is installed there, because its dependencies may be there too."""
    try:
        here = os.getcwd()
    except OSError:
        return  # it was removed, and is not in the path
    was_added = sys.path[0] == here and not getattr(sys.flags, "safe_path", False)
    if was_added and here != os.path.dirname(os.path.dirname(__file__)):
        del sys.path[0]


if __name__ == "__main__":
    _drop_working_directory_from_path()
    sys.exit(main())
