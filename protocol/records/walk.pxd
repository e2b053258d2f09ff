# The C types of walk.py. Positions have 64 bits on every platform, so adding a length of 31 bits cannot overflow.
cimport cython
from libc.stdint cimport int64_t, uint64_t

ctypedef const unsigned char[::1] View

ctypedef fused Bytes:
    bytes
    View

cdef uint64_t _NULL
cdef int _VARINT_BITS, _VARLONG_BITS
cdef uint64_t _VARINT_MASK, _VARLONG_MASK
cdef int64_t _UNINTERRUPTED_BYTES

@cython.locals(whole=bytes, view=View)
cpdef tuple walk_records(data, int64_t start, int64_t end, int64_t count, int64_t headers_max)

@cython.locals(
    low=int64_t, high=int64_t, null_keys=int64_t, pause_at=int64_t, index=int64_t, end=int64_t, delta=int64_t,
    size=uint64_t, timestamp=uint64_t, previous_timestamp=uint64_t, offset=uint64_t, key=uint64_t, value=uint64_t,
    number=uint64_t, headers=int64_t,
)
cdef tuple _walk(Bytes data, int64_t at, int64_t end_of_batch, int64_t count, int64_t headers_max)

@cython.locals(zigzag=uint64_t, shift=int, byte=uint64_t)
cdef (uint64_t, int64_t) _read_zigzag(Bytes data, int64_t at, int bits)

@cython.locals(half=int64_t)
cdef int64_t _signed(uint64_t zigzag) noexcept
