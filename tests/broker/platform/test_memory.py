"""The memory limit of the control group, and its shares."""

from __future__ import annotations

import pytest

from millstream.broker.platform.memory import SHARE_BYTES_MIN, MemoryShares

MIB = 1024 * 1024
V1_UNLIMITED = "9223372036854771712\n"


@pytest.mark.parametrize(
    ("membership", "files", "limit_bytes"),
    [
        ("0::/", {"memory.max": "1000\n", "memory.high": "max\n"}, 1000),
        ("0::/", {"memory.max": "1000\n", "memory.high": "800\n"}, 800),
        ("0::/a/b", {"a/b/memory.max": "2000\n", "a/memory.max": "1000\n", "c/memory.max": "10\n"}, 1000),
        ("0::/a", {"a/memory.max": "max\n", "a/memory.stat": "anon 5\n"}, None),
        ("4:memory:/docker/id\n0::/", {"memory/memory.limit_in_bytes": "1000\n"}, 1000),
        ("4:memory:/a/b", {"memory/a/b/memory.limit_in_bytes": V1_UNLIMITED, "memory/a/memory.limit_in_bytes": "8"}, 8),
        ("4:memory:/hidden/b", {"memory/memory.stat": "rss 5\nhierarchical_memory_limit 1000\n"}, 1000),
        ("4:memory:/\n1:cpu:/a", {"memory/memory.limit_in_bytes": V1_UNLIMITED, "memory/a/memory.max": "8"}, None),
    ],
)
def test_lowest_limit_of_all_groups_is_divided_among_processes(tmp_path, membership, files, limit_bytes):
    contents = {f"sys/fs/cgroup/{name}": text for name, text in files.items()} | {"proc/self/cgroup": membership}
    for name, text in contents.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)

    assert MemoryShares.of_process(1, tmp_path).limit_bytes == limit_bytes
    assert MemoryShares.of_process(4, tmp_path).limit_bytes == (limit_bytes and limit_bytes // 4)


def test_extensions_that_are_on_make_all_shares_smaller():
    memory = MemoryShares(256 * MIB, extension_shares=2)
    assert (memory.request_bytes(-1), memory.share(2**40, 1 / 4), memory.share(MIB, 1 / 4)) == (24 * MIB, 6 * MIB, MIB)


def test_system_without_control_groups_has_no_limit(tmp_path):
    memory = MemoryShares.of_process(1, tmp_path)
    assert (memory.share(2**40), memory.growing_sockets) == (2**40, None)


@pytest.mark.parametrize(
    ("limit_bytes", "expected"), [(None, 64 * MIB), (8192 * MIB, 64 * MIB), (256 * MIB, 32 * MIB), (1, SHARE_BYTES_MIN)]
)
def test_budget_for_requests_follows_the_limit_unless_it_is_set(limit_bytes, expected):
    memory = MemoryShares(limit_bytes)
    assert (memory.request_bytes(-1), memory.request_bytes(500 * MIB)) == (expected, 500 * MIB)
