"""A centre with its sites as real processes, a drawn life of that fleet, and a model of what must follow from it.

Each record has a value of its own. The model knows the history of each site's disk, and which records an event may
have destroyed. Whenever the fleet has settled, these rules hold:

- The centre has no record twice.
- It has every record of a site's history, unless an event has excused that record, and the site has deleted it.
- LOST counts the records of the history that the centre lacks. The exception is a disk that was cloned or restored,
  and has deleted such records, or those of a former centre: it cannot compare them with what the centre
  has at their offsets.
- A new mirror needs a moment to store where it begins. So it need not count what is deleted before the fleet settles.
"""

import random
import shutil
import socket
import threading
from collections import Counter
from contextlib import ExitStack, closing, suppress
from copy import deepcopy
from itertools import count

from millstream.broker.client.comparing import Log
from millstream.broker.client.configs import Alterations, alter_configs
from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.mirrors import describe_mirror, sync_mirror
from millstream.broker.client.offsets import end_offsets, first_offsets
from millstream.broker.client.records import delete_records
from millstream.broker.client.topics import create_topic
from millstream.broker.wire.requests import produce_request
from millstream.protocol import ApiKey
from millstream.protocol.api_keys import PrivateApiKey
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.messages.produce import ACKS_ALL, ProduceResponse
from millstream.protocol.records import Record, build_batch
from support.mirrors import QUICK, connected
from support.mirrors.proxy import Proxied, proxy_listeners, without_rounds
from support.processes.broker_process import BrokerProcess
from support.processes.ports import free_ports
from support.thread_node import NOW_MS
from support.waiting import DEADLINE_S, wait_until

TOPIC = "readings"
PARTITIONS = [(TOPIC, 0), (TOPIC, 1)]
SITES_MAX = 3
NODE = {"transaction.state.log.num.partitions": "1", "log.retention.check.interval.ms": "100"}
WRITING = (PrivateApiKey.WRITE_ROUND, ApiKey.PRODUCE, ApiKey.ADD_PARTITIONS_TO_TXN, ApiKey.END_TXN)
FATES = ("lost", "unanswered", "late", "twice")


class Link(Proxied):
    """The way of all sites to the centre. Without `has_rounds`, the centre looks like any other Kafka cluster."""

    def __init__(self, direct, port, node_port, has_rounds):
        super().__init__(direct, port, node_port)
        self._node_port, self._lock = node_port, threading.Lock()
        self.is_down = False
        # The coming faults: how many requests pass first, whether only writes count, and what happens to the next one.
        self.faults = []
        # Requests that are under way, each with the number of writes that overtake it.
        self.late = []
        if not has_rounds:
            self.changes[ApiKey.API_VERSIONS] = without_rounds

    def on_request(self, connection, request):
        if self.is_down:
            raise ConnectionResetError
        fate, arriving = self._fate_of(request)
        for late in arriving:
            self._deliver(late)
        if fate in ("unanswered", "twice"):
            self._deliver(request)
        if fate in ("lost", "unanswered", "late"):
            raise ConnectionResetError
        super().on_request(connection, request)

    def heal(self):
        with self._lock:
            late, self.late, self.faults, self.is_down = self.late, [], [], False
        for _, request in late:
            self._deliver(request)

    def _fate_of(self, request):
        """Also returns the late requests that arrive before this one."""
        is_write, fate = int.from_bytes(request[:2]) in WRITING, ""
        with self._lock:
            arriving = [late for overtaking, late in self.late if is_write and not overtaking]
            if is_write:
                self.late = [(overtaking - 1, late) for overtaking, late in self.late if overtaking]
            if self.faults and (is_write or not self.faults[0][1]):
                passing, only_writes, coming = self.faults.pop(0)
                if passing:
                    self.faults.insert(0, (passing - 1, only_writes, coming))
                else:
                    fate = coming
            if fate == "late":
                self.late.append((len(request) % 4, request))
        return fate, arriving

    def _deliver(self, request):
        with suppress(OSError), socket.create_connection(("127.0.0.1", self._node_port), DEADLINE_S) as centre:
            centre.sendall(len(request).to_bytes(4) + request)
            centre.recv(1)


class Disk:
    """What the model knows of a site's disk."""

    def __init__(self):
        # The values of each partition, by offset.
        self.history = {partition: [] for partition in PARTITIONS}
        # Whether another copy of the disk has written other records at the same offsets.
        self.has_forked = False
        self.is_new, self.deleted_while_new = True, set()


class Site:
    def __init__(self, directory, name):
        self.name, self.file = name, directory / "site.yaml"
        self.node = BrokerProcess(directory, NODE | {"setup.file": str(self.file)})
        self.disk = Disk()
        # The model of the disk that `image` is a copy of.
        self.image, self.imaged_disk = directory / "image", None

    def start(self, centre, accepted_id):
        settings = {**QUICK, "linger.ms": "0"} | ({"mirror.target.cluster.id": accepted_id} if accepted_id else {})
        entry = {"to": centre, "merge": "true", "topics": TOPIC, "settings": settings}
        self.file.write_text(
            f"topics: {{{TOPIC}: {{partitions: {len(PARTITIONS)}}}}}\nmirrors: {{{self.name}: {entry}}}\n"
        )
        self.node.start()

    def status(self):
        with connected(self.node.bootstrap) as client:
            return describe_mirror(client, self.name)

    def store_progress(self):
        with connected(self.node.bootstrap) as client:
            wait_until(lambda: not sync_mirror(client, self.name).refusals)

    def kept(self):
        with connected(self.node.bootstrap) as client:
            starts = first_offsets(client, PARTITIONS)
        return {value for partition, values in self.disk.history.items() for value in values[starts[partition] :]}


class Fleet(ExitStack):
    def __init__(self, directory, seed, *, has_rounds=True):
        super().__init__()
        self._directory, self._random, self._numbers = directory, random.Random(seed), count()
        self.sites, self.events = [], []
        port, inner, outer = free_ports(3)
        self._centre = BrokerProcess(self._folder(), NODE | proxy_listeners(port, inner, outer), port=port)
        self._link = self.enter_context(closing(Link(self._centre.bootstrap, outer, inner, has_rounds)))
        self._backup, self._accepted_id = directory / "backup", ""
        # Records that the centre may lack for ever, and those that a former centre got, which nobody counts as lost.
        self._excused, self._at_former_centre = set(), set()
        # Only a transaction that crosses the link, or whose centre fails, leaves aborted records.
        self._has_aborted = not has_rounds

    def __enter__(self):
        self.enter_context(self._centre)
        self._create_topic()
        self._add_site(f"shop-{next(self._numbers)}")
        return self

    def live(self, events):
        """Each event follows new records and faults of the link, so that it meets rounds that are under way."""
        for event in events:
            site = self._random.choice(self.sites)
            self.events.append(f"{event} {site.name}")
            self._link.faults += [self._fault() for _ in range(self._random.randint(0, 2))]
            self._write(site)
            getattr(self, event)(site)
            self._write(self._random.choice(self.sites))
        self.settle()

    def draw(self, length):
        return self._random.choices(EVENTS, k=length)

    # --- events of a site ---

    def outage(self, site):
        self._link.is_down = not self._link.is_down

    def kill(self, site):
        site.node.kill()
        self._start(site)

    def rename(self, site):
        # A site does not learn what a clone has sent under another name, nor what it will send itself under the next.
        if any(other is not site and self._share_records(site, other) for other in self.sites):
            self._part_ways()
        site.node.kill()
        site.name, site.imaged_disk = f"shop-{next(self._numbers)}", None
        self._start(site)

    def clone(self, site):
        """The clone has the same name at first."""
        if len(self.sites) < SITES_MAX:
            site.node.kill()
            self._add_site(site.name, site)
            self._start(site)

    def take_image(self, site):
        site.node.kill()
        _copy(site.node.data_directory, site.image)
        site.imaged_disk = deepcopy(site.disk)
        self._start(site)

    def restore_image(self, site):
        if site.imaged_disk is None:
            self.take_image(site)
            self._write(site)
            self.settle()
        site.node.kill()
        _copy(site.image, site.node.data_directory)
        site.disk = deepcopy(site.imaged_disk)
        site.disk.has_forked = True
        self._start(site)

    def replace_disk(self, site):
        site.node.kill()
        shutil.rmtree(site.node.data_directory)
        site.disk, site.imaged_disk = Disk(), None
        self._start(site)

    def expire(self, site):
        """From now on, retention.ms deletes every record that it may."""
        with connected(site.node.bootstrap) as client:
            alter_configs(
                client, ResourceType.TOPIC, TOPIC, Alterations(set={"retention.ms": "1"}), validate_only=False
            )

    def run_out_of_space(self, site):
        """As retention.bytes, this also deletes unsent records."""
        partition = self._random.choice(PARTITIONS)
        values = site.disk.history[partition]
        with connected(site.node.bootstrap) as client:
            delete_records(client, {partition: len(values)})
        self._excused.update(values)
        if site.disk.is_new:
            site.disk.deleted_while_new.update(values)

    # --- events of the centre ---

    def kill_centre(self, _):
        self._stop_centre()
        self._centre.start()

    def back_up_centre(self, _):
        self._stop_centre()
        _copy(self._centre.data_directory, self._backup)
        self._centre.start()

    def restore_centre(self, site):
        if not self._backup.exists():
            self.back_up_centre(site)
            self._write(site)
            self.settle()
        self._stop_centre()
        self._excused.update(value for each in self.sites for values in each.disk.history.values() for value in values)
        _copy(self._backup, self._centre.data_directory)
        self._centre.start()

    def replace_centre(self, _):
        """The sites send nothing to the new cluster until their file names it."""
        self.settle()
        for site in self.sites:
            site.store_progress()  # as it would in the time that an operator needs
        self._at_former_centre.update(self._stored())
        self._stop_centre()
        shutil.rmtree(self._centre.data_directory)
        shutil.rmtree(self._backup, ignore_errors=True)
        self._centre.start()
        self._create_topic()
        for site in self.sites:
            self._write(site)
            wait_until(lambda site=site: "sends only to cluster" in site.status().fault, self._story())
        assert not self._stored(), self._story()
        with connected(self._centre.bootstrap) as client:
            self._accepted_id = client.metadata([]).cluster_id
        for site in self.sites:
            site.imaged_disk = None
            self.kill(site)
            # An image from before this moment would repeat its records under another name, as the manual says.
            wait_until(lambda site=site: site.status().source_cluster_id == self._accepted_id, self._story())

    # --- the rules ---

    def settle(self, _=None):
        self._link.heal()
        problems = []

        def is_settled():
            problems[:] = self._problems()
            return not problems

        try:
            wait_until(is_settled)
        except AssertionError as error:
            raise AssertionError(f"{problems or error}: {self._story()}") from None
        for site in self.sites:
            site.disk.is_new = False

    def _problems(self):
        """What may still heal. A repeated record never does."""
        statuses = [site.status() for site in self.sites]
        arrived = Counter(self._stored(read_committed=self._has_aborted))
        assert not [value for value, times in arrived.items() if times > 1], "the centre has records twice"
        for site, status in zip(self.sites, statuses, strict=True):
            partitions = {(topic.name, each.partition): each for topic in status.topics for each in topic.partitions}
            if [partitions[each].lag for each in PARTITIONS if each in partitions] != [0] * len(PARTITIONS):
                yield f"{site.name} has a backlog: {status}"
                continue
            kept = site.kept()
            if missing := kept - arrived.keys():
                yield f"{site.name} does not send {sorted(missing)}"
            for partition, values in site.disk.history.items():
                lacking = set(values) - arrived.keys() - self._at_former_centre
                lost = partitions[partition].lost_records
                if lacking - self._excused:
                    yield f"{site.name} has dropped {sorted(lacking - self._excused)}"
                deleted = set(values) - kept
                is_comparable = not site.disk.has_forked or deleted.isdisjoint(self._excused | self._at_former_centre)
                if is_comparable and not len(lacking - site.disk.deleted_while_new) <= lost <= len(lacking):
                    yield f"{site.name} counts {lost} lost records of {partition}, instead of {sorted(lacking)}"

    def _stored(self, read_committed=True):
        with connected(self._centre.bootstrap) as client:
            ends = {partition: Log(client, partition).end() for partition in PARTITIONS}
            progress = Progress(dict.fromkeys(PARTITIONS, 0), ends, read_committed)
            return [record.value for _, records in consume(client, progress) for record in records]

    def _story(self):
        return f"after {', '.join(self.events)}"

    # --- helpers ---

    def _fault(self):
        only_writes = self._random.random() < 0.7
        return self._random.randint(0, 3 if only_writes else 15), only_writes, self._random.choice(FATES)

    def _write(self, site):
        with connected(site.node.bootstrap) as client:
            for _ in range(self._random.randint(1, 3)):
                partition = self._random.choice(PARTITIONS)
                numbers = [next(self._numbers) for _ in range(self._random.randint(1, 4))]
                records = [
                    Record(at, NOW_MS + each, b"%d" % (each % 5), b"%d" % each) for at, each in enumerate(numbers)
                ]
                request = produce_request(
                    {partition: build_batch(records)}, acks=ACKS_ALL, timeout_ms=client.timeout_ms
                )
                assert end_offsets(client, [partition])[partition] == len(site.disk.history[partition])
                response = client.leader(*partition).send(request, ProduceResponse, max_version=11)
                assert not response.responses[0].partition_responses[0].error_code
                site.disk.history[partition] += [record.value for record in records]

    def _part_ways(self):
        """Before clones get different names, the centre has their common records for good, and they have none left."""
        self.settle()
        shutil.rmtree(self._backup, ignore_errors=True)
        for site in self.sites:
            site.imaged_disk = None
            with connected(site.node.bootstrap) as client:
                delete_records(client, {partition: len(values) for partition, values in site.disk.history.items()})

    def _share_records(self, site, other):
        return any(set(site.disk.history[each]) & set(other.disk.history[each]) for each in PARTITIONS)

    def _add_site(self, name, original=None):
        site = Site(self._folder(), name)
        if original is not None:
            _copy(original.node.data_directory, site.node.data_directory)
            original.disk.has_forked = True
            site.disk = deepcopy(original.disk)
        self._start(site)
        self.callback(lambda: site.node.is_running and site.node.kill())
        self.sites.append(site)

    def _start(self, site):
        site.start(self._link.bootstrap, self._accepted_id)

    def _stop_centre(self):
        self._centre.kill()
        self._link.late.clear()  # their connections have ended
        self._has_aborted = True

    def _create_topic(self):
        with connected(self._centre.bootstrap) as client:
            create_topic(client, TOPIC, partitions=len(PARTITIONS))

    def _folder(self):
        folder = self._directory / f"node-{next(self._numbers)}"
        folder.mkdir()
        return folder


SITE_EVENTS = ["outage", "kill", "rename", "clone", "take_image", "restore_image", "replace_disk", "expire"]
EVENTS = [
    *SITE_EVENTS,
    "run_out_of_space",
    "kill_centre",
    "back_up_centre",
    "restore_centre",
    "replace_centre",
    "settle",
]


def _copy(directory, copy):
    shutil.rmtree(copy, ignore_errors=True)
    shutil.copytree(directory, copy, ignore=shutil.ignore_patterns("*.sock*"))
