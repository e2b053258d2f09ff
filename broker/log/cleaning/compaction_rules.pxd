# The C types of compaction_rules.py. Timestamps stay Python's integers, because their sums can exceed 64 bits.
cimport cython
from libc.stdint cimport int64_t

from millstream.protocol.records.filtering cimport BatchCursor
from millstream.protocol.records.key_table cimport KeyTable

@cython.locals(offsets=KeyTable)
cpdef bint map_batches(BatchCursor batch, rules, transactions, int64_t first_dirty_offset) except -1

@cython.locals(cleaned=bytes, kept=list, is_changed=bint)
cpdef tuple clean_batches(BatchCursor batch, rules, transactions, int64_t end_offset, indexes, int64_t position)

@cython.locals(kept_count=int64_t, old_horizon_ms=object, horizon_ms=object)
cdef bytes _clean_batch(BatchCursor batch, rules, transactions)

cdef bytes _without_records(BatchCursor batch, rules)

cdef bint _is_needed(BatchCursor batch, rules) except -1

cdef bint _has_producer_state(BatchCursor batch, rules) except -1
