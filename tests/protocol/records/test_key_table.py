"""The key table of compaction never confuses two keys, and takes little memory."""

from __future__ import annotations

import random

import pytest
from support.parsers import installed_parsers, source_parsers

from millstream.protocol.records import KeyTable

FORMS = {"installed": installed_parsers().key_table, "source": source_parsers().key_table}
SECRET = bytes(range(16))
DEFAULT_BYTES = 128 * 1024 * 1024
both_forms = pytest.mark.parametrize("module", FORMS.values(), ids=FORMS)

# By the length of the message 00 01 02 …, from `openssl mac -macopt hexkey:000102…0f SIPHASH`.
SIPHASH = {
    0: "a3817f04ba25a8e66df67214c7550293",
    1: "da87c1d86b99af44347659119b22fc45",
    7: "a1f1ebbed8dbc153c0b84aa61ff08239",
    8: "3b62a9ba6258f5610f83e264f31497b4",
    15: "5493e99933b0a8117e08ec0f97cfc3d9",
    16: "6ee2a4ca67b054bbfd3315bf85230577",
    63: "5150d1772f50834a503e069a973fbd7c",
    300: "ce005a406d14b36d5386b5f7a7e1b311",
}


def put(table, key, offset):
    table.put(b"before" + key + b"behind", 6, 6 + len(key), offset)


def compare(table, key, offset):
    return table.compare(key, 0, len(key), offset)


@both_forms
@pytest.mark.parametrize("length", SIPHASH)
def test_siphash_equals_that_of_openssl(module, length):
    message = bytes(index % 256 for index in range(length))
    words = module.siphash(b"xyz" + message + b"\xff" * 9, 3, 3 + length, 0x0706050403020100, 0x0F0E0D0C0B0A0908)
    assert b"".join(word.to_bytes(8, "little") for word in words).hex() == SIPHASH[length]


@both_forms
@pytest.mark.parametrize("first_offset", [0, 2000, 2**62], ids=["bits", "both", "digests"])
@pytest.mark.parametrize("memory_bytes", [48, 1000, 100_000, DEFAULT_BYTES])
def test_table_answers_like_a_dict_also_with_more_keys_than_planned(module, memory_bytes, first_offset):
    rng = random.Random(memory_bytes)
    keys = [bytes(size) for size in range(20)] + [rng.randbytes(rng.choice((1, 2, 36, 511, 512))) for _ in range(3000)]
    written = list(enumerate(rng.choices(keys, k=4000)))
    table, latest = module.KeyTable(memory_bytes, SECRET, first_offset), {key: offset for offset, key in written}

    for offset, key in written:
        put(table, key, offset)

    assert table.count == len(latest)
    assert [compare(table, key, offset) for offset, key in written] == [latest[key] > at for at, key in written]
    assert {compare(table, key, 2**61) for key in [*keys, b"unknown"]} == {-1}


@both_forms
@pytest.mark.parametrize("length", [1, 7, 8, 9, 64, 511, 512, 600])
def test_keys_that_differ_in_one_byte_are_different(module, length):
    table = module.KeyTable(100_000, SECRET, 0)
    for index in range(length):
        put(table, bytes(index) + b"\x80" + bytes(length - index - 1), index)
    assert table.count == length


@both_forms
@pytest.mark.parametrize("length", [5, 600])
def test_slot_of_a_key_depends_on_the_secret(module, length, monkeypatch):
    """So nobody can choose keys that collide, or that crowd into neighbouring slots."""
    mappings, allocate = [], module.mmap
    monkeypatch.setattr(module, "mmap", lambda *arguments: mappings.append(allocate(*arguments)) or mappings[-1])

    def content(secret):
        put(module.KeyTable(1000, secret, 0), bytes(length), 7)
        return mappings[-1][:]

    assert content(SECRET) == content(SECRET)
    assert len({content(secret) for secret in (SECRET, b"x" + SECRET[1:], SECRET[:-1] + b"x")}) == 3


def test_default_memory_holds_five_million_keys_but_a_small_table_takes_little():
    table = KeyTable(DEFAULT_BYTES, SECRET, 0)
    assert table.keys_max > 5_000_000 and table.size_bytes < 50_000
    for offset in range(20_000):
        put(table, b"%d" % offset, offset)
    assert table.size_bytes < 130 * table.count
    assert all(compare(table, b"%d" % offset, -1) == 1 for offset in range(20_000))


@pytest.mark.parametrize("memory_bytes", [1000, 49_200, 200_001])
def test_full_table_stays_within_its_memory(memory_bytes):
    table = KeyTable(memory_bytes, SECRET, 0)
    for offset in range(table.keys_max):
        put(table, b"%d" % offset, offset)
    assert table.size_bytes <= memory_bytes < 28 * table.count
