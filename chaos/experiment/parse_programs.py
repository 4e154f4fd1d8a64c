"""Parses and validates the keys `command`, `[clients]` and `[env]` of an experiment file."""

import os
import shutil
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from quorate.chaos.experiment import parse_values
from quorate.chaos.experiment.model import Program
from quorate.chaos.experiment.source_text import Source
from quorate.core.errors import UsageError

CLIENTS_MAX: Final = 16
PLACEHOLDER: Final = "{name}"


def read_programs(source: Source, hosts: Sequence[str], folder: Path) -> dict[str, Program]:
    """Return the program of each host and client that has one, and report mistakes to `source`."""
    # So that `python` and `quorate` are those of the environment that runs the experiment.
    env = {"PATH": os.pathsep.join([os.path.dirname(sys.executable), *os.get_exec_path()])}
    with source.at("env"):
        for key, value in parse_values.table(source.values.get("env", {}), "env").items():
            with source.at("env", key):
                if not key or "=" in key or "\0" in key:
                    raise UsageError(f"{key!r} cannot be the name of an environment variable")
                env[key] = _text(value, f"the variable {key}")

    def program(name: str, command: object) -> Program:
        items = parse_values.items(command, 'a command, such as ["python", "app.py"],')
        words = [_text(word, "an argument").replace(PLACEHOLDER, name) for word in items]
        if not words:
            raise UsageError('a command needs a program, as in ["python", "app.py"]')
        executable = str(folder / words[0]) if os.sep in words[0] else words[0]
        if not shutil.which(executable, path=env["PATH"]):
            raise UsageError(
                f"there is no executable program {words[0]!r}; quote each argument separately"
            )
        own = {key: value.replace(PLACEHOLDER, name) for key, value in env.items()}
        return Program(tuple(words), own)

    programs: dict[str, Program] = {}
    if "command" in source.values:
        with source.at("command"):
            programs = {host: program(host, source.values["command"]) for host in hosts}
    with source.at("clients"):
        clients = parse_values.table(source.values.get("clients", {}), "clients")
        if len(clients) > CLIENTS_MAX:
            raise UsageError(f"there may be {CLIENTS_MAX} clients at most, not {len(clients)}")
        for name, command in clients.items():
            with source.at("clients", name):
                if parse_values.process_name(name, "client") in hosts:
                    raise UsageError(f"{name!r} is a host: choose another client name")
                programs[name] = Program((), {})  # the timeline may name it despite a mistake
                programs[name] = program(name, command)
    if "env" in source.values and not {"command", "clients"} & source.values.keys():
        source.report(("env",), "[env] is for `command` and [clients], and the file has neither")
    return programs


def _text(value: object, what: str) -> str:
    text = parse_values.string(value, what)
    if "\0" in text:
        raise UsageError(f"{what} must not contain a null character")
    return text
