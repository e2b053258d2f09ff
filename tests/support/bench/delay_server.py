"""A broker that acknowledges each Produce request after a known, varying delay, and records what it really did."""

import heapq
import itertools
import json
import random
import selectors
import socket
import struct
import subprocess
import time
from array import array

from support.bench.wire_server import WireServer

DELAYS_S = (0.002, 0.010)
WARMUP_S, DURATION_S = 1, 5
# No response is sent between these seconds of the measured part.
PAUSE_S = (2.5, 2.512)

# After the correlation id: success for partition 0 of the topic "bench".
_RESPONSE = struct.pack(">ih5siihqqqi", 1, 5, b"bench", 1, 0, 0, 0, -1, 0, 0)
_SIZE = (len(_RESPONSE) + 4).to_bytes(4)


class DelayServer(WireServer):
    """One thread serves all producers, without decoding or storing. Each has one small request in flight."""

    def __init__(self):
        self._producers = selectors.DefaultSelector()
        self._delays_s, self._answered_s = array("d"), array("d")
        super().__init__()

    def process_request_thread(self, request, client_address):
        is_produce = request.recv(6, socket.MSG_PEEK | socket.MSG_WAITALL)[4:] == bytes(2)
        if is_produce:
            self._producers.register(request, selectors.EVENT_READ)
        else:
            super().process_request_thread(request, client_address)

    def compare(self, command, directory, *options):
        """Run `COMMAND bench`. Returns its figures and those of the server, in ms."""
        output = directory / "result.json"
        words = f"bench -b {self.bootstrap} -t bench -p 1 -c 96 -s 32 -w {WARMUP_S}s -d {DURATION_S}s --no-validate"
        arguments = [*command, *words.split(), *options, "--json-output", output]
        with self._producers, subprocess.Popen(arguments, stdout=subprocess.DEVNULL) as bench:
            self._serve(bench)
        assert bench.returncode == 0
        result, delays_s = json.loads(output.read_text()), sorted(self._delays_s)
        shares = {"p50": 0.5, "p90": 0.9, "p99": 0.99, "p999": 0.999, "max": 1}
        reported = {name: result["latency_us"][name] / 1000 for name in shares}
        reported["pause"] = result["longest_pause"]["duration_secs"] * 1000
        served = {name: delays_s[round(len(delays_s) * share) - 1] * 1000 for name, share in shares.items()}
        served["pause"] = self._longest_pause_s() * 1000
        return reported, served

    def _serve(self, bench):
        due, rng, measured_from_s = [], random.Random(1), None
        while due or bench.poll() is None:
            wait_s = max(due[0][0] - time.monotonic(), 0) if due else 0.001
            for producer in [key.fileobj for key, _ in self._producers.select(wait_s)]:
                request, now = producer.recv(4096), time.monotonic()
                if not request:
                    self._producers.unregister(producer)
                    producer.close()
                    continue
                measured_from_s = measured_from_s or now + WARMUP_S
                due_s = now + rng.uniform(*DELAYS_S)
                if PAUSE_S[0] <= due_s - measured_from_s < PAUSE_S[1]:
                    due_s += PAUSE_S[1] - PAUSE_S[0]
                heapq.heappush(due, (due_s, producer.fileno(), producer, now, request[8:12]))
            while due and due[0][0] <= (now := time.monotonic()):
                _, _, producer, received_s, correlation_id = heapq.heappop(due)
                producer.send(_SIZE + correlation_id + _RESPONSE)
                if now >= measured_from_s:
                    self._delays_s.append(now - received_s)
                    self._answered_s.append(now)

    def _longest_pause_s(self):
        """The longest time without a response while a request was waiting here."""
        received_s = [answered - delay for answered, delay in zip(self._answered_s, self._delays_s, strict=True)]
        oldest_waiting_s = list(itertools.accumulate(reversed(received_s), min))[::-1]
        gaps = zip(itertools.pairwise(self._answered_s), oldest_waiting_s[1:], strict=True)
        return max(later - max(earlier, oldest) for (earlier, later), oldest in gaps)
