"""Sends clients to other nodes while this one cannot know the leaders: it is cut off, or its disk hangs.

Clients ask for leaders and producer ids on a connection that is open already. One that is only connected to this node
would ask it for ever. So its connection is closed, and it chooses another broker.

A closed connection is also the only way to tell aiokafka that it asks a former leader for offsets.
"""

from __future__ import annotations

from millstream.broker.handler_support import Services
from millstream.broker.metadata import NO_LEADER
from millstream.broker.network.request import CloseConnection, Session

# A connection is closed when its client has kept asking for leaders for this long. sarama gives up after 750 ms.
SEARCH_MS_MAX = 700
# Clients that lack a leader ask every second or two. After this pause, a client has found it elsewhere.
PAUSE_MS_MAX = 4000
# How often a client may ask a former leader for the offsets of a partition. aiokafka asks ten times a second.
MISDIRECTED_MAX = 5


def require_current_leaders(services: Services, session: Session, *, is_search: bool) -> None:
    """Raises CloseConnection. `is_search`: the client asks for leaders or coordinators, not only for the brokers."""
    if services.state.status.has_old_metadata:
        raise CloseConnection("the disk of this node hangs or is full, and its metadata is outdated")
    if is_search:
        turn_away_if_cut_off(services, session, wanted="leaders", after_ms=SEARCH_MS_MAX)


def turn_away_if_cut_off(services: Services, session: Session, *, wanted: str, after_ms: int = 0) -> None:
    """Raises CloseConnection if this node is cut off, and other nodes may have what the client keeps asking for.

    The first request gets its response. Otherwise franz-go concludes that it must log in, and fails its records."""
    if not services.state.is_cut_off or session.is_internal:
        return
    now_ms, is_repeated = services.clock.monotonic_ms(), session.search_ms is not None
    first_ms, last_ms = session.search_ms or (now_ms, now_ms)
    if now_ms - last_ms > PAUSE_MS_MAX:
        first_ms = now_ms
    session.search_ms = (first_ms, now_ms)
    if is_repeated and now_ms - first_ms >= after_ms and _others_may_have_controller(services):
        raise CloseConnection(f"this node is cut off, so the client must ask another one for {wanted}")


def turn_away_if_misdirected(services: Services, session: Session, topic: str, index: int) -> None:
    """For a ListOffsets that gets NOT_LEADER_OR_FOLLOWER. Raises CloseConnection if the client ignores that error."""
    found = services.metadata.image.partition(topic, index)
    if found is None or found.leader in (NO_LEADER, services.node_id):
        return
    if session.is_internal or not session.software.keeps_asking_former_leader_for_offsets:
        return
    asked = topic, index, found.leader_epoch
    count = session.misdirected[1] + 1 if session.misdirected and session.misdirected[0] == asked else 1
    session.misdirected = asked, count
    if count > MISDIRECTED_MAX:
        session.activity.is_final = True  # the client recovers by itself, and the reason names a topic
        raise CloseConnection(f"it keeps asking for the offsets of {topic}-{index}, which node {found.leader} leads")


def _others_may_have_controller(services: Services) -> bool:
    voters = services.quorum.configuration.voters
    return 2 * len(set(voters) - services.quorum.watch.lost - {services.node_id}) > len(voters)
