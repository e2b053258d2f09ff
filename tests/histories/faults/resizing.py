"""A node is restarted with another number of processes, so that its partitions move between them."""

from __future__ import annotations

import signal

from histories.cluster import PROCESSES_MAX, Broker, Shape
from histories.plan import Feature


class Resizing(Feature):
    @staticmethod
    def fits(shape: Shape, broker: Broker) -> bool:
        return shape.processes > 1

    async def work(self) -> None:
        run, random = self.run, self.random
        while await run.goes_on_after(random.uniform(8, 25)):
            node = random.choice(run.cluster.members)
            count = random.choice([each for each in range(1, PROCESSES_MAX + 1) if each != node.processes])
            async with run.nodes_lock:
                with run.event(f"restart of {node.node_id} with {count} processes"):
                    await node.end(signal.SIGTERM if random.random() < 0.5 else signal.SIGKILL)
                    node.settings["processes"] = str(count)
                    node.begin()
                await run.wait_for_progress()

    async def finish(self) -> None:
        await self.run.until_none("process stays", self._staying)

    async def _staying(self) -> object:
        """The directories of processes that are no longer wanted.

        A replica that moved while its process was down is set aside, and keeps that process from leaving. The log asks
        the operator to move it elsewhere."""
        staying = []
        for node in self.run.cluster.members:
            for index in range(node.processes, PROCESSES_MAX):
                directory = node.data_directory / "processes" / str(index)
                for stray in directory.glob("*-stray"):
                    stray.rename(node.directory / f"{index}-{stray.name}")
                if directory.exists():
                    staying.append(directory)
        return staying
