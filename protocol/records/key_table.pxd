# The C types of key_table.py.
cimport cython
from libc.stdint cimport int64_t, uint64_t

cdef int64_t _SLOT_BYTES, _GROWTH, _FREED_SLOTS, _UNINTERRUPTED_SLOTS, _SIPHASH_BYTES_END
cdef uint64_t _WORD_MASK, _SIP_0, _SIP_1, _SIP_2, _SIP_3

@cython.final
cdef class KeyTable:
    cdef readonly int64_t count, keys_max
    cdef bytes _secret
    cdef uint64_t _secret_low, _secret_high
    cdef int64_t _planned_slots, _slots, _word_count, _count_max, _first_offset, _bit_count
    cdef unsigned char[::1] _replaced
    cdef object _pages
    cdef unsigned long long[::1] _words

    @cython.locals(low=uint64_t, high=uint64_t, at=int64_t, stored=int64_t, bit=int64_t)
    cpdef void put(self, bytes data, int64_t start, int64_t end, int64_t offset) except *

    @cython.locals(low=uint64_t, high=uint64_t, stored=int64_t, bit=int64_t)
    cpdef int compare(self, bytes data, int64_t start, int64_t end, int64_t offset) except -2

    @cython.locals(low=uint64_t, high=uint64_t)
    cdef (uint64_t, uint64_t) _digest(self, bytes data, int64_t start, int64_t end)

    @cython.locals(at=int64_t)
    cdef int64_t _find(self, uint64_t low, uint64_t high) except -1

    cdef _allocate(self, int64_t slots)

    @cython.locals(
        words="unsigned long long[::1]", slots=int64_t, slot=int64_t, stored=uint64_t, low=uint64_t, high=uint64_t,
        at=int64_t,
    )
    cdef _grow(self)

@cython.locals(
    a=uint64_t, b=uint64_t, c=uint64_t, d=uint64_t, word=uint64_t, low=uint64_t, high=uint64_t, at=uint64_t,
    index=uint64_t,
)
cpdef (uint64_t, uint64_t) siphash(bytes data, uint64_t start, uint64_t end, uint64_t key_low, uint64_t key_high)

@cython.locals(last=uint64_t)
cdef int64_t _uint32(bytes data, uint64_t at) except -1

@cython.locals(_=int)
cdef (uint64_t, uint64_t, uint64_t, uint64_t) _mix(
    uint64_t a, uint64_t b, uint64_t c, uint64_t d, int rounds
) noexcept

cdef uint64_t _rotated(uint64_t word, int bits) noexcept
