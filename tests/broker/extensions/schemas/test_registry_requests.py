"""Requests to the leader of the registry, with the topic `_schemas` in memory."""

from __future__ import annotations

import asyncio
import gc
import json
import sys
from threading import Event
from typing import Any, cast

from support.groups.memory_partition import MemoryPartition

from millstream.broker.event_loop.slices import Slices
from millstream.broker.extensions.schemas.registry import LARGE_BODY_BYTES, SchemaRegistry
from millstream.broker.extensions.schemas.routes import RegistryRequest
from millstream.broker.metadata import MetadataPublisher
from millstream.broker.platform.clock import SystemClock

SCHEMA = json.dumps({"schema": json.dumps("string")}).encode()


class SlowBody(bytes):
    """Blocks the thread that parses it until `may_go_on` is set."""

    def __init__(self, _: bytes) -> None:
        self.is_parsing, self.may_go_on = Event(), Event()

    def decode(self, *arguments: Any, **options: Any) -> str:
        self.is_parsing.set()
        self.may_go_on.wait()
        return super().decode(*arguments, **options)


def new_registry(loop: asyncio.AbstractEventLoop) -> SchemaRegistry:
    unused = cast(Any, None)
    registry = SchemaRegistry(
        node_id=1,
        publisher=MetadataPublisher(),
        controller=unused,
        connect=unused,
        change_log=unused,
        clock=SystemClock(),
        loop=loop,
        slices=Slices(loop, now_ms=SystemClock().monotonic_ms),
    )
    registry.on_elected(MemoryPartition(loop), 0)
    return registry


def test_others_register_and_look_up_schemas_while_a_large_one_is_checked() -> None:
    fields = [{"name": f"field_{number}", "type": "int"} for number in range(2000)]
    text = json.dumps({"type": "record", "name": "Large", "fields": fields})

    async def run() -> None:
        registry = new_registry(asyncio.get_running_loop())

        async def send(path: str, body: bytes) -> Any:
            return json.loads((await registry.answer_as_leader(RegistryRequest("POST", path, "", body))).content)

        body = SlowBody(json.dumps({"schema": text}).encode())
        large = asyncio.create_task(send("/subjects/large/versions", body))
        await asyncio.to_thread(body.is_parsing.wait)

        assert (await send("/subjects/a/versions", SCHEMA))["id"] == 1
        assert (await send("/subjects/a", SCHEMA))["version"] == 1
        assert not large.done()
        body.may_go_on.set()
        assert (await large)["id"] == 2, "the first id was given to another schema meanwhile"
        registry.close()

    asyncio.run(run())


def test_event_loop_gets_the_interpreter_lock_sooner_while_schemas_are_checked() -> None:
    usual_s, usual_thresholds = sys.getswitchinterval(), gc.get_threshold()

    async def run() -> None:
        registry = new_registry(asyncio.get_running_loop())
        large = SlowBody(SCHEMA + b" " * LARGE_BODY_BYTES)
        checked = asyncio.create_task(registry.answer_as_leader(RegistryRequest("POST", "/subjects/a", "", large)))
        await asyncio.to_thread(large.is_parsing.wait)

        await registry.answer_as_leader(RegistryRequest("POST", "/subjects/b", "", SCHEMA))
        assert sys.getswitchinterval() < usual_s, "another thread still works"
        assert gc.get_threshold()[0] > usual_thresholds[0], "the collector would stop the event loop, too"
        large.may_go_on.set()
        await checked
        registry.close()

    asyncio.run(run())
    assert (sys.getswitchinterval(), gc.get_threshold()) == (usual_s, usual_thresholds)


def test_cancelled_request_keeps_others_out_until_its_thread_has_ended() -> None:
    async def run() -> None:
        registry = new_registry(asyncio.get_running_loop())
        body = SlowBody(SCHEMA)
        slow = asyncio.create_task(registry.answer_as_leader(RegistryRequest("POST", "/subjects/a/versions", "", body)))
        await asyncio.to_thread(body.is_parsing.wait)

        slow.cancel()
        for _ in range(10):
            await asyncio.sleep(0)  # one event-loop iteration
        has_ended_early = slow.done()
        body.may_go_on.set()
        await asyncio.wait([slow])

        assert not has_ended_early
        assert slow.cancelled()
        answered = await registry.answer_as_leader(RegistryRequest("POST", "/subjects/a/versions", "", SCHEMA))
        assert json.loads(answered.content)["id"] == 1
        registry.close()

    asyncio.run(run())
