"""The log of a node, which goes to standard error."""

from __future__ import annotations

import logging
import sys

from millstream.broker.platform.standard_streams import queue_standard_streams
from millstream.broker.text.printing import plain_text

# The event loop warns of writes between the end of a TLS connection and its call of `connection_lost`. Any client can
# cause them by leaving during a response, and `is_closing` does not always tell.
_LATE_WRITE = "SSL connection is closed"


class LineFormatter(logging.Formatter):
    """Writes each message in one line, and escapes control characters.

    Messages contain names that clients choose. Clients could otherwise forge log lines."""

    def formatMessage(self, record: logging.LogRecord) -> str:
        return plain_text(super().formatMessage(record))


def log_to_stderr(level: str, process: str = "") -> None:
    """Send the log to standard error. `process` is part of each line, if several processes write to the same log."""
    queue_standard_streams()
    handler = logging.StreamHandler(sys.stderr)
    handler.setFormatter(
        LineFormatter(f"%(asctime)s %(levelname)-7s {process and f'[{process}] '}%(name)s: %(message)s")
    )
    handler.addFilter(lambda record: (record.name, record.msg) != ("asyncio", _LATE_WRITE))
    logging.basicConfig(level=level, handlers=[handler], force=True)
    logging.getLogger("urllib3").propagate = False  # it logs the queries of addresses, which may be secret
