"""The latest offset of each key, for log compaction, in 24 bytes for a key.

A slot has three words of 64 bits: two for a digest of the key, and the offset plus one, or 0 if the slot is free. A key
is in the first slot at or after its home that has its digest.

A bit for each offset says whether its key got a later one. That answers most questions without a digest.

Two keys with one digest would lose a record. The digest has 128 bits and depends on a secret, so nobody can choose such
keys, and the chance that a billion keys contain a pair is below 1e-20.

This module is compiled if possible, with the types in key_table.pxd. Compiled, it hashes short keys with SipHash-2-4,
because a call of `hashlib` takes longer than all other work on a record. It uses BLAKE2b for the rest.
"""

from __future__ import annotations

from hashlib import blake2b
from mmap import MADV_DONTNEED, MAP_PRIVATE, mmap
from struct import Struct

from millstream.protocol.records.limits import let_other_threads_run

SECRET_BYTES = 16
_SLOT_BYTES = 24
# A table begins with at most this many slots, and grows by this factor.
_FIRST_SLOTS_MAX = 2048
_GROWTH = 4
# The bits of replaced offsets take the memory divided by this, in addition. Later offsets have none.
_BITS_DIVISOR = 32
# A home is computed from 32 bits of the digest.
_SLOTS_MAX = 1 << 30
# A growing table frees this many of its old slots at a time, which are whole pages on every system.
_FREED_SLOTS = 8192
# Compiled code does not release the GIL by itself, so a growing table lets other threads run after this many slots.
_UNINTERRUPTED_SLOTS = 512

# SipHash takes keys shorter than this. The interpreter is too slow for it.
_SIPHASH_BYTES_END = 0 if __file__.endswith((".py", ".pyc")) else 512
_WORD_MASK = 0xFFFF_FFFF_FFFF_FFFF
_SIP_0, _SIP_1, _SIP_2, _SIP_3 = Struct(">4Q").unpack(b"somepseudorandomlygeneratedbytes")
_unpack_words = Struct("<QQ").unpack_from


class KeyTable:
    """Keys are given as a range of `data`. `secret` must be random.

    From `first_offset` on, `compare` may only be asked about records that were put.

    The table grows with its keys. It stays within `memory_bytes` while `count` does not exceed `keys_max`."""

    def __init__(self, memory_bytes: int, secret: bytes, first_offset: int) -> None:
        assert len(secret) == SECRET_BYTES
        self._secret = secret
        self._secret_low, self._secret_high = _unpack_words(secret)
        self._planned_slots = slots = min(max(memory_bytes // _SLOT_BYTES, 2), _SLOTS_MAX)
        self.keys_max = slots * 9 // 10
        self.count = 0
        self._replaced = memoryview(mmap(-1, slots * _SLOT_BYTES // _BITS_DIVISOR, MAP_PRIVATE))
        self._first_offset, self._bit_count = first_offset, 8 * len(self._replaced)
        while slots > _FIRST_SLOTS_MAX:
            slots //= _GROWTH
        self._allocate(slots)

    @property
    def size_bytes(self) -> int:
        return len(self._pages)

    def put(self, data: bytes, start: int, end: int, offset: int) -> None:
        low, high = self._digest(data, start, end)
        at = self._find(low, high)
        stored = self._words[at + 2]
        if not stored:
            if self.count >= self._count_max:
                self._grow()
                at = self._find(low, high)
            self._words[at], self._words[at + 1] = low, high
            self.count += 1
        elif 0 <= (bit := stored - 1 - self._first_offset) < self._bit_count:
            self._replaced[bit >> 3] |= 1 << (bit & 7)
        self._words[at + 2] = offset + 1

    def compare(self, data: bytes, start: int, end: int, offset: int) -> int:
        """Returns 1 if the key has a later offset than `offset`, 0 if it has that one, and otherwise -1."""
        if 0 <= (bit := offset - self._first_offset) < self._bit_count:
            return self._replaced[bit >> 3] >> (bit & 7) & 1
        low, high = self._digest(data, start, end)
        stored = self._words[self._find(low, high) + 2]
        return (stored - 1 > offset) - (stored - 1 < offset)

    def _digest(self, data: bytes, start: int, end: int) -> tuple[int, int]:
        if end - start < _SIPHASH_BYTES_END:
            return siphash(data, start, end, self._secret_low, self._secret_high)
        low, high = _unpack_words(blake2b(self._secret + data[start:end]).digest())
        return low, high

    def _find(self, low: int, high: int) -> int:
        """Returns the first word of the slot that has this digest, or of the free one that would get it."""
        at = 3 * ((high >> 32) * self._slots >> 32)
        while self._words[at + 2] and (self._words[at] != low or self._words[at + 1] != high):
            at += 3
            if at == self._word_count:
                at = 0
        return at

    def _allocate(self, slots: int) -> None:
        """Pages take no memory until they are written."""
        self._pages = mmap(-1, slots * _SLOT_BYTES, MAP_PRIVATE)
        self._words = memoryview(self._pages).cast("Q")
        self._slots, self._word_count = slots, 3 * slots
        self._count_max = self.keys_max if slots == self._planned_slots else slots * 3 // 4

    def _grow(self) -> None:
        """Homes have the order of their digests. So the new slots fill in the order in which the old ones are freed."""
        pages, words, slots = self._pages, self._words, self._slots
        is_last_step = slots < self._planned_slots < 2 * _GROWTH * slots
        self._allocate(self._planned_slots if is_last_step else _GROWTH * slots)
        for slot in range(slots):
            if stored := words[3 * slot + 2]:
                low, high = words[3 * slot], words[3 * slot + 1]
                at = self._find(low, high)
                self._words[at], self._words[at + 1], self._words[at + 2] = low, high, stored
            if not (slot + 1) % _UNINTERRUPTED_SLOTS:
                let_other_threads_run()
                if not (slot + 1) % _FREED_SLOTS:
                    pages.madvise(MADV_DONTNEED, (slot + 1 - _FREED_SLOTS) * _SLOT_BYTES, _FREED_SLOTS * _SLOT_BYTES)


def siphash(data: bytes, start: int, end: int, key_low: int, key_high: int) -> tuple[int, int]:
    """SipHash-2-4 of `data[start:end]`, with a result of 128 bits. Key and result are two little-endian words."""
    a, b, c, d = key_low ^ _SIP_0, key_high ^ _SIP_1 ^ 0xEE, key_low ^ _SIP_2, key_high ^ _SIP_3
    at = start
    while at <= end:
        if at + 8 <= end:
            low, high = _uint32(data, at), _uint32(data, at + 4)
            word = low | high << 32
        else:  # the last word has the remaining bytes, and the length in its highest byte
            word = (end - start) & 255
            word <<= 56
            for index in range(end - at):
                low = data[at + index]
                word |= low << 8 * index
        a, b, c, d = _mix(a, b, c, d ^ word, 2)
        a ^= word
        at += 8
    a, b, c, d = _mix(a, b, c ^ 0xEE, d, 4)
    low = a ^ b ^ c ^ d
    a, b, c, d = _mix(a, b ^ 0xDD, c, d, 4)
    return low, a ^ b ^ c ^ d


def _uint32(data: bytes, at: int) -> int:
    last = data[at + 3]
    return data[at] | data[at + 1] << 8 | data[at + 2] << 16 | last << 24


def _mix(a: int, b: int, c: int, d: int, rounds: int) -> tuple[int, int, int, int]:
    for _ in range(rounds):
        a, c = (a + b) & _WORD_MASK, (c + d) & _WORD_MASK
        b, d = _rotated(b, 13) ^ a, _rotated(d, 16) ^ c
        a, c = (_rotated(a, 32) + d) & _WORD_MASK, (c + b) & _WORD_MASK
        b, d = _rotated(b, 17) ^ c, _rotated(d, 21) ^ a
        c = _rotated(c, 32)
    return a, b, c, d


def _rotated(word: int, bits: int) -> int:
    return (word << bits | word >> 64 - bits) & _WORD_MASK
