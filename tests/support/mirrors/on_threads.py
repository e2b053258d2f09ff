"""A mirror between two `ThreadNode`s. It refreshes only at its start and on a command, so a test knows what it saw."""

import shutil
import threading

from millstream.broker.client.mirrors import describe_mirrors
from millstream.broker.extensions.backup import create_backup, restore_backup
from millstream.broker.wire.mirror_commands import DeleteMirror, SyncMirror
from support.mirrors import NAME, Mirrored, end_offsets
from support.waiting import DEADLINE_S, wait_until


class TopicMirror(Mirrored):
    """The mirror of `node` for one topic, and for the groups that begin with its name."""

    def __init__(self, other, node, topic):
        super().__init__(other.bootstrap, node.bootstrap)
        self._node, self._topic = node, topic
        self._other_threads = set(threading.enumerate())

    def __enter__(self):
        return self

    def __exit__(self, *failure):
        self.end()

    def begin(self, **settings):
        usual = {"mirror_metadata_refresh_interval_ms": "3600000", "groups_include": f"{self._topic}.*"}
        outcome = self.create(self._topic, **usual | settings)
        self.wait(lambda status: status.refreshed_ms, "the first refresh")
        return outcome

    def follow(self, **settings):
        self.begin(**settings)
        self.wait_until_readable(self._topic)

    def status(self):
        """Tests poll it, and a new connection costs more than the request."""
        [found] = describe_mirrors(self._node.client, NAME)
        return found

    def wait_until_readable(self, topic):
        [end] = end_offsets(self.source, topic)
        wait_until(lambda: [(each.state, each.end_offset) for each in self.partitions(topic)] == [("MIRRORING", end)])
        wait_until(lambda: self._node.end_offset(topic) == end)

    def sync(self):
        return self.send(SyncMirror(NAME))

    def remarks(self):
        return " ".join(each.why for each in self.status().skipped)

    def failure(self):
        """Waits until the copy has failed, and returns the reason."""
        [partition] = self.wait_for_partitions(self._topic, "FAILED")
        return self.status().topics[0].reason or partition.reason

    def end(self):
        for status in describe_mirrors(self._node.client):
            if status.topics and status.settings.get("mirror.direction") != "out":
                self.stop("failover", self._topic)
                wait_until(lambda: self.status().topics[0].state == "STOPPED")
            self.send(DeleteMirror(NAME))
        # The deletion does not wait for the threads. Their last requests must not reach the next test.
        for thread in set(threading.enumerate()) - self._other_threads:
            if thread.name.startswith(f"mirror-{NAME}") and thread.is_alive():
                thread.join(DEADLINE_S)


def back_up(node, name="backup"):
    create_backup(str(node.data), str(node.directory / name))


def restore(node, name="backup", **options):
    node.stop()
    shutil.rmtree(node.data)
    restore_backup(str(node.directory / name), str(node.data), **options)
    node.start()
