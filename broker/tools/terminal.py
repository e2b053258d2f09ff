"""The console for tables, progress bars and help. It prints the text of users as it is."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from rich.console import Console


def literal_console(*, stderr: bool = False) -> Console:
    """A console that reads neither `[bold]` as a style nor `:email:` as an emoji. Create no other."""
    # Imported late: most commands do not need it.
    from rich.console import Console

    return Console(stderr=stderr, highlight=False, markup=False, emoji=False)
