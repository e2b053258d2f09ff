"""A group of any protocol. `AssignedGroup` describes the methods that offsets and administration use."""

from typing import Any, TypeAlias

from millstream.broker.groups.classic.group import ClassicGroup
from millstream.broker.groups.common.group import AssignedGroup

Group: TypeAlias = ClassicGroup | AssignedGroup[Any, Any]
