"""The table of the ways in which a connection ends."""

from functools import reduce
from itertools import product

from millstream.broker.network.connection import NEW, TRANSITIONS, Event


def test_connection_obeys_all_events_in_any_order():
    for events in product(Event, repeat=4):
        state = reduce(lambda state, event: TRANSITIONS[event].get(state, state), (Event.CONNECT, *events), NEW)

        seen = set(events)
        serves = not seen & {Event.CLOSE, Event.END}
        accepts = serves and not seen & {Event.REFUSE, Event.CLIENT_CLOSE}
        reads = accepts and Event.STOP_READING not in seen
        drains = serves and (Event.DRAIN in seen or not accepts)
        assert (state.serves, state.accepts, state.reads, state.drains) == (serves, accepts, reads, drains), events
