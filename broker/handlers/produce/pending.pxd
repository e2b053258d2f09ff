# The C types of pending.py.
cimport cython

cdef int ACKS_ALL
cdef object _bind

cdef class PendingProduce:
    cdef readonly object services
    cdef readonly int acks, version
    cdef readonly Py_ssize_t unappended
    cdef Py_ssize_t outstanding
    cdef object has_transactional_id, timeout_ms
    cdef list isr_states

    cpdef complete(self)
    cdef wait_for(self, place, partition, end_offset)
    cpdef end_appends(self)
    cdef _isr_state_ended(self, place, state, end_offset)
    cdef _wait_ended(self)
