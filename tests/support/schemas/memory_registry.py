"""A schema registry without a broker, and the table of what Confluent's registry answers."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
import yaml

from millstream.broker.coordination import NO_TRANSACTION
from millstream.broker.extensions.schemas import records
from millstream.broker.extensions.schemas.routes import RegistryRequest, answer
from millstream.broker.extensions.schemas.state import RegistryState
from millstream.broker.schemas.errors import RegistryError


def read_table(name: str) -> Any:
    """A YAML file in this folder."""
    text = Path(__file__).with_name(f"{name}.yaml").read_text(encoding="utf-8")
    return yaml.load(text, getattr(yaml, "CSafeLoader", yaml.SafeLoader))


class Registry:
    """Applies requests to a state, and keeps the log with the records."""

    def __init__(self) -> None:
        self.state = RegistryState()
        self.log: list[tuple[bytes, bytes | None]] = []

    def __call__(self, method: str, target: str, body: Any = None) -> Any:
        path, _, query = target.partition("?")
        outcome = answer(self.state, RegistryRequest(method, path, query, json.dumps(body).encode()))
        for record in outcome.records:
            self.log.append(records.encode(record))
            self.state.replay(record, len(self.log), NO_TRANSACTION)
        return outcome.response

    def refusal(self, method: str, target: str, body: Any = None) -> tuple[int, int]:
        """The HTTP status and the error code."""
        with pytest.raises(RegistryError) as error:
            self(method, target, body)
        return error.value.status, error.value.code

    def register(self, subject: str, schema: Any, **rest: Any) -> int:
        """The id of the schema."""
        schema_id: int = self("POST", f"/subjects/{subject}/versions", {"schema": json.dumps(schema), **rest})["id"]
        return schema_id

    def reloaded(self, *, compacted: bool = False) -> Registry:
        """A registry with the records of this one."""
        other = Registry()
        other.log = self.log
        if compacted:
            last = {key: offset for offset, (key, _) in enumerate(self.log)}
            kept = [self.log[offset] for offset in sorted(last.values())]
            other.log = [(key, value) for key, value in kept if value is not None]
        for offset, (key, value) in enumerate(other.log):
            record = records.decode(key, value)
            assert record is not None
            other.state.replay(record, offset, NO_TRANSACTION)
        return other
