"""The fault rules of a test's cluster."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path
from typing import TYPE_CHECKING, Self, TypedDict

from millstream.broker.tools.testing.host_process import ClusterError

if TYPE_CHECKING:
    from millstream.broker.extensions.faults.rules import FaultRule, FaultRules


class Conditions(TypedDict, total=False):
    """Which requests a fault affects. Without conditions: all of its API, until the fault is removed."""

    topic: str
    group: str
    client_id: str
    node: int
    # The first `skip` requests are served as usual, and then `times` are affected.
    skip: int
    times: int
    # Serve the request, and change only its response: the client does not learn that it succeeded.
    served: bool


class Fault:
    """A fault that `Cluster` has added. It ends with `remove`, or at the end of a `with` block."""

    def __init__(self, rules: FaultRules, rule: FaultRule) -> None:
        self._rules = rules
        self._rule = rule
        self._id = rules.add(rule)

    @property
    def applied(self) -> int:
        """How many requests it has affected."""
        return self._rules.applied(self._id, self._rule)

    def remove(self) -> None:
        """End the fault. Requests that it holds are served or disconnected."""
        self._rules.remove(self._id)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.remove()


def add_fault(directory: Path, nodes: Collection[int], **fields: object) -> Fault:
    """Add a rule for the nodes that share `directory`. Raises ClusterError if it is not valid."""
    # Imported late: most tests have no faults.
    from millstream.broker.extensions.faults.rules import RULES_DIRECTORY, FaultRules, InvalidRule, make_rule

    try:
        return Fault(FaultRules(directory / RULES_DIRECTORY), make_rule(fields, nodes.__contains__))
    except InvalidRule as error:
        raise ClusterError(str(error)) from None


def clear_faults(directory: Path) -> None:
    from millstream.broker.extensions.faults.rules import RULES_DIRECTORY, FaultRules

    FaultRules(directory / RULES_DIRECTORY).clear()
