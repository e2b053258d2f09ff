"""How many cores a process may use, with the files that Linux shows in containers and services. Event loops with their
own core."""

from __future__ import annotations

import os
import sys
import threading
from pathlib import Path

import pytest

from millstream.broker.platform.cores import bind_event_loop, usable_cores
from millstream.broker.platform.platform import WorkerThread

CORES = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1


@pytest.mark.parametrize(
    ("membership", "files", "expected"),
    [
        pytest.param("0::/", {"cpu.max": "100000 100000"}, 1, id="container"),
        pytest.param("0::/", {"cpu.max": "50000 100000"}, 1, id="container with half a core"),
        pytest.param("0::/", {"cpu.max": "max 100000"}, CORES, id="container without a limit"),
        pytest.param("0::/", {}, CORES, id="host"),
        pytest.param(
            "0::/system.slice/millstream.service",
            {"system.slice/cpu.max": "max 100000", "system.slice/millstream.service/cpu.max": "100000 100000"},
            1,
            id="service of systemd",
        ),
        pytest.param(
            "0::/kubepods/pod1/container1",
            {"kubepods/pod1/cpu.max": "100000 100000", "kubepods/pod1/container1/cpu.max": "max 100000"},
            1,
            id="limit of a group above",
        ),
        pytest.param(
            "3:cpuset:/docker/1\n2:cpu,cpuacct:/docker/1\n0::/docker/1",
            {"cpu/cpu.cfs_quota_us": "150000", "cpu/cpu.cfs_period_us": "100000"},
            1,
            id="container with the first version of control groups",
        ),
        pytest.param(
            "1:cpu:/",
            {"cpu/cpu.cfs_quota_us": "-1", "cpu/cpu.cfs_period_us": "100000"},
            CORES,
            id="the first version without a limit",
        ),
    ],
)
def test_usable_cores_respect_the_quota(membership: str, files: dict[str, str], expected: int, tmp_path: Path) -> None:
    contents = {f"sys/fs/cgroup/{name}": text for name, text in files.items()} | {"proc/self/cgroup": membership}
    for name, text in contents.items():
        file = tmp_path / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text + "\n")

    assert usable_cores(tmp_path) == expected


def test_systems_without_control_groups_have_all_cores(tmp_path: Path) -> None:
    assert usable_cores(tmp_path) == CORES


@pytest.mark.skipif(sys.platform != "linux" or usable_cores() != CORES, reason="this process must not choose its cores")
@pytest.mark.parametrize("process_count", [1, CORES, CORES + 1])
def test_event_loops_have_their_own_cores_if_there_is_one_for_each_process(process_count: int) -> None:
    has_ended = threading.Event()
    loops = [threading.Thread(target=has_ended.wait, daemon=True) for _ in range(process_count)]
    for index, loop in enumerate(loops):
        loop.start()
        assert loop.native_id is not None
        bind_event_loop(loop.native_id, index, process_count)
    found = [os.sched_getaffinity(loop.native_id or 0) for loop in loops]
    has_ended.set()
    cores = sorted(os.sched_getaffinity(0))
    has_own = process_count == CORES > 1
    assert found == ([{core} for core in cores] if has_own else [set(cores)] * process_count)


@pytest.mark.skipif(sys.platform != "linux", reason="other systems do not let a thread choose its core")
def test_worker_may_use_all_cores_when_a_bound_thread_has_started_it():
    cores, found, worker = os.sched_getaffinity(0), [], WorkerThread("test")

    def start():
        os.sched_setaffinity(0, {min(cores)})
        worker.start(lambda: found.append(os.sched_getaffinity(0)))
        worker.stop()

    bound = threading.Thread(target=start)
    bound.start()
    bound.join()
    assert found == [cores]
