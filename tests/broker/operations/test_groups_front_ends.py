"""Commands and the console follow the same rules for groups and queues, and their plans say what then happens."""

import json
import random
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from io import StringIO

import pytest
from support.failed_jobs import fail_jobs
from support.mirrors import connected
from support.processes.console_client import CHANGED, ConsoleClient, text_of
from support.processes.ports import free_ports
from support.share_groups.wire import Member
from support.thread_node import NOW_MS, ThreadNode
from support.waiting import wait_until

from millstream.broker.client.connection import Connection
from millstream.broker.client.errors import ClientError
from millstream.broker.client.group_consumer import GroupConsumer, Membership
from millstream.broker.client.groups import find_group
from millstream.broker.client.offsets import commit_offsets, committed_offsets, first_offsets
from millstream.broker.client.producer import Producer
from millstream.broker.client.share_groups import set_start_offsets, share_offsets
from millstream.broker.operations.groups import Count, plan_member_removal, plan_reset, skipped_and_repeated
from millstream.broker.operations.redrives import Choice, plan_redrive, redriving
from millstream.broker.tools.cli.app import run
from millstream.protocol import ErrorCode
from millstream.protocol.messages.share_groups import DescribeShareGroupOffsetsResponse

ACCEPT, RELEASE = 1, 2


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ThreadNode(tmp_path_factory.mktemp("node"), {"admin.port": str(free_ports(1)[0])}) as running:
        yield running


@pytest.fixture
def console(node):
    return ConsoleClient(f"http://127.0.0.1:{node.settings['admin.port']}")


@pytest.fixture
def groups(node, message):
    return lambda *words, code=0: message("groups", *words, "-b", node.bootstrap, code=code)


@pytest.fixture(params=["command", "api", "page"])
def reset(request, console, groups):
    """Sets the offset of a group in the topic of its name. Returns the messages."""

    def call(name, offset, *, is_refused=False):
        path, form = f"/groups/{name}/offsets", {"offsets": json.dumps({name: {0: offset}})}
        if request.param == "command":
            return groups("reset-offsets", name, "-t", name, "--to-offset", offset, "--execute", code=int(is_refused))
        if is_refused:
            return console.refusal(path, form | ({"shown": ""} if request.param == "page" else {}))[1]
        if request.param == "api":
            plan = text_of(console.page(f"/groups/{name}/reset?to=offset&offset={offset}"))
            return plan + console.warnings(path, **form)
        shown = console.submit(path, **form)
        assert shown.confirm() == CHANGED
        return shown.text

    return call


def fill(node, topic, count):
    node.create(topic)
    producer = Producer(node.client, topic)
    for minute in range(count):
        producer.add(None, b"job", [], timestamp=NOW_MS - (count - minute) * 60_000)
    producer.flush()


def work(node, name, finishes=lambda offset: True):
    """A worker takes all jobs of the queue, and finishes some. Returns the offsets that it got."""
    with Member(node.bootstrap, name, "worker", name) as worker:
        got = []
        while share_offsets(node.client, name)[name, 0].lag > len(got):
            got += [offset for first, last, *_ in worker.take(max_wait_ms=50) for offset in range(first, last + 1)]
        if got:
            assert not worker.acknowledge(got[0], got[-1], *[ACCEPT if finishes(each) else RELEASE for each in got])
            worker.end_session()
    return got


def read(node, name):
    consumer = GroupConsumer(
        node.client,
        name,
        joins=False,
        start_of=lambda each: first_offsets(node.client, each),
        follow=False,
        read_committed=False,
        commits=False,
    )
    consumer.subscribe([(name, 0)])
    with closing(consumer):
        return [offset for _, records in consumer.batches() for offset in records.offsets]


@pytest.mark.parametrize("is_queue", [False, True])
@pytest.mark.parametrize(("wanted", "stored"), [(10, 4), (0, 1)])
def test_offset_outside_its_partition_becomes_the_nearest_one(node, reset, topic, is_queue, wanted, stored):
    node.create(topic, "abcd")
    node.delete_before(topic, 1)
    (set_start_offsets if is_queue else commit_offsets)(node.client, topic, {(topic, 0): 2})

    reset(topic, wanted)

    assert plan_reset(node.client, topic, {(topic, 0): 2}).offsets[0].before == stored


def test_program_is_warned_of_an_offset_beyond_the_end(node, console, topic):
    node.create(topic, "a")
    commit_offsets(node.client, topic, {(topic, 0): 0})

    assert "9 is after the end" in console.warnings(f"/groups/{topic}/offsets", offsets=json.dumps({topic: {0: 9}}))


def test_group_with_a_member_is_not_reset(node, reset, topic):
    node.create(topic, "ab")
    commit_offsets(node.client, topic, {(topic, 0): 1})
    Membership(node.client, topic, topic).join()

    assert "stop them before you reset" in reset(topic, 0, is_refused=True)
    assert committed_offsets(node.client, topic) == {(topic, 0): 1}


@pytest.mark.parametrize(
    ("offset", "effect", "jobs"),
    [
        (0, "runs the finished jobs of 175 offsets again", 177),
        (177, "skips the unfinished jobs of 2 offsets", 0),
        (100, "skips the unfinished jobs of an unknown number of offsets (0 to 2)", 77),
    ],
)
def test_reset_of_a_queue_counts_the_jobs_that_are_finished_out_of_order(node, reset, topic, offset, effect, jobs):
    fill(node, topic, 177)
    set_start_offsets(node.client, topic, {(topic, 0): 0})
    work(node, topic, lambda each: each not in (7, 8))

    assert effect in reset(topic, offset)
    assert len(work(node, topic)) == jobs


@pytest.mark.parametrize("is_queue", [False, True])
@pytest.mark.parametrize("seed", range(12))
def test_plan_says_what_consumers_and_workers_then_get(node, topic, seed, is_queue):
    rng = random.Random(seed)
    end = rng.randint(1, 30)
    start, share = rng.randint(0, end), rng.choice([0, 0.5, 0.9, 1]) * is_queue
    finished = {each for each in range(end) if each < start or rng.random() < share}
    fill(node, topic, end)
    (set_start_offsets if is_queue else commit_offsets)(node.client, topic, {(topic, 0): start})
    if is_queue:
        work(node, topic, finished.__contains__)
    node.delete_before(topic, first := rng.choice([0, 0, rng.randint(0, end)]))
    wanted = rng.choice([0, end + 3, rng.randint(0, end)])

    plan = plan_reset(node.client, topic, {(topic, 0): wanted})
    plan.apply(node.client)

    got = set((work if is_queue else read)(node, topic))
    assert plan.skipped.least <= len(set(range(first, end)) - finished - got) <= plan.skipped.most
    assert plan.repeated.least <= len(got & finished) <= plan.repeated.most
    if not is_queue or (not first and wanted in (0, end + 3)):
        assert None not in (plan.skipped.exact, plan.repeated.exact)


def test_bounds_are_those_of_all_queues_that_look_the_same():
    end = 6
    for first, before, after in [(a, b, c) for a in range(end + 1) for b in range(end + 1) for c in range(a, end + 1)]:
        real = {}
        for bits in range(1 << (end - before)):
            done = {each for each in range(end) if each < before or bits >> (each - before) & 1}
            effect = len(set(range(first, after)) - done), len(done.intersection(range(after, end)))
            real.setdefault(bits.bit_count(), []).append(effect)
        for count, effects in real.items():
            bounds = tuple((min(each), max(each)) for each in zip(*effects, strict=True))
            assert skipped_and_repeated(range(first, end), before, after, Count(count, count)) == bounds


def test_deletion_counts_the_lag_that_commands_and_pages_show(node, console, groups, topic, capfd):
    node.create(topic, "abcd", partitions=2)
    node.write(topic, "ef", partition=1)
    commit_offsets(node.client, topic, {(topic, 0): 0})
    node.delete_before(topic, 3)
    expected = "has not read: 6, including 3 of deleted messages."

    assert run(["groups", "describe", topic, "--json", "-b", node.bootstrap]) == 0
    assert json.loads(capfd.readouterr().out)[0]["lag"] == console.view(f"/groups/{topic}")["lag"] == 6
    assert expected in console.submit(f"/groups/{topic}/delete").text
    assert "has not read: 4, including 3" in groups("delete-offsets", topic, "-t", f"{topic}:0", "--dry-run")
    assert expected in groups("delete", topic)
    assert find_group(node.client, topic) is None


@pytest.mark.parametrize("code", [ErrorCode.UNKNOWN_SERVER_ERROR, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS])
def test_queue_is_deleted_although_a_partition_answers_with_an_error(node, groups, topic, monkeypatch, code):
    def send_to_failing_broker(self, *arguments, send=Connection.send, **options):
        if isinstance(response := send(self, *arguments, **options), DescribeShareGroupOffsetsResponse):
            response.groups[0].topics[0].partitions[1].error_code = code
        return response

    node.create(topic, "ab", partitions=2)
    set_start_offsets(node.client, topic, {(topic, 0): 0, (topic, 1): 0})
    monkeypatch.setattr(Connection, "send", send_to_failing_broker)

    assert "counted in offsets: at least 2." in groups("delete", topic)
    assert find_group(node.client, topic) is None


@pytest.mark.parametrize("options", [["delete"], ["delete-offsets", "-t", "{}"]], ids=["group", "offsets"])
@pytest.mark.parametrize(
    ("answer", "more", "is_deleted"), [("no", [], False), ("yes", [], True), ("", ["--yes"], True)]
)
def test_person_is_asked_before_offsets_are_deleted(node, topic, monkeypatch, options, answer, more, is_deleted):
    class Terminal(StringIO):
        def isatty(self):
            return True

    node.create(topic, "a")
    commit_offsets(node.client, topic, {(topic, 0): 0})
    monkeypatch.setattr(sys, "stdin", Terminal(answer))
    monkeypatch.setattr(sys, "stderr", Terminal())

    code = run(["groups", *[each.format(topic) for each in options], topic, *more, "-b", node.bootstrap])

    assert (code == 0, not committed_offsets(node.client, topic)) == (is_deleted, is_deleted)


def test_only_a_queue_is_paused(node, console, groups, topic):
    node.create(topic)
    commit_offsets(node.client, topic, {(topic, 0): 0})

    assert "no share group" in groups("pause", topic, code=1)
    assert "no share group" in console.refusal(f"/groups/{topic}/pause", {"paused": "true"})[1]


def test_pause_is_named_as_the_cause_of_a_lag(node, console, groups, topic):
    node.create(topic, "a")
    set_start_offsets(node.client, topic, {(topic, 0): 0})

    for command, is_paused in (("pause", True), ("resume", False)):
        groups(command, topic)

        page = text_of(console.page(f"/groups/{topic}"))
        said = "State Paused" in page, "The queue is paused" in page, "The queue is paused" in groups("describe", topic)
        assert said == (is_paused,) * 3


def test_lag_in_time_is_the_age_of_the_first_unread_record(node, console, topic):
    fill(node, topic, 300)
    ages = []

    for offset in (0, 298):
        commit_offsets(node.client, topic, {(topic, 0): offset})
        ages.append(console.view(f"/groups/{topic}")["lag_seconds"])

    assert round((ages[0] - ages[1]) / 600) == 30


def test_refused_reset_shows_its_form_with_the_values(node, console, topic):
    node.create(topic)
    commit_offsets(node.client, topic, {(topic, 0): 0})

    for query, kept in {"to=time&time=noon": "noon", "to=latest&offset=17": "17", "to=time&offset=17": "17"}.items():
        assert f'value="{kept}"' in console.page(f"/groups/{topic}/reset?{query}")
    Membership(node.client, topic, topic).join()
    assert 'value="17"' in console.page(f"/groups/{topic}/reset?to=offset&offset=17")


def test_redrive_gives_back_only_the_jobs_that_its_plan_has_counted(node, topic):
    node.create(topic, "ab")
    node.create(other := f"{topic}-other", "c")
    fail_jobs(node, topic, [(topic, 0), (other, 0)])

    plan = plan_redrive(node.client, topic, f"dlq.{topic}", Choice())
    fail_jobs(node, topic, [(topic, 1)])

    assert (plan.count, plan.accepted, plan.topics) == (2, 1, [topic])
    assert plan.notes == [f"1 record cannot be given back: {topic} has no offsets for topic {other}."]
    assert (plan.apply(node.client).done.returned, node.read(topic)) == (1, "aba")


@pytest.mark.parametrize("second", ["command", "console"])
def test_second_redrive_waits_for_the_first_and_repeats_nothing(node, console, topic, second):
    node.create(topic, "ab")
    fail_jobs(node, topic, [(topic, 0), (topic, 1)])
    command = ["groups", "redrive", topic, "--execute", "-b", node.bootstrap]
    other = {"command": lambda: run(command), "console": lambda: console.change(f"/groups/{topic}/redrive")}[second]

    with ThreadPoolExecutor(1) as pool, connected(node.bootstrap) as client:
        with redriving(client, topic, f"dlq.{topic}") as queue:
            letters, running = list(queue.letters()), pool.submit(other)
            with pytest.raises(TimeoutError):
                running.result(0.3)
            queue.give_back(letters[:1], lambda _: None)
        running.result()

    assert node.read(topic) == "abab"


@pytest.mark.parametrize("is_overtaken", [False, True])
def test_redrive_whose_session_has_ended_goes_on_unless_another_has_run(node, groups, topic, is_overtaken):
    node.create(topic, "a")
    fail_jobs(node, topic, [(topic, 0)])

    with connected(node.bootstrap) as client, redriving(client, topic, f"dlq.{topic}") as queue:
        letters = list(queue.letters())
        plan_member_removal(node.client, f"{topic}-redrive").apply(node.client)
        if is_overtaken:
            groups("redrive", topic, "--execute")
            with pytest.raises(ClientError, match="also being given back"):
                queue.give_back(letters, lambda _: None)
        else:
            queue.give_back(letters, lambda _: None)

    assert node.read(topic) == "aa"
    wait_until(lambda: not find_group(node.client, f"{topic}-redrive").members)
