"""A node is restarted with another number of processes, so that its partitions move between them."""

from __future__ import annotations

from histories.cluster import PROCESSES_MAX, Broker, Shape
from histories.plan import Feature


class Resizing(Feature):
    @staticmethod
    def fits(shape: Shape, broker: Broker) -> bool:
        return shape.processes > 1

    async def work(self) -> None:
        run, random = self.run, self.random
        while await run.goes_on_after(random.uniform(8, 25)):
            node = random.choice(run.cluster.nodes)
            count = random.choice([each for each in range(1, PROCESSES_MAX + 1) if each != node.processes])
            async with run.nodes_lock:
                with run.event(f"restart of {node.id} with {count} processes"):
                    await (node.stop() if random.random() < 0.5 else node.kill())
                    node.processes = count
                    node.start()
                await run.wait_for_progress()
