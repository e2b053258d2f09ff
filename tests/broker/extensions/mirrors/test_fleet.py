"""A centre with logins and its sites: what flows down, what it sees of them, and how it removes one."""

import io
import json
import re
import urllib.request
from contextlib import contextmanager

import msgspec
import pytest
import trustme
from support.processes.health import warnings_of
from support.processes.ports import free_ports
from support.processes.secure_broker import write_certificate
from support.thread_node import NOW_MS, ThreadNode
from support.waiting import wait_until

from millstream import __version__
from millstream.broker.client.acls import EVERYTHING, describe_acls
from millstream.broker.client.errors import check
from millstream.broker.client.mirrors import MirrorStatus, Totals, describe_mirror, describe_mirrors
from millstream.broker.client.offsets import commit_offsets, committed_offsets
from millstream.broker.client.quotas import describe_quotas
from millstream.broker.client.registry import RegistryClient, RegistryRefused
from millstream.broker.client.sites import SENDER_KEY, SITE_TOPIC, Sender, SiteReport, SiteState, list_sites
from millstream.broker.client.topics import delete_topic
from millstream.broker.client.users import describe_users
from millstream.broker.extensions.mirrors.faults import unmatched_patterns
from millstream.broker.extensions.mirrors.outgoing import site_table
from millstream.broker.extensions.mirrors.outgoing.reporting import report_of
from millstream.broker.operations.mirror_settings import parse_settings
from millstream.broker.operations.site_schemas import may_reach_centre
from millstream.broker.tools.cli.app import run
from millstream.broker.wire.requests import produce_request
from millstream.protocol.messages.produce import ACKS_ALL, ProduceResponse
from millstream.protocol.records import Record, build_batch

ENROLMENT = """
users: {NAME: {password: secret}}
quotas: [{user: NAME, producer_byte_rate: 1000000}]
acls:
  - {allow: "User:NAME", operations: [write], topics: [readings]}
  - {allow: "User:NAME", operations: [read, describe_configs], topics: [NAME-prices, _schemas]}
  - {allow: "User:NAME", operations: [create, read, write], topics: [mirror-site.NAME.internal]}
  - {allow: "User:NAME", operations: [write], transactional_ids: [millstream-mirror-NAME-], pattern: prefixed}
"""
QUICK = {"fetch.backoff.ms": 50, "mirror.failed.retry.max.backoff.ms": 200, "mirror.metadata.refresh.interval.ms": 300}
SCHEMA = {"schema": '"string"'}
# The ages of reports. One from the future stays fresh, however slowly a test runs.
OLD_S, FRESH_S = 3600, -1800


class Centre(ThreadNode):
    """The tests are its administrator, on a listener without logins."""

    def __init__(self, directory):
        super().__init__(directory)
        directory.mkdir()
        authority = trustme.CA()
        authority.cert_pem.write_to_path(directory / "authority.pem")
        trustme.CA().cert_pem.write_to_path(directory / "other.pem")
        write_certificate(authority.issue_cert("127.0.0.1"), directory / "centre.pem")
        port, self.admin_port = free_ports(2)
        self.for_sites = f"127.0.0.1:{port}"
        self.settings |= {
            "listeners": f"PLAINTEXT://{self.bootstrap},SASL_SSL://{self.for_sites}",
            "ssl.keystore.location": str(directory / "centre.pem"),
            "sasl.enabled.mechanisms": "SCRAM-SHA-256",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": "User:ANONYMOUS",
            "admin.port": str(self.admin_port),
        }

    def command(self, *words):
        return run([*words, "-b", self.bootstrap])

    def enrol(self, name, user=None):
        file = self.directory / "enrolment.yaml"
        file.write_text(ENROLMENT.replace("User:NAME", f"User:{user or name}").replace("NAME", name))
        assert not self.command("apply", str(file))

    def site(self, name):
        return next((site for site in list_sites(self.client) if site.name == name), None)

    def wait_for(self, name, state):
        return wait_until(lambda: (site := self.site(name)) and site.state is state and site)

    def note_sender(self, name, age_s, report):
        """Write what a site would have written at that time."""
        time_ms = self.services.clock.now_ms() - age_s * 1000
        table = SITE_TOPIC.format(name)
        self.create(table, configs={"cleanup.policy": "compact"})
        batch = build_batch(
            [Record(0, time_ms, SENDER_KEY, msgspec.json.encode(Sender("id", 1, "run", report=report)))]
        )
        request = produce_request({(table, 0): batch}, acks=ACKS_ALL, timeout_ms=self.client.timeout_ms)

        def send():
            response = self.client.leader(table, 0).send(request, ProduceResponse, max_version=11)
            check(response.responses[0].partition_responses[0].error_code, None, about=table)

        self.client.retry(send)

    def metrics(self, name):
        with urllib.request.urlopen(f"http://127.0.0.1:{self.admin_port}/metrics") as response:
            samples = re.findall(rf'^millstream_site_(\w+){{site="{name}".* (\S+)$', response.read().decode(), re.M)
        return {metric: float(value) for metric, value in samples}


@pytest.fixture(scope="module")
def centre(tmp_path_factory):
    with Centre(tmp_path_factory.mktemp("fleet") / "centre") as node:
        node.create("readings")
        yield node


@contextmanager
def running_site(directory, centre, name, *, keys=None, settings=None, of_node=None):
    login = {"sasl.mechanisms": "SCRAM-SHA-256", "sasl.username": name, "sasl.password": "secret"}
    tls = {"security.protocol": "SASL_SSL", "ssl.ca.location": str(centre.directory / "authority.pem")}
    entry = {"to": centre.for_sites, "merge": True, "topics": "readings", **(keys or {})}
    entry["settings"] = {**QUICK, "linger.ms": 0, **login, **tls, **(settings or {})}
    file = directory / "site.yaml"
    file.write_text(json.dumps({"topics": {"readings": {}}, "mirrors": {name: entry}}))
    with ThreadNode(directory / "site", {"setup.file": str(file), **(of_node or {})}) as node:
        node.set_up()
        yield node


def is_healthy(node):
    return all(warning.is_advisory for warning in warnings_of(node.bootstrap))


def has_letters(node, topic, letters):
    return node.client.with_leader([(topic, 0)]) and node.read(topic) == letters


# --- both directions ---


def test_one_entry_sends_readings_and_receives_prices_and_the_centre_sees_when_they_stop(tmp_path, centre, capfd):
    prices = "north-prices"
    centre.enrol("north")
    centre.create(prices, "ab", configs={"cleanup.policy": "compact"})
    commit_offsets(centre.client, "tills", {(prices, 0): 2})
    assert not centre.command("acls", "create", "--allow", "User:north", "--operation", "describe", "--group", "tills")
    with running_site(tmp_path, centre, "north", keys={"receive": prices}, settings={"fetch.wait.max.ms": 100}) as site:
        site.write("readings", "N")

        wait_until(lambda: has_letters(site, prices, "ab") and "N" in centre.read("readings"))
        wait_until(lambda: site.services.metadata.image.topic_configs(prices).get("cleanup.policy") == "compact")
        wait_until(lambda: centre.site("north").report == SiteReport(__version__, 0, 0, 0))
        remarks = [remark for mirror in describe_mirrors(site.client) for remark in mirror.skipped]
        assert (remarks, committed_offsets(site.client, "tills"), is_healthy(site)) == ([], {}, True)

        delete_topic(centre.client, prices)
        centre.create(prices, "c")

        centre.wait_for("north", SiteState.FAILING)
        capfd.readouterr()
        assert not centre.command("mirrors", "status", "north")
        assert f"Problem: from-centre: {prices}: the topic was deleted at the source" in capfd.readouterr().out
        assert (centre.metrics("north")["failing_mirrors"], is_healthy(centre)) == (1, True)


def test_renamed_site_with_a_new_user_keeps_what_it_receives(tmp_path, centre):
    entry = {"keys": {"receive": "east-prices"}, "settings": {"fetch.wait.max.ms": 100}}
    for name in ("east", "west"):
        centre.enrol(name)
    reading = ["--operation", "read", "--operation", "describe-configs", "--topic", "east-prices"]
    assert not centre.command("acls", "create", "--allow", "User:west", *reading)
    centre.create("east-prices", "a")
    with running_site(tmp_path, centre, "east", **entry) as site:
        site.write("readings", "E")
        wait_until(lambda: has_letters(site, "east-prices", "a"))
        wait_until(lambda: not run(["mirrors", "sync", "east", "-b", site.bootstrap]))
        assert any(sent.progress.offset for sent in site.services.metadata.image.sent_offsets["east"].values())

    with running_site(tmp_path, centre, "west", **entry) as site:
        centre.write("east-prices", "b")
        site.write("readings", "W")

        wait_until(lambda: has_letters(site, "east-prices", "ab") and "W" in centre.read("readings"))
        centre.wait_for("west", SiteState.OK)
        assert (sorted(site.services.metadata.image.mirrors), centre.read("readings").count("E")) == (
            ["from-centre", "west"],
            1,
        )


# --- reports ---


def test_site_whose_records_are_refused_reports_that_with_its_backlog(tmp_path, centre):
    centre.enrol("refused")
    with running_site(tmp_path, centre, "refused", keys={"topics": "readings,forbidden"}) as site:
        site.create("forbidden", "abc")

        known = wait_until(lambda: (known := centre.wait_for("refused", SiteState.FAILING)).report.backlog and known)

        assert known.problems()[0].startswith("refused: forbidden-0: TOPIC_AUTHORIZATION_FAILED")


def test_idle_site_keeps_reporting_and_writes_nothing_to_its_disk(tmp_path, centre, monkeypatch):
    monkeypatch.setattr(site_table, "REPORT_S", 0.2)
    centre.enrol("idle")
    with running_site(tmp_path, centre, "idle", settings={"fetch.wait.max.ms": 100}) as site:
        site.write("readings", "I")
        sent_ms = wait_until(lambda: (known := centre.site("idle")) and known.sent_ms)
        stored = site.services.metadata
        wait_until(lambda: [sent.progress.offset for sent in stored.image.sent_offsets.get("idle", {}).values()] == [1])
        offset, end = stored.image.metadata_offset, centre.end_offset(SITE_TOPIC.format("idle"))

        wait_until(lambda: centre.end_offset(SITE_TOPIC.format("idle")) >= end + 6)

        known = centre.site("idle")
        assert (known.sent_ms, known.contact_ms > sent_ms, stored.image.metadata_offset) == (sent_ms, True, offset)
    # The next start reads the markers of all these rounds, until compaction removes them.
    assert centre.services.metadata.image.topic_configs(SITE_TOPIC.format("idle"))["delete.retention.ms"] == "600000"


def test_report_of_many_failures_stays_below_one_kilobyte():
    totals = Totals(partitions=2, lag=10**12, known_lags=2, behind_ms=10**12, known_delays=2, lost_records=10**12)
    mirrors = [MirrorStatus(f"{number}" * 200, problem="ü" * 5000, totals=totals) for number in range(9)]

    report = report_of(mirrors[0].name, mirrors)

    sender = Sender("c" * 22, 1, "r" * 12, NOW_MS, "t" * 22, report)
    assert (report.failing, len(msgspec.json.encode(sender)) < 700) == (8, True)


def test_backlog_is_unknown_while_the_lag_of_a_partition_is():
    totals = Totals(partitions=2, lag=5, known_lags=1, behind_ms=5000, known_delays=1)
    assert report_of("a", [MirrorStatus("a", totals=totals)]) == SiteReport(__version__, lost=0)


def test_silent_sites_come_first_and_do_not_fail_the_health_of_the_centre(centre, capfd):
    centre.note_sender("list-a", FRESH_S, SiteReport("9.9", 0, 0, 0))
    centre.note_sender("list-b", OLD_S, None)
    centre.note_sender("list-c", FRESH_S, SiteReport("9.9", failing=1, failures=("why",)))
    centre.note_sender("list-d", OLD_S, SiteReport("9.9", 7, 60, 3))
    capfd.readouterr()

    assert not centre.command("mirrors", "list", "--json")

    rows = [row for row in json.loads(capfd.readouterr().out) if row["name"].startswith("list-")]
    assert [(row["name"], row["state"], row["backlog"], row["problem"]) for row in rows] == [
        ("list-d", "SILENT", 7, "no report for more than two minutes"),
        ("list-c", "FAILING", None, "why"),
        ("list-b", "UNKNOWN", None, None),
        ("list-a", "OK", 0, None),
    ]
    silent = centre.metrics("list-d")
    assert silent.pop("last_contact_seconds") >= 3600
    numbers = {"backlog_records": 7, "backlog_age_seconds": 60, "lost_records": 3}
    assert silent == {"info": 1, "silent": 1, "failing_mirrors": 0, **numbers}
    assert (centre.metrics("list-a")["silent"], "silent" in centre.metrics("list-b")) == (0, False)
    assert is_healthy(centre)


# --- faults ---


@pytest.mark.parametrize(
    ("mistake", "error"),
    [("sasl.password", "login"), ("ssl.ca.location", "certificate"), ("topics", "no topic matches")],
)
def test_health_fails_until_a_mistake_is_corrected(tmp_path, centre, mistake, error):
    name = mistake.replace(".", "-")
    centre.enrol(name)
    wrong = {
        "sasl.password": {"settings": {mistake: "wrong"}},
        "ssl.ca.location": {"settings": {mistake: str(centre.directory / "other.pem")}},
        "topics": {"keys": {mistake: "raedings"}},
    }
    with running_site(tmp_path, centre, name, **wrong[mistake]) as site:
        wait_until(lambda: not is_healthy(site))
        assert error in describe_mirror(site.client, name).fault

    with running_site(tmp_path, centre, name) as site:
        centre.wait_for(name, SiteState.OK)
        assert is_healthy(site)


def test_health_stays_good_while_the_link_is_down(tmp_path, centre):
    [closed_port] = free_ports(1)
    with running_site(tmp_path, centre, "away", keys={"to": f"127.0.0.1:{closed_port}", "receive": "prices"}) as site:
        site.write("readings", "A")
        wait_until(lambda: all(mirror.problem for mirror in describe_mirrors(site.client)))
        assert is_healthy(site)


def test_topic_that_is_created_later_is_no_fault_but_one_that_the_centre_hides_is(tmp_path, centre):
    centre.enrol("later")
    with running_site(tmp_path, centre, "later", keys={"topics": "readings,alarms", "receive": "hidden"}) as site:
        [failure] = centre.wait_for("later", SiteState.FAILING).problems()
        assert failure == "from-centre: topic hidden: the source has no such topic, or the login may not read it"
        assert (describe_mirror(site.client, "later").fault, is_healthy(site)) == ("", False)


@pytest.mark.parametrize(
    ("pattern", "unmatched"), [("a,c", ["c"]), ("a|c", ["c"]), ("(a|c)", []), (".*", []), ("b.*,c.*", ["c.*"])]
)
def test_each_item_of_a_pattern_must_match(pattern, unmatched):
    settings = parse_settings({"bootstrap.servers": "127.0.0.1:1", "topics.include": pattern})
    assert unmatched_patterns(settings, ["a", "bb"]) == unmatched


# --- the registry of a site ---


def test_site_with_schemas_of_its_own_sends_nothing_until_they_are_gone_and_accepts_no_more(tmp_path, centre):
    [port] = free_ports(1)
    of_node = {"schema.registry.enable": "true", "schema.registry.port": str(port)}
    registry = RegistryClient(f"http://127.0.0.1:{port}", timeout_s=30, tls=None)
    centre.enrol("own")
    with ThreadNode(tmp_path / "site", of_node) as site:
        registry.ask("POST", "/subjects/Reading/versions", SCHEMA)
        site.create("readings", "O")

    with running_site(tmp_path, centre, "own", of_node=of_node) as site:
        wait_until(lambda: "mean other schemas there" in describe_mirror(site.client, "own").fault)
        assert ("O" in centre.read("readings"), is_healthy(site)) == (False, False)

        registry.ask("DELETE", "/subjects/Reading")
        registry.ask("DELETE", "/subjects/Reading?permanent=true")

        wait_until(lambda: "O" in centre.read("readings"))
        with pytest.raises(RegistryRefused, match="Register schemas at the centre"):
            registry.ask("POST", "/subjects/Reading/versions", SCHEMA)

        assert not run(["mirrors", "alter", "own", "--schema-registry", "", "-b", site.bootstrap])
        assert registry.ask("POST", "/subjects/local-value/versions", SCHEMA)["id"]
        with pytest.raises(RegistryRefused, match="Register schemas at the centre"):
            registry.ask("POST", "/subjects/readings-value/versions", SCHEMA)
    with running_site(tmp_path, centre, "own", of_node=of_node) as site:
        site.write("readings", "P")
        wait_until(lambda: "P" in centre.read("readings"))


def test_known_site_that_its_registry_stops_reports_that(tmp_path, centre):
    [port] = free_ports(1)
    of_node = {"schema.registry.enable": "true", "schema.registry.port": str(port)}
    registry = RegistryClient(f"http://127.0.0.1:{port}", timeout_s=30, tls=None)
    centre.enrol("stopped")
    with ThreadNode(tmp_path / "site", of_node):
        registry.ask("POST", "/subjects/Reading/versions", SCHEMA)
    with running_site(tmp_path, centre, "stopped"):
        centre.wait_for("stopped", SiteState.OK)

    with running_site(tmp_path, centre, "stopped", of_node=of_node) as site:
        site.write("readings", "Q")
        [failure] = centre.wait_for("stopped", SiteState.FAILING).problems()
        assert ("the registry of this site has Reading" in failure, "Q" in centre.read("readings")) == (True, False)

        registry.ask("DELETE", "/subjects/Reading")
        registry.ask("DELETE", "/subjects/Reading?permanent=true")

        wait_until(lambda: "Q" in centre.read("readings"))
        centre.wait_for("stopped", SiteState.OK)


@pytest.mark.parametrize(
    ("subject", "reaches"),
    [("a-b-value", True), (":.context:a-b-key", True), ("a-b-com.Reading", True), ("a-value", False), ("a", False)],
)
def test_mirror_without_schemas_concerns_only_the_subjects_of_its_topics(subject, reaches):
    settings = {"mirror.merge": "true", "topics.include": "a-b"}
    assert may_reach_centre(settings | {"schema.registry.url": ""}, subject) is reaches
    assert (may_reach_centre(settings, subject), may_reach_centre({}, subject)) == (True, False)


# --- closing ---


def traces_of(centre, name):
    """Whether the centre has the site's table, its user and its quota, and how many ACLs mention it."""
    acls = [acl for acl in describe_acls(centre.client, EVERYTHING) if name in str(acl)]
    has_quota = bool(describe_quotas(centre.client, frozenset({("user", name)})))
    return centre.site(name) is not None, name in describe_users(centre.client), has_quota, len(acls)


def test_closed_site_is_removed_with_its_user_and_others_stay(centre):
    for name in ("closed", "open"):
        centre.enrol(name)
        centre.note_sender(name, OLD_S, SiteReport("9.9", 0, 0, 0))
    assert not centre.command("mirrors", "remove-site", "closed", "--dry-run")
    assert traces_of(centre, "closed") == (True, True, True, 9)

    assert not centre.command("mirrors", "remove-site", "closed")

    assert (traces_of(centre, "closed"), traces_of(centre, "open")) == ((False, False, False, 0), (True, True, True, 9))
    assert centre.command("mirrors", "remove-site", "closed") == 1


@pytest.mark.parametrize(
    ("name", "age_s", "report"),
    [
        ("running", FRESH_S, SiteReport("9.9", 0, 0, 0)),
        ("behind", OLD_S, SiteReport("9.9", 5, 9, 0)),
        ("unheard", OLD_S, None),
    ],
)
def test_site_that_may_have_records_is_removed_only_on_request(centre, monkeypatch, name, age_s, report):
    monkeypatch.setattr("sys.stdin", io.StringIO())
    centre.note_sender(name, age_s, report)

    assert centre.command("mirrors", "remove-site", name) == 1
    assert centre.site(name) is not None

    assert not centre.command("mirrors", "remove-site", name, "--yes")
    assert centre.site(name) is None


def test_user_that_serves_another_site_stays(centre):
    for name in ("former", "renamed"):
        centre.enrol(name, user="former")
        centre.note_sender(name, OLD_S, SiteReport("9.9", 0, 0, 0))
    *_, acl_count = traces_of(centre, "former")

    assert not centre.command("mirrors", "remove-site", "former")

    assert traces_of(centre, "former") == (False, True, True, acl_count - 4)
