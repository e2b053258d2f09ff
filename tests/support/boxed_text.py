"""Reading the text that typer prints in a box: help, and errors in the use of a command."""

from __future__ import annotations


def unwrapped(printed: str) -> str:
    """The text in one line. In the box, the line breaks depend on the length of any path in the message."""
    return " ".join(printed.replace("│", " ").split())
