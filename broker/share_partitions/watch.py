"""Adds a partition to the news of a share session when it may have records for the member."""

from __future__ import annotations

from millstream.broker.fetching import News
from millstream.broker.share_partitions.share_partition import SharePartition
from millstream.protocol import TopicIdPartition


class ShareWatch:
    """Waits for one change: the log grows, records become free, or the share partition closes. Implements `Watcher`."""

    __slots__ = ("_key", "_news", "has_changed", "share_partition")

    def __init__(self, share_partition: SharePartition, key: TopicIdPartition, news: News[TopicIdPartition]) -> None:
        self.share_partition = share_partition
        self.has_changed = False
        self._key = key
        self._news = news
        share_partition.partition.readers.watch(self)
        share_partition.subscribe(self._on_free)

    @property
    def is_waiting(self) -> bool:
        return self._news.on_added is not None

    def partition_changed(self) -> None:
        self.stop()
        self.has_changed = True
        self._news.add(self._key)

    def _on_free(self, _: SharePartition) -> None:
        self.partition_changed()

    def stop(self) -> None:
        self.share_partition.partition.readers.unwatch(self)
        self.share_partition.unsubscribe(self._on_free)
