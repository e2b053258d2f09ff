"""What a renamed site has sent under its former names.

Their tables at the centre say it exactly. The site's own progress can be a second behind, and a clone does not know
what its original has sent. But a clone often has a new user, who may not read those tables. It then goes on from its
own progress if that had reached the end of the partition at the renaming, and otherwise waits.

A missing table means what it means under the present name: the centre has none of those records, as after its restore.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from millstream.broker.client.client import Client
from millstream.broker.client.errors import UnknownTopic, ignoring
from millstream.broker.client.sites import SITE_TOPIC
from millstream.broker.extensions.mirrors.outgoing.site_table import PartitionKey, SiteTable, Stretch
from millstream.protocol import ErrorCode, KafkaError


class FormerNames:
    """Reads the tables at its first use. `fence` ends the rounds that are still under way under a name."""

    def __init__(self, names: Sequence[str], cluster_id: str, target: Client, fence: Callable[[str], object]) -> None:
        self._unread = list(names)
        self._cluster_id, self._target, self._fence = cluster_id, target, fence
        self._tables: list[SiteTable] = []
        # Whether the centre shows all tables that it has, with all their entries.
        self.is_complete = True
        # The topics of those that the site's user may not read.
        self.hidden: list[str] = []

    def stretches(self, key: PartitionKey) -> dict[str, Stretch]:
        """Raises ClientError or KafkaError."""
        while self._unread:
            self._read(self._unread[-1])
            self._unread.pop()
        known = [stretch for table in self._tables for stretch in table.stretches.get(key, {}).items()]
        return dict(sorted(known, key=lambda stretch: stretch[1].end))

    def refusal(self) -> KafkaError:
        return KafkaError(
            ErrorCode.TOPIC_AUTHORIZATION_FAILED,
            "it had unsent records when the mirror was renamed, and they may have arrived under the former name. To "
            f"find out, the site's user needs the permission READ for {', '.join(self.hidden)} at the centre",
        )

    def _read(self, name: str) -> None:
        table, topic = SiteTable(name, self._cluster_id, -1), SITE_TOPIC.format(name)
        try:
            self._target.topics([topic])
            with ignoring(ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED):  # then this user has no such rounds
                self._fence(name)
            table.read_all(self._target)
        except UnknownTopic:
            pass
        except KafkaError as error:
            if error.code is not ErrorCode.TOPIC_AUTHORIZATION_FAILED:
                raise
            self.is_complete = False
            self.hidden.append(topic)
        else:
            self.is_complete &= not table.has_expired
            self._tables.append(table)
