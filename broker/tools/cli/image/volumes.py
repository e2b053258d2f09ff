"""Chooses the data directory of a container, and refuses to keep the data outside of a volume that is meant for it.

The first of these is used:

1. `log.dirs` from a variable or the command line
2. the one directory with this node's data: `log.dirs` of the configuration file, or one on a volume of 4 or 5
3. `log.dirs` of the configuration file. If it is empty and on no volume, a volume of 4 or 5 outranks it, unless that
   volume is for settings. Several nodes may share that volume (claims.py)
4. the first writable volume on one of USUAL_VOLUMES or on /data
5. the first empty volume below one of those paths
6. /data

The node refuses to start if the data would be on no volume, although a volume is empty or has a node's data. This
module never moves or changes data.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from millstream.broker.client.errors import ClientError
from millstream.broker.config import BrokerConfig, ConfigError
from millstream.broker.node.start_checks import KAFKAS_NAMES
from millstream.broker.platform.data_directory import BACKUP_LOCK_FILE, CLAIM_FILE, DirectoryInUse, require_writable
from millstream.broker.tools.cli.announcement import RUN_DIRECTORY
from millstream.broker.tools.cli.image.claims import claim, directory_of, name_of_node

# A volume on one of these paths is meant for Kafka's data, so it outranks one on /data.
_DATA_VOLUMES = ("bitnami/kafka/data", "bitnami/kafka", "bitnami", "tmp/kraft-combined-logs", "var/lib/kafka/data")
# Where compose files mount Kafka's data, by priority. docker/image/install-links creates these directories.
USUAL_VOLUMES = (
    *_DATA_VOLUMES,
    "tmp/kafka-logs",
    "tmp/kraft-broker-logs",
    "tmp/kraft-controller-logs",
    "opt/kafka/data",
    "opt/bitnami/kafka/data",
    "var/lib/kafka",
    "kafka/data",
    "kafka",
)
# The data directory within such a volume, which may still contain Kafka's own files.
_SUBDIRECTORY = "millstream"
# Two of these names identify a data directory, even a damaged one. A directory of Kafka or of the user may have one.
_OWN_NAMES = ("meta.properties", "metadata", "journal", BACKUP_LOCK_FILE)
# How far a volume is searched for files.
DIRECTORIES_SEARCHED_MAX = 100

_ANONYMOUS_VOLUME = re.compile(r"/[0-9a-f]{64}/_data$|/volumes/[0-9a-f]{64}$")  # of Docker, and of containerd
_NEVER_DATA = re.compile(
    r"(proc|sys|dev|run|etc|var/log|var/lib/millstream-image|docker-entrypoint-initdb\.d)(/|$)"
    r"|tmp$|.*\b(config|secrets|certs)$"
)
_NAME_OF_DATA = re.compile(r"data|(kafka|kraft).*logs")


class _Mount(NamedTuple):
    is_in_memory: bool = False
    is_anonymous: bool = False
    is_read_only: bool = False


class Volumes:
    """The directories that are mounted in a container whose filesystem begins at `root`."""

    def __init__(self, root: Path, config_file: str | None) -> None:
        self._root = root
        self._config_file = config_file
        self._default = root / "data"
        self._mount_points = _mount_points(root)
        self._mounted = [each for each in self._mount_points if os.path.isdir(each)]
        self._below = self._volumes_below_usual_paths()
        self._usual = self._mounted_among(USUAL_VOLUMES) + self._below

    def choose_directory(self, configured: str, node_id: str, warnings: list[str]) -> str:
        """The data directory, if neither a variable nor the command line sets it. `configured` is that of the file.

        Raises ClientError if the directory is unusable or in doubt, or the data would not be on the wanted volume."""
        if configured and (problem := _why_unusable(configured)):
            volume = self._volume_of(Path(configured))
            advice = (volume and _wrong_owner(volume)) or "Correct or remove log.dirs in the configuration file"
            raise ClientError(f"{problem}. {advice}")
        usual = self._usual_directory()
        chosen = Path(configured) if configured else usual
        node = name_of_node(node_id, chosen) if configured else ""
        if node and self._outranks(usual, chosen) and not self._is_for_settings(usual):
            usual = claim(usual, node, warnings, has_data=_may_have_data(usual))
            warnings.append(
                f"log.dirs of the configuration file is ignored, because {chosen} is on no volume, unlike {usual}. "
                f"KAFKA_LOG_DIRS={chosen} overrules this"
            )
            chosen = usual
        for used in self._other_directories_with_data(chosen, node):
            if self._volume_of(chosen) and not self._volume_of(used):
                raise ClientError(self._how_to_move(used, chosen))
            if _may_have_data(chosen):
                raise ClientError(f"both {chosen} and {used} have data: set KAFKA_LOG_DIRS to the right directory")
            warnings.append(f"{used} already has data, so it stays in use instead of {chosen}")
            chosen = used
        volume = self._volume_of(chosen)
        existing = next(each for each in (chosen, *chosen.parents) if os.path.exists(each))
        if volume is not None and (problem := _wrong_owner(existing)):
            raise ClientError(f"cannot write to the volume on {volume}. {problem}")
        return str(chosen)

    def check_unused(self, directory: str) -> list[str]:
        """A warning for each volume that may be meant for the data, but does not contain `directory`.

        Raises ClientError if one clearly is, and the data would end with the container."""
        used = self._volume_of(Path(directory))
        unused = [each for each in self._usual if each != used]
        if used is None:
            unused += [each for each in self._mounted if each not in unused and self._may_be_for_data(each)]
        is_shared = used == self._default and os.path.exists(self._default / CLAIM_FILE)
        is_other = self._default not in (*unused, Path(directory).resolve())
        if is_other and not is_shared and _is_data_directory(self._default):
            unused.append(self._default)
        warnings = []
        for volume in unused:
            advice = (
                _wrong_owner(volume) or f"KAFKA_LOG_DIRS={_directory_in(volume)} uses that volume, but moves no data"
            )
            if used is None and self._is_for_data(volume):
                if _may_have_data(Path(directory)):
                    raise ClientError(self._how_to_move(Path(directory), _directory_in(volume)))
                raise ClientError(
                    f"the data would be in {directory}, which a new container will not have, and not in the volume on "
                    f"{volume}. {advice}. If the data is disposable, remove the volume"
                )
            warnings.append(f"the volume on {volume} is not used: the data is in {directory}. {advice}")
        return warnings

    def _mounted_among(self, names: Collection[str]) -> list[Path]:
        return [self._root / name for name in names if self._root / name in self._mounted]

    def _volumes_below_usual_paths(self) -> list[Path]:
        """Those that this module has chosen before. Further ones count only if no volume is on a usual path itself."""
        names = (*USUAL_VOLUMES, "data")
        paths = {self._root / name for name in names}
        below = [volume for volume in self._mounted if volume not in paths and not paths.isdisjoint(volume.parents)]
        if self._mounted_among(names):
            return [volume for volume in below if _is_data_directory(volume / _SUBDIRECTORY)]
        return [volume for volume in below if self._may_be_for_data(volume) and self._is_free_or_has_data(volume)]

    def _usual_directory(self) -> Path:
        """The directory on the first volume that has data, or else on the first that is writable."""
        volumes = self._mounted_among((*_DATA_VOLUMES, "data", *USUAL_VOLUMES)) + self._below
        directories = {each: each if each == self._default else _directory_in(each) for each in volumes}
        with_data = [each for each in volumes if _may_have_data(directories[each])]
        usable = with_data or [each for each in volumes if os.access(each, os.W_OK)]
        return directories[usable[0]] if usable else self._default

    def _other_directories_with_data(self, chosen: Path, node: str) -> list[Path]:
        """Those of `node`, if it has a name for claims.py."""
        places = [*map(_directory_in, self._usual), self._default]
        own = [directory_of(each, node, has_other_data=_may_have_data(chosen)) if node else each for each in places]
        return [each for each in own if each and each.resolve() != chosen.resolve() and _may_have_data(each)]

    def _outranks(self, usual: Path, configured: Path) -> bool:
        """Whether only `usual` outlasts the container, and choosing it abandons no file in `configured`."""
        volume = self._volume_of(configured)
        # A container with a read-only filesystem usually has /tmp in memory.
        is_temporary = volume is None or (volume == self._root / "tmp" and self._mount_points[volume].is_in_memory)
        if not is_temporary or _may_have_data(configured) or (configured.is_dir() and os.listdir(configured)):
            return False
        return self._volume_of(usual) is not None and not _why_unusable(str(usual))

    def _is_for_settings(self, usual: Path) -> bool:
        """Whether the volume of `usual` contains the configuration file, and nothing shows that it is for data."""
        volume = self._volume_of(usual)
        if self._config_file is None or volume in self._mounted_among((*_DATA_VOLUMES, "data")):
            return False
        return self._volume_of(Path(self._config_file)) == volume and not _may_have_data(usual)

    def _volume_of(self, directory: Path) -> Path | None:
        path = directory.resolve()
        return next((each for each in (path, *path.parents) if each in self._mounted), None)

    def _how_to_move(self, used: Path, wanted: Path) -> str:
        problem = f"the data is in {used}, which a new container will not have, and not in {wanted}"
        if _may_have_data(wanted):
            problem += f", which has data too. If that is the right data, set KAFKA_LOG_DIRS={wanted}, or else empty it"
        return (
            f"{problem}. Do not remove this container: copy the contents of {used} to {wanted}, and set "
            f"KAFKA_LOG_DIRS={wanted}. docs/guides/docker.md has the commands"
        )

    def _is_for_data(self, volume: Path) -> bool:
        """Whether the volume has a node's data, or is empty and would keep the data."""
        if volume not in (*self._usual, self._default):
            return self._is_free_or_has_data(volume)
        if _is_backup(volume):
            return False
        names = _file_names(volume)
        return "meta.properties" in names or (not names and not self._mount_points.get(volume, _Mount()).is_in_memory)

    def _is_free_or_has_data(self, volume: Path) -> bool:
        """For a volume whose path does not say that it is for data."""
        if _is_data_directory(_directory_in(volume)):
            return not _is_backup(volume)
        mount = self._mount_points[volume]
        return not (mount.is_in_memory or mount.is_anonymous or mount.is_read_only or _file_names(volume))

    def _may_be_for_data(self, volume: Path) -> bool:
        if _NEVER_DATA.match(str(volume.relative_to(self._root))) or not os.access(volume, os.R_OK):
            return False
        has_data = os.path.exists(volume / "meta.properties") or _may_have_data(volume / _SUBDIRECTORY)
        return has_data or bool(_NAME_OF_DATA.search(volume.name)) or self._is_free_or_has_data(volume)


def _mount_points(root: Path) -> dict[Path, _Mount]:
    """The mount points, without the anonymous volume that a new container gets on /data."""
    try:
        lines = os.fsdecode((root / "proc/self/mountinfo").read_bytes()).split("\n")
    except FileNotFoundError:
        return {root / name: _Mount() for name in USUAL_VOLUMES if os.path.ismount(root / name)}
    found = {}
    for line in filter(None, lines):
        source, target, options = line.split(" ")[3:6]
        is_anonymous = _ANONYMOUS_VOLUME.search(source) is not None
        if target != "/" and not (target == "/data" and is_anonymous):
            path = root / re.sub(r"\\([0-7]{3})", lambda octal: chr(int(octal[1], 8)), target[1:])
            filesystem = line.partition(" - ")[2].partition(" ")[0]
            found[path] = _Mount(filesystem == "tmpfs", is_anonymous, "ro" in options.split(","))
    return dict(sorted(found.items()))


def _file_names(volume: Path) -> list[str]:
    """The names of the first files at any depth. Hidden ones, such as .gitkeep, and a node's .run do not count."""
    names = []
    for _, directories, files in islice(os.walk(volume), DIRECTORIES_SEARCHED_MAX):
        if RUN_DIRECTORY in directories:
            directories.remove(RUN_DIRECTORY)
        names += [name for name in files if not name.startswith(".")]
    return names


def _is_backup(volume: Path) -> bool:
    from millstream.broker.extensions.backup.manifest import FILE_NAME  # slow to import

    return os.path.exists(volume / FILE_NAME)


def _why_unusable(configured: str) -> str:
    """Why a node cannot start with this value of `log.dirs`. Empty if it can."""
    try:
        directory = BrokerConfig.from_properties({"log.dirs": configured}).data_directory
        require_writable(directory)
    except (ConfigError, DirectoryInUse) as error:
        return str(error)
    return f"{directory} is a data directory of Apache Kafka" if _is_kafkas(Path(directory)) else ""


def _is_kafkas(directory: Path) -> bool:
    return not _is_data_directory(directory) and any(os.path.exists(directory / name) for name in KAFKAS_NAMES)


def _directory_in(volume: Path) -> Path:
    """The volume itself is the data directory if it was mounted on /data before, or if `log.dirs` named it."""
    inner = volume / _SUBDIRECTORY
    return volume if _is_data_directory(volume) and not _may_have_data(inner) else inner


def _is_data_directory(directory: Path) -> bool:
    return sum(os.path.exists(directory / name) for name in _OWN_NAMES) > 1


def _may_have_data(directory: Path) -> bool:
    """True also for an unreadable directory, so that no empty cluster silently takes its place."""
    try:
        os.listdir(directory)
    except OSError as error:
        return not isinstance(error, FileNotFoundError | NotADirectoryError)
    return _is_data_directory(directory)


def _wrong_owner(directory: Path) -> str:
    """What to do if the directory is not writable because another user owns it. Otherwise empty."""
    owner = directory.stat().st_uid
    if os.access(directory, os.W_OK) or owner == os.getuid():
        return ""
    return (
        f"{directory} belongs to user {owner}, and this container runs as user {os.getuid()}. "
        f'Run it as the owner: docker run --user {owner}, or user: "{owner}" in the compose file'
    )
