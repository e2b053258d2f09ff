"""Programs that run beside a test. The test waits for lines of their output, and may kill them."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from subprocess import DEVNULL, PIPE, STDOUT, Popen

from support.toolchains.installs import SOURCES, installed, javac, maven, need
from support.toolchains.kafka_tools import JAVA_OPTIONS

# Only a failing test reaches this.
LINE_TIMEOUT_S = 120.0


class Program:
    def __init__(self, command: list[str], environment: dict[str, str] | None = None) -> None:
        self._process = Popen(command, stdin=DEVNULL, stdout=PIPE, stderr=STDOUT, text=True, env=environment)
        self._lines: list[str] = []
        self._has_ended = False
        self._changed = threading.Condition()
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        assert self._process.stdout is not None
        for line in self._process.stdout:
            with self._changed:
                self._lines.append(line)
                self._changed.notify_all()
        with self._changed:
            self._has_ended = True
            self._changed.notify_all()

    def wait_for(self, text: str) -> str:
        """Returns the first line with `text`. The test fails if the program ends without printing it."""

        def found() -> str | None:
            return next((line for line in self._lines if text in line), None)

        with self._changed:
            self._changed.wait_for(lambda: found() or self._has_ended, LINE_TIMEOUT_S)
            line = found()
        assert line is not None, f"the program did not print {text!r}:\n{self.output[-6000:]}"
        return line

    def wait(self) -> int:
        """Returns the exit status."""
        self._reader.join(LINE_TIMEOUT_S)
        assert self._has_ended, f"the program did not end:\n{self.output[-6000:]}"
        return self._process.wait()

    @property
    def output(self) -> str:
        return "".join(self._lines)

    def kill(self) -> None:
        """Send SIGKILL."""
        self._process.kill()
        self._process.wait()
        self._reader.join()


StartProgram = Callable[..., Program]


@contextmanager
def killed_at_the_end() -> Iterator[StartProgram]:
    """Start programs that are killed at the end, even if the test fails."""
    with ExitStack() as started:

        def start(command: list[str], environment: dict[str, str] | None = None) -> Program:
            program = Program(command, environment)
            started.callback(program.kill)
            return program

        yield start


def java_program(name: str) -> list[str]:
    """The command that runs a class of tests/toolchains/`name`, without the name of the class.

    The directory has a pom.xml with the dependencies, and may have Java sources.
    """
    need("java", "javac", "mvn")
    project = SOURCES / name
    sources = sorted(project.glob("*.java"))

    def fetch(directory: Path) -> None:
        target = f"-DoutputDirectory={directory / 'libs'}"
        maven("-f", str(project / "pom.xml"), "dependency:copy-dependencies", target, directory=directory)

    def build(directory: Path) -> None:
        if sources:
            names = [str(source) for source in sources]
            javac("-cp", "libs/*", "-d", str(directory), *names, directory=directory)

    directory = installed(name, [project / "pom.xml", *sources], fetch=fetch, build=build)
    return ["java", *JAVA_OPTIONS, "-cp", f"{directory}:{directory / 'libs'}/*"]
