"""What a node needs from its host: filesystem, clocks, random numbers, threads and the event loop.

The simulator provides other implementations.

Read `platform.py` and `clock.py` first. Most other modules wrap one service of the operating system.

| module | contents |
|---|---|
| `volume.py`, `volume_budget.py`, `disk_estimate.py` | share the disk between journal commits and background work |
| `free_space.py`, `disk_reserve.py` | decide that the disk is full, and keep space for a start |
| `native_writer.py`, `write_loop.py` | durable writes without the GIL |
| `memory.py`, `cores.py`, `descriptors.py` | the limits of this process |
"""
