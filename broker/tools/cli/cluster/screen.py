"""Output of `millstream cluster start`: a live table on a terminal, plain lines otherwise.

The live table includes the line that the user is typing, so the terminal's own echo is switched off.
"""

from __future__ import annotations

import os
import sys
import termios
import tty
from collections import deque
from typing import Protocol

from rich.console import Group
from rich.live import Live
from rich.table import Table
from rich.text import Text

from millstream.broker.tools.cli.cluster.state import ClusterState, PartitionState
from millstream.broker.tools.cli.output import counted, say
from millstream.broker.tools.terminal import literal_console

# Rows of the partition table. A small terminal shows fewer; the hidden partitions are summarised in one line.
ROWS_MAX = 30
ROWS_MIN = 3
MESSAGES_SHOWN = 4
# Screen lines reserved for two table headings, the summaries of omitted partitions, the prompt and empty lines.
OTHER_LINES = 8
TYPED_BYTES_MAX = 200
BACKSPACE = ("\x7f", "\b")


class Screen(Protocol):
    def show(self, state: ClusterState) -> None: ...

    def add_message(self, message: str) -> None:
        """Show the result of a command."""
        ...

    def read_lines(self) -> list[str] | None:
        """Lines typed since the last call, or None at the end of input. Call it only when stdin is readable."""
        ...

    def close(self) -> None: ...


class PlainScreen:
    """Prints the state to stderr whenever anything but an end offset has changed."""

    def __init__(self) -> None:
        self._shown: list[str] = []

    def show(self, state: ClusterState) -> None:
        lines = [f"node {node_id}: {node}" for node_id, node in state.nodes.items()]
        if state.problem:
            lines.append(state.problem)
        else:
            lines.append(f"controller: {state.controller}")
            shown, hidden = _most_important(state.partitions, ROWS_MAX)
            lines += map(_line, shown)
            lines += _summaries(hidden, state.internal)
        if lines != self._shown:
            self._shown = lines
            say(*lines)

    def add_message(self, message: str) -> None:
        say(message)

    def read_lines(self) -> list[str] | None:
        line = sys.stdin.readline()
        return [line] if line else None

    def close(self) -> None:
        pass


class LiveScreen:
    """A table that is updated in place. Below it are the latest messages and the prompt."""

    def __init__(self, help: str) -> None:
        self._console = literal_console()
        self._help = help
        self._state = ClusterState({})
        self._messages: deque[str] = deque(maxlen=MESSAGES_SHOWN)
        self._typed = ""
        self._stdin = sys.stdin.fileno()
        self._terminal_settings = termios.tcgetattr(self._stdin)
        tty.setcbreak(self._stdin)
        self._live = Live(self._render(), console=self._console, auto_refresh=False, vertical_overflow="crop")
        self._live.start()

    def show(self, state: ClusterState) -> None:
        self._state = state
        self._live.update(self._render(), refresh=True)

    def add_message(self, message: str) -> None:
        self._messages.append(message)
        self.show(self._state)

    def read_lines(self) -> list[str] | None:
        data = os.read(self._stdin, 1024).decode(errors="replace")
        if not data or data == "\x04":
            return None
        lines = []
        for character in data:
            if character in "\r\n":
                lines.append(self._typed)
                self._typed = ""
            elif character in BACKSPACE:
                self._typed = self._typed[:-1]
            elif character.isprintable() and len(self._typed) < TYPED_BYTES_MAX:
                self._typed += character
        self.show(self._state)
        return lines

    def close(self) -> None:
        self._live.stop()
        termios.tcsetattr(self._stdin, termios.TCSADRAIN, self._terminal_settings)

    def _render(self) -> Group:
        state = self._state
        parts: list[Table | Text] = [_node_table(state)]
        if state.problem:
            parts.append(Text(state.problem, style="red"))
        else:
            free_lines = self._console.height - OTHER_LINES - len(state.nodes) - len(self._messages)
            shown, hidden = _most_important(state.partitions, max(ROWS_MIN, min(ROWS_MAX, free_lines)))
            while len(shown) > ROWS_MIN and len(self._console.render_lines(_partition_table(shown))) > 1 + free_lines:
                # Long names take several lines.
                shown, hidden = _most_important(state.partitions, max(ROWS_MIN, len(shown) * 2 // 3))
            parts.append(_partition_table(shown) if shown else Text("no topics yet", style="dim"))
            parts += [Text(line, style="dim") for line in _summaries(hidden, state.internal)]
        parts += [Text(message) for message in self._messages]
        parts.append(Text.assemble((f"{self._help}  ", "dim"), "> ", self._typed, ("▏", "dim")))
        return Group(*parts)


def _node_table(state: ClusterState) -> Table:
    table = Table(box=None, header_style="bold", pad_edge=False)
    for heading in ("NODE", "STATE", ""):
        table.add_column(heading)
    for node_id, node in state.nodes.items():
        style = "" if node.startswith("running") else "red"
        table.add_row(str(node_id), node, "controller" if node_id == state.controller else "", style=style)
    return table


def _most_important(
    partitions: list[PartitionState], rows_max: int
) -> tuple[list[PartitionState], list[PartitionState]]:
    """The partitions to show, and those to hide.

    If some must be hidden, those without a leader come first, and then those with a small ISR."""
    if len(partitions) > rows_max:
        partitions = sorted(partitions, key=lambda partition: (partition.leader >= 0, partition.is_fully_replicated))
    return partitions[:rows_max], partitions[rows_max:]


def _summaries(hidden: list[PartitionState], internal: list[PartitionState]) -> list[str]:
    """Summary lines for the partitions that the table omits: hidden ones, and those of internal topics."""
    lines = []
    if hidden:
        lines.append(f"and {counted(len(hidden), 'more partition')}, {_condition(hidden)}")
    if internal:
        lines.append(f"internal topics: {counted(len(internal), 'partition')}, {_condition(internal)}")
    return lines


def _condition(partitions: list[PartitionState]) -> str:
    in_sync = sum(partition.is_fully_replicated for partition in partitions)
    offline = sum(partition.leader < 0 for partition in partitions)
    return f"{in_sync} of them with all replicas in sync" + (f", {offline} without a leader" if offline else "")


def _partition_table(partitions: list[PartitionState]) -> Table:
    table = Table(box=None, header_style="bold", pad_edge=False)
    table.add_column("PARTITION", overflow="fold")
    for heading in ("LEADER", "EPOCH", "IN SYNC", "END OFFSET"):
        table.add_column(heading, justify="left" if heading == "IN SYNC" else "right", no_wrap=True)
    for partition in partitions:
        table.add_row(
            f"{partition.topic}-{partition.index}",
            _leader(partition),
            str(partition.leader_epoch),
            f"{_isr(partition)} of {partition.replica_count}",
            "" if partition.end_offset is None else str(partition.end_offset),
            style="" if partition.is_fully_replicated else "yellow" if partition.leader >= 0 else "red",
        )
    return table


def _line(partition: PartitionState) -> str:
    return (
        f"{partition.topic}-{partition.index}: leader {_leader(partition)} (epoch {partition.leader_epoch}), "
        f"in sync {_isr(partition)} of {partition.replica_count}"
    )


def _leader(partition: PartitionState) -> str:
    return str(partition.leader) if partition.leader >= 0 else "none"


def _isr(partition: PartitionState) -> str:
    return ",".join(map(str, partition.isr)) or "none"
