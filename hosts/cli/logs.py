"""Configures logging for `quorate host`: text or JSON lines on standard error.

Only the command configures `logging`; an application that embeds a host does that itself. Other
libraries never log below the warning level.
"""

import json
import logging
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import Any, Final

from quorate.hosts.operations.formatting.escaping import line, lines

FIELDS: Final = ("agent", "correlation_id", "trace_id", "span_id")


class LogLines(logging.Formatter):
    """Formats a record as one line of text, followed by its traceback."""

    def formatMessage(self, record: logging.LogRecord) -> str:
        known = " ".join(
            f"{name}={value}"
            for name in ("agent", "host", "correlation_id", "trace_id")
            if (value := getattr(record, f"quorate_{name}", ""))
        )
        record.message = line(f"{record.message} [{known}]" if known else record.message)
        return super().formatMessage(record)

    def format(self, record: logging.LogRecord) -> str:
        return lines(super().format(record))


class JsonLines(logging.Formatter):
    """Formats a record, including its traceback, as one line of JSON."""

    def __init__(self, host_id: str) -> None:
        super().__init__()
        self._host_id = host_id

    def format(self, record: logging.LogRecord) -> str:
        fields: dict[str, Any] = {
            "time": datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds"),
            "level": record.levelname.lower(),
            "logger": record.name,
            "host": self._host_id,
            "message": record.getMessage(),
        }
        if event := getattr(record, "quorate_event", None):
            fields |= {"message": event["text"], "event": event["kind"], **event["about"]}
        fields |= {
            name: value for name in FIELDS if (value := getattr(record, f"quorate_{name}", ""))
        }
        if record.exc_info:
            fields["exception"] = self.formatException(record.exc_info)
        if record.stack_info:
            fields["stack"] = record.stack_info
        return line(json.dumps(fields, ensure_ascii=False, default=str))


def set_up(host_id: str, level: str, form: str, agents: Iterable[str]) -> None:
    """Configure logging. `level` applies to quorate and the packages of the `agents` classes."""
    number = logging.getLevelNamesMapping()[level.upper()]
    handler = logging.StreamHandler()
    text = LogLines("%(asctime)s %(levelname)s %(name)s: %(message)s")
    handler.setFormatter(JsonLines(host_id) if form == "json" else text)
    logging.basicConfig(handlers=[handler], level=max(number, logging.WARNING))
    logging.captureWarnings(form == "json")
    for package in ("quorate", *(path.replace(":", ".").partition(".")[0] for path in agents)):
        logging.getLogger(package).setLevel(number)
