"""Runs the package jsonschema-rs, which checks values and matches the patterns of JSON schemas.

The package keeps the GIL, and nothing can interrupt it. With a hostile schema it needs hours or gigabytes, or overflows
the stack. So it runs in a process that the operating system limits. This file is also the program of that process.
"""

from __future__ import annotations

import json
import marshal
import re
import resource
import select
import signal
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from decimal import Decimal
from functools import cache
from subprocess import DEVNULL, PIPE, Popen
from typing import Any, NoReturn
from urllib.parse import unquote

# The CPU time of one request, and the least that one check counts. Each value adds more than a usual check needs, so
# that a file of any length fits.
REQUEST_S_MAX, USUAL_S, USUAL_S_PER_BYTE, USUAL_S_PER_SCHEMA_BYTE = 2.0, 200e-6, 1e-6, 1e-8
# How much the process may grow, what each byte of a task adds to that, and the memory of one pattern. \p{L} has 45 kB.
MEMORY_BYTES_MAX, MEMORY_PER_BYTE, PATTERN_BYTES_MAX = 256 * 2**20, 32, 32 * 2**20
IDLE_S_MAX = 5
# Begins a pointer to nothing, which stands for a reference that cannot be resolved.
UNLISTED = "unlisted-"

# The address and the text of each document of a schema, the schema itself first.
Texts = tuple[tuple[str, str], ...]


class JsonEngine:
    """The process and the CPU time of one request. The process starts at the first check, and ends when it is idle.

    `is_cancelled` tells whether the request has ended, so that a long file does not delay the node's stop."""

    def __init__(self, is_cancelled: Callable[[], object] = lambda: False) -> None:
        self._is_cancelled = is_cancelled
        self.found: dict[tuple[str, str], bool] = {}  # by pattern and name, for `values.is_found`
        self._left_s = REQUEST_S_MAX
        self._process: Popen[bytes] | None = None
        self._lock = threading.Lock()

    def __del__(self) -> None:
        if self._process is not None:
            with self._process:
                self._process.kill()

    def allow_for(self, texts: Texts, value: bytes, *, is_new_request: bool) -> None:
        """Add the time that a usual check of `value` needs."""
        left_s = REQUEST_S_MAX if is_new_request else min(self._left_s, REQUEST_S_MAX)
        usual_s = 2 * USUAL_S + len(value) * USUAL_S_PER_BYTE + _length(texts) * USUAL_S_PER_SCHEMA_BYTE
        self._left_s = left_s + usual_s if left_s > 0 else 0

    def problem(self, texts: Texts, value: bytes) -> str:
        """Why the JSON text `value` is not valid, or "". It blocks, so never call it on an event loop.

        Raises ValueError if it cannot be checked. Above a limit, that holds for all further values."""
        with self._lock:
            while self._left_s > 0 and not self._is_cancelled():
                # An interrupted call must not leave its answer to the next one. A crash could print the value.
                process, self._process = self._process, None
                process = process or Popen([sys.executable, "-P", __file__], stdin=PIPE, stdout=PIPE, stderr=DEVNULL)
                assert process.stdin and process.stdout
                with suppress(EOFError, BrokenPipeError):
                    process.stdin.write(marshal.dumps((texts, value, self._left_s)))
                    process.stdin.flush()
                    problem, is_verdict, used_s = marshal.load(process.stdout)
                    self._process = process
                    self._left_s -= max(used_s, USUAL_S)
                    if not is_verdict:
                        raise ValueError(problem)
                    return str(problem)
                process.communicate()
                if process.returncode != -signal.SIGALRM:
                    self._left_s = 0
                    if process.returncode != -signal.SIGPROF:
                        raise ValueError(f"the check needs too much memory (exit status {process.returncode})")
            raise ValueError("the check takes too long. Simplify the schema's patterns and nested alternatives")


def compile_schema(texts: Texts, pattern_options: Any) -> Any:
    """Raises ValueError."""
    import jsonschema_rs

    documents = [(address, json.loads(text, parse_float=Decimal)) for address, text in texts]
    # Behind a reference, a schema need not pass its meta-schema, which Confluent's registry does not demand either.
    return jsonschema_rs.JsonTextValidator(
        {"$ref": texts[0][0]},
        registry=jsonschema_rs.Registry(documents, retriever=refuse_to_fetch),
        offline=True,
        validate_formats=False,
        pattern_options=pattern_options,
    )


def refuse_to_fetch(address: str) -> NoReturn:
    """A `Registry` has no option `offline`. Without a retriever, it would use the network and read files."""
    raise LookupError(f"{address} is not among the references")


def _length(texts: Texts) -> int:
    return sum(len(text) for _, text in texts)


def _serve() -> None:
    import jsonschema_rs

    patterns = jsonschema_rs.FancyRegexOptions(size_limit=PATTERN_BYTES_MAX)
    compiled = cache(lambda texts: compile_schema(texts, patterns))

    def answer(texts: Texts, value: bytes) -> tuple[str, bool]:
        """The problem, and whether the value could be checked."""
        try:
            validator = compiled(texts)
        except ValueError as error:
            reason = getattr(error, "message", str(error))
            if unlisted := re.search(f"/{UNLISTED}([^']*)", reason):
                return f"the schema refers to {unquote(unlisted[1])!r}, which it does not list", False
            return f"the schema cannot be used: {reason}", False
        try:
            validator.validate(value)
        except jsonschema_rs.ValidationError as error:
            path = "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in error.instance_path)
            return f"{error.message} (at ${path})", not error.message.startswith("Error executing regex")
        except ValueError as error:
            return f"it cannot be checked: {error}", False
        return "", True

    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    mapped_bytes = _mapped_bytes()
    while True:
        signal.alarm(IDLE_S_MAX)
        select.select([sys.stdin], [], [])
        signal.alarm(0)
        began_s = time.process_time()
        texts, value, left_s = marshal.load(sys.stdin.buffer)
        signal.setitimer(signal.ITIMER_PROF, left_s)
        if mapped_bytes is not None:
            memory_bytes = mapped_bytes + MEMORY_BYTES_MAX + MEMORY_PER_BYTE * (len(value) + _length(texts))
            with suppress(ValueError):  # a lower limit applies already
                resource.setrlimit(resource.RLIMIT_AS, (memory_bytes, resource.getrlimit(resource.RLIMIT_AS)[1]))
        marshal.dump((*answer(texts, value), time.process_time() - began_s), sys.stdout.buffer)
        sys.stdout.buffer.flush()


def _mapped_bytes() -> int | None:
    """What RLIMIT_AS counts: also reserved addresses, and mapped files such as the archive of all locales.

    None on macOS, which has no such limit."""
    with suppress(OSError), open("/proc/self/statm", "rb") as file:
        return int(file.read().split()[0]) * resource.getpagesize()
    return None


if __name__ == "__main__":
    _serve()
