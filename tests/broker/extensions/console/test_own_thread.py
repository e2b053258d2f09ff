"""Threads for the console's blocking clients."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

from millstream.broker.extensions.console.own_thread import on_own_thread


async def results_of_clients_that_wait_for_a_worker(count):
    loop = asyncio.get_running_loop()
    loop.set_default_executor(ThreadPoolExecutor(1))

    def client():
        return asyncio.run_coroutine_threadsafe(asyncio.to_thread(len, b"batch"), loop).result(60)

    return await asyncio.gather(*(on_own_thread(client) for _ in range(count)))


def test_waiting_clients_leave_the_workers_to_the_node():
    assert asyncio.run(results_of_clients_that_wait_for_a_worker(3)) == [5, 5, 5]
