"""Harms each file beside the records in turn. The log must then be served whole, or stay offline with its segments."""

from __future__ import annotations

from collections.abc import Iterator
from copy import copy

from simulation.faults.stored_files import contents, put, take
from simulation.machines.file_content import SimulatedContent

from millstream.broker.log import ALL_TABLES, METADATA_FILE
from millstream.wal import StorageError
from support.log.derived_scenario import DerivedScenario

OLD_VERSION = "an old version"


def run_side_files_seed(seed: int, *, operations_max: int = 90) -> int:
    """Returns the number of harmed files."""
    scenario, count = DerivedScenario(seed), 0
    scenario.start()
    for _ in range(operations_max):
        scenario.work()
    scenario.rng.choice((scenario.stop, scenario.commit))()
    for path, data in scenario.side_files().items():
        for harm, harmed in _harms(scenario, path, data):
            trial, count = copy(scenario), count + 1
            trial.disk = copy(scenario.disk).kill()
            take(trial.disk, path)
            if harmed is not None:
                put(trial.disk, path, SimulatedContent(harmed))
            try:
                _judge(trial, path, harm)
            except (AssertionError, StorageError) as error:
                raise AssertionError(f"seed {seed}, {harm} in {path}: {error}") from error
    return count


def _harms(scenario: DerivedScenario, path: str, data: bytes) -> Iterator[tuple[str, bytes | None]]:
    yield "no file", None
    if data:
        at = scenario.rng.randrange(len(data))
        for position in at, max(0, len(data) - 2):
            flipped = data[position] ^ 1 << scenario.rng.randrange(4)
            yield f"a flipped bit at {position}", data[:position] + bytes([flipped]) + data[position + 1 :]
        yield f"zeros from {at}", data[:at].ljust(len(data), b"\0")
        # Without its creation id, this file says that an operator accepts the loss of records.
        if not (path.endswith(METADATA_FILE) and b"\n" in data[at - 1 : at + 1]):
            yield f"only {at} bytes", data[:at]
    if older := [files[path] for files in scenario.versions if files.get(path, data) != data]:
        yield OLD_VERSION, scenario.rng.choice(older)


def _judge(trial: DerivedScenario, path: str, harm: str) -> None:
    segments = {name: data for name, data in contents(trial.disk).items() if name.endswith(".log") and data}
    is_old_checkpoint = path.endswith(ALL_TABLES) and harm == OLD_VERSION
    trial.open()
    if trial.logs.offline and (is_old_checkpoint or path.endswith(METADATA_FILE)):
        trial.logs.close()
        assert segments.items() <= contents(trial.disk).items(), "a refused log has lost segments"
        return
    if is_old_checkpoint:
        trial.start_min = 0
    trial.serve()
    if (is_old_checkpoint or path.endswith(".snapshot")) and trial.log.segments[0].base_offset:
        # Only a snapshot has the producers of deleted segments.
        trial.check_records()
    else:
        trial.check()
