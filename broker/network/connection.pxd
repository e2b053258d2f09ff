# The C types of connection.py. Every attribute of a class needs an entry.
cimport cython
from libc.stdint cimport int64_t

cdef int64_t FRAME_BYTES_MIN

@cython.final
cdef class State:
    cdef readonly bint accepts, drains, reads, serves

cdef State CLOSED, LINGERING, OPEN

@cython.final
cdef class Connection:
    cdef public object dispatch, dispatcher, encoded_client_id, listener, quotas, session
    cdef public bint is_active, is_served
    cdef readonly set written_topics
    cdef readonly State _state
    cdef readonly object _in_flight, _linger_timer, _reader, _transport, _unsent, _waiting
    cdef readonly bint _client_reads, _reading_paused
    cdef object _budget, _last_active_ms, _long_work, _unmuting
    cdef bint _flush_scheduled, _is_counting, _is_encrypted, _is_postponed
    cdef int64_t _free_bytes_max, _sent_parts, _waiting_bytes
    cdef int64_t _muted_since_ms, _received_bytes, _requests, _sent_bytes, _throttled_ms

    @cython.locals(end=int64_t)
    cpdef data_received(self, bytes data)

    cdef _transition(self, event)
    cdef _linger(self)
    cdef _abandon_waits(self)
    cdef bint _may_start(self, data, start) except -1
    cdef _start_waiting(self)
    cdef _send_part(self, pieces)
    cdef _close_unreadable(self, error)
    cpdef pause_or_resume_reading(self)
    cpdef response_ready(self)
    cpdef add_pending(self, pending)
    cpdef send_short(self, pending, frame)
    cpdef close(self)
    cpdef count(self, int64_t requests, int64_t received_bytes, int64_t sent_bytes)
