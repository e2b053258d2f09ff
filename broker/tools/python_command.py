"""The command that runs a function of Millstream in a new Python."""

from __future__ import annotations

import sys
from pathlib import Path


def python_command(module: str, function: str = "main") -> list[str]:
    """The function's result is the exit status.

    The process imports nothing from its working directory. It finds this package also if that is not installed."""
    folder = str(Path(sys.modules["millstream"].__path__[0]).parent)
    program = f"import sys; sys.path.append({folder!r}); from {module} import {function}; sys.exit({function}())"
    return [sys.executable, "-P", "-c", program]
