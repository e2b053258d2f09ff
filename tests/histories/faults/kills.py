"""One node or all are killed, stopped or paused. With several processes, one of them may be killed alone."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal

from histories.actors import together
from histories.cluster import Node
from histories.plan import Feature

SHARE_OF_FAULTS_DURING_RECOVERY = 0.2


class Kills(Feature):
    share = 0.7

    async def work(self) -> None:
        run, random = self.run, self.random
        while await run.goes_on_after(random.uniform(0.5, 8)):
            how = random.choice([self._kill, self._kill, self._kill_process, self._stop, self._pause])
            nodes = run.cluster.members if random.random() < 0.15 else [random.choice(run.cluster.members)]
            seconds = random.choice([0, 1, 3, 6])
            async with run.nodes_lock:
                with run.event(f"{how.__name__[1:]} of {[node.node_id for node in nodes]} for {seconds} s"):
                    await together(how(node, seconds) for node in nodes)
                if random.random() > SHARE_OF_FAULTS_DURING_RECOVERY:
                    await run.wait_for_progress()

    async def _kill(self, node: Node, seconds: float) -> None:
        await node.end(signal.SIGKILL)
        await asyncio.sleep(seconds)
        node.begin()

    async def _kill_process(self, node: Node, seconds: float) -> None:
        """Its supervisor starts it again."""
        children = node.children()
        if not children:
            await self._kill(node, seconds)
            return
        with contextlib.suppress(ProcessLookupError):
            os.kill(self.random.choice(children), signal.SIGKILL)

    async def _stop(self, node: Node, seconds: float) -> None:
        await node.end(signal.SIGTERM)
        await asyncio.sleep(seconds)
        node.begin()

    async def _pause(self, node: Node, seconds: float) -> None:
        node.signal(signal.SIGSTOP)
        await asyncio.sleep(seconds)
        node.signal(signal.SIGCONT)
