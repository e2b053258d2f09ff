"""What a node keeps about its clients: counts, windows and limits."""

from support.network.served import Served, serve, until

from millstream.broker.event_loop.slices import finish
from millstream.broker.network import Api
from millstream.broker.network.activity import NAME_LENGTH_MAX
from millstream.broker.network.client_table import KEPT_MS, LEFT_ROWS_MAX, PERIOD_MS, ROW_GROUPS_MAX, WINDOW_MS
from millstream.protocol import ApiKey, ErrorCode, encode
from millstream.protocol.messages.groups import HeartbeatRequest, HeartbeatResponse

# With the client id "app" and the group "g".
REQUEST_BYTES, RESPONSE_BYTES = 26, 10


class ManualClock:
    def __init__(self):
        self.time_ms = 10 * WINDOW_MS

    def monotonic_ms(self):
        return self.time_ms


class Heartbeats(Served):
    """A heartbeat gets its generation as its error code."""

    def __init__(self):
        super().__init__()
        self.clock = ManualClock()

    def apis(self):
        return {12: Api(ApiKey.HEARTBEAT, 0, 0, self.handle)}

    def handle(self, services, context, request):
        context.session.activity.group = request.group_id
        return HeartbeatResponse(error_code=request.generation_id)

    def rows(self):
        return {row.key.client_id: row for row in finish(self.dispatcher.clients.rows())}

    def last_minute(self, client_id="app"):
        return self.rows()[client_id].last_minute(self.clock.time_ms)

    async def close(self, client):
        count = len(self.listener.connections)
        client.writer.close()
        await until(lambda: len(self.listener.connections) < count)


async def beat(client, *client_ids, error=0, group=lambda client_id: "g"):
    """Sends all requests before it reads a response."""
    for client_id in client_ids:
        request = HeartbeatRequest(group_id=group(client_id), generation_id=error)
        client.send(12, 0, 1, encode(request, 0), client_id=client_id)
    for _ in client_ids:
        await client.receive()


def test_row_has_the_requests_and_bytes_of_all_its_connections():
    async def scenario(served):
        await beat(await served.connect(), "app")
        await beat(await served.connect(), *["app"] * 500)

        assert [(key, row.connections) for key, row in served.rows().items()] == [("app", 2)]
        assert served.last_minute() == (501, 501 * REQUEST_BYTES, 501 * RESPONSE_BYTES, 0)

    serve(Heartbeats(), scenario)


def test_steady_client_has_the_requests_of_one_minute_at_any_time():
    async def scenario(served):
        client, seen = await served.connect(), []
        for _ in range(100):
            await beat(client, "app")
            served.clock.time_ms += 1000
            seen.append(served.last_minute()[0])
        assert seen == [*range(1, 60), *[60] * 41]

        served.clock.time_ms += WINDOW_MS
        assert served.last_minute() == (0, 0, 0, 0)
        assert (served.rows()["app"].connections, served.rows()["app"].counts) == (1, {})

    serve(Heartbeats(), scenario)


def test_client_that_has_left_stays_for_a_while_and_a_probe_does_not():
    async def scenario(served):
        client, probe = await served.connect(), await served.connect()
        await beat(client, "app")
        await until(lambda: len(served.listener.connections) == 2)
        assert set(served.rows()) == {"app", ""}
        await served.close(client)
        await served.close(probe)

        served.clock.time_ms += KEPT_MS
        assert [(key, row.connections, list(row.groups)) for key, row in served.rows().items()] == [("app", 0, ["g"])]
        served.clock.time_ms += 1
        assert served.rows() == {}

    serve(Heartbeats(), scenario)


def test_each_client_id_of_a_connection_gets_its_own_requests_and_error():
    async def scenario(served):
        client = await served.connect()
        await beat(client, "one", error=ErrorCode.INVALID_GROUP_ID)
        await beat(client, "two", "one", "two", "two")

        assert [served.last_minute(each)[0] for each in ("one", "two")] == [2, 3]
        assert {key: (row.connections, bool(row.failure)) for key, row in served.rows().items()} == {
            "one": (0, True),
            "two": (1, False),
        }

    serve(Heartbeats(), scenario)


def test_flood_of_client_ids_is_added_up_and_displaces_no_other_client():
    async def scenario(served):
        earlier, flood = await served.connect(), await served.connect()
        await beat(earlier, "earlier")
        await served.close(earlier)
        await beat(flood, *map(str, range(LEFT_ROWS_MAX)), group=str)

        rows = served.rows()
        assert "earlier" in rows
        assert len(rows) == LEFT_ROWS_MAX // 2 + 2
        assert (rows[None].key.host, rows[None].dropped_rows) == ("127.0.0.1", LEFT_ROWS_MAX // 2)
        assert (len(rows[None].groups), rows[None].lacks_names) == (ROW_GROUPS_MAX, True)
        assert sum(row.last_minute(served.clock.time_ms)[0] for row in rows.values()) == LEFT_ROWS_MAX + 1

    serve(Heartbeats(), scenario)


def test_flood_from_many_hosts_ends_in_one_row(monkeypatch):
    monkeypatch.setattr("millstream.broker.network.client_table.LEFT_ROWS_MAX", 4)

    async def scenario(served):
        client = await served.connect()
        await until(lambda: served.listener.connections)
        (connection,) = served.listener.connections
        for number in range(11):
            await beat(client, str(number))
            served.rows()
            connection.session.client_host = f"10.0.0.{number}"

        rows = finish(served.dispatcher.clients.rows())
        assert [(row.key.host is None, row.dropped_rows) for row in rows if row.key.client_id is None] == [
            (False, 1),
            (False, 1),
            (True, 6),
        ]

    serve(Heartbeats(), scenario)


def test_names_have_a_limit_that_old_ones_free_again(monkeypatch):
    monkeypatch.setattr("millstream.broker.network.client_table.NAMES_MAX", 1)

    async def scenario(served):
        client = await served.connect()
        await beat(client, "one", "two")
        assert [(len(row.groups), row.lacks_names) for row in served.rows().values()] == [(1, False), (0, True)]

        served.clock.time_ms += KEPT_MS + 1
        served.rows()
        await beat(client, "x" * 30_000)
        [(name, row)] = [each for each in served.rows().items() if each[1].connections]
        assert (len(name), list(row.groups), row.lacks_names) == (NAME_LENGTH_MAX, ["g"], False)

    serve(Heartbeats(), scenario)


def test_routine_error_does_not_replace_the_last_error():
    async def scenario(served):
        client, seen = await served.connect(), []
        for name in ("NOT_COORDINATOR", "FENCED_INSTANCE_ID", "REBALANCE_IN_PROGRESS", "NONE", "INVALID_GROUP_ID"):
            await beat(client, "app", error=ErrorCode[name])
            seen.append((failure := served.rows()["app"].failure) and failure.text)

        assert seen == [None, *["FENCED_INSTANCE_ID in Heartbeat"] * 3, "INVALID_GROUP_ID in Heartbeat"]

    serve(Heartbeats(), scenario)


def test_long_pause_counts_while_it_lasts():
    async def scenario(served):
        await beat(await served.connect(), "app")
        (connection,) = served.listener.connections
        connection.mute(3_600_000)
        connection.mute(7_200_000)
        seen = []
        for _ in range(8):
            served.clock.time_ms += PERIOD_MS
            seen.append(served.last_minute()[3])

        assert seen == [10_000, 20_000, 30_000, 40_000, 50_000, 60_000, 60_000, 60_000]

    serve(Heartbeats(), scenario)


def test_refused_connection_has_its_reason_and_no_user():
    async def scenario(served):
        for _ in range(served.limits.connections_per_ip_max):
            await beat(await served.connect(), "app")
        assert await (await served.connect()).is_closed()

        refused = served.rows()[""]
        assert (refused.key.user, "max.connections.per.ip" in refused.failure.text) == (None, True)

    serve(Heartbeats(), scenario)
