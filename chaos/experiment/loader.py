"""Loads an experiment file, and reports all its mistakes before anything starts."""

import dataclasses
import re
import string
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, cast

from quorate.chaos.experiment import parse_values
from quorate.chaos.experiment.agent_loader import agent_class, user_function
from quorate.chaos.experiment.model import MANAGED, Experiment
from quorate.chaos.experiment.parse_expectations import read_expectations
from quorate.chaos.experiment.parse_operations import read_mix
from quorate.chaos.experiment.parse_programs import read_programs
from quorate.chaos.experiment.parse_timeline import read_timeline
from quorate.chaos.experiment.source_text import Place, Source
from quorate.chaos.live.runner.options import HOSTS_MAX
from quorate.core.errors import UsageError
from quorate.hosts.node.runtime.wiring import raft_config_of
from quorate.hosts.settings.config import Settings, make_settings
from quorate.hosts.settings.value_checks import checked_path

KEYS: Final = (
    *("description", "hosts", "duration", "seed", "replicas", "agents", "timeline", "expect"),
    *("operations", "settings", "host_settings", "on_start", "command", "clients", "env"),
)
TABLES: Final = ("operations", "settings", "host_settings", "clients", "env")
MISPLACED: Final = [key for key in KEYS if key not in ("hosts", *TABLES)]
"""The top-level keys that no table has."""
SEED_BITS_MAX: Final = 63
NAME_CHARS_MAX: Final = 60


def load(path: str | Path) -> Experiment:
    """Read and validate an experiment file. This imports the modules that it names.

    Args:
        path: The TOML file.

    Returns:
        The experiment.

    Raises:
        ExperimentError: The file cannot be read, or has mistakes. The message lists all of them.
    """
    path = checked_path(path, "the experiment file")
    source = Source(path)
    values, file = source.values, Path(path).absolute()
    _lift_misplaced(source)
    source.check_keys((), values, KEYS)
    hosts: tuple[str, ...] = ()
    duration_s, seed, description = None, 1, ""
    with source.at("hosts"):
        hosts = _hosts(values.get("hosts", 3))
    with source.at("duration"):
        if "duration" not in values:
            raise UsageError('the duration is missing: add a line such as duration = "20 s"')
        duration_s = parse_values.seconds(values["duration"], "duration")
    with source.at("seed"):
        seed = parse_values.integer(values.get("seed", 1), "seed", 0, 2**SEED_BITS_MAX - 1)
    with source.at("description"):
        description = parse_values.string(values.get("description", ""), "description")
    if not hosts:  # everything else refers to them
        source.raise_mistakes()
    agents = _imported(source, "agents", agent_class, file.parent)
    programs = read_programs(source, hosts, file.parent)
    clients = [name for name in programs if name not in hosts]
    mix = read_mix(source, hosts, file.parent, duration_s or 0.0)
    if "replicas" in values:
        with source.at("replicas"):
            what = f"replicas, in a cluster of {len(hosts)},"
            replicas = parse_values.integer(values["replicas"], what, 1, len(hosts))
            mix = mix and tuple(dataclasses.replace(entry, replicas=replicas) for entry in mix)
    expectations = read_expectations(source, hosts, mix, file.parent)
    if mix and any(expectation.kind == "function" for expectation in expectations):
        mix = tuple(dataclasses.replace(entry, records_results=True) for entry in mix)
    if isinstance(values.get("on_start"), str):  # one hook or a list, as in the pytest marker
        values["on_start"] = [values["on_start"]]
    experiment = Experiment(
        name=re.sub(r"[^\w.-]+", "-", file.stem)[:NAME_CHARS_MAX],
        path=file,
        hosts=_host_settings(source, hosts),
        duration_s=duration_s or 0.0,
        operations=mix or (),
        timeline=read_timeline(source, hosts, duration_s or float("inf"), mix, clients),
        expectations=expectations,
        agents=tuple(dict.fromkeys([*agents, *(one.agent for one in mix or () if one.agent)])),
        seed=seed,
        description=description,
        on_start=tuple(_imported(source, "on_start", user_function, file.parent)),
        programs=programs,
    )
    source.raise_mistakes()
    return experiment


def _lift_misplaced(source: Source) -> None:
    """Report top-level keys below a table header, where TOML makes them part of that table."""
    tables: list[tuple[Place, Any]] = [
        ((key,), source.values.get(key)) for key in ("settings", "clients", "env")
    ]
    operations, own = source.values.get("operations"), source.values.get("host_settings")
    if isinstance(operations, list):
        tables += [(("operations", i), one) for i, one in enumerate(cast("list[Any]", operations))]
    if isinstance(own, dict):
        tables += [(("host_settings", h), one) for h, one in cast("dict[str, Any]", own).items()]
    for place, table in tables:
        for key in MISPLACED:
            if isinstance(table, dict) and key in table:
                source.report((*place, key), f"move `{key}` above the first [table] of the file")
                del table[key]


def _hosts(value: object) -> tuple[str, ...]:
    if not isinstance(value, list):
        count = parse_values.integer(value, "hosts, unless it is a list of names,", 1, HOSTS_MAX)
        return tuple(string.ascii_lowercase[:count])
    names = [parse_values.string(name, "a host's name") for name in cast("list[Any]", value)]
    if not 1 <= len(names) <= HOSTS_MAX:
        raise UsageError(f"there must be 1 to {HOSTS_MAX} hosts, not {len(names)}")
    for name in names:
        parse_values.process_name(name, "host")
        if names.count(name) > 1:
            raise UsageError(f"the host {name!r} is listed twice")
    return tuple(names)


def _imported(
    source: Source, key: str, load: Callable[[str, Path], object], folder: Path
) -> list[str]:
    """Return the names in the list `key` that `load` can import, and report the others."""
    found: list[str] = []
    with source.at(key):
        for index, name in enumerate(parse_values.items(source.values.get(key, []), key)):
            with source.at(key, index):
                load(parse_values.string(name, f"an entry of {key}"), folder)
                found.append(name)
    return found


def _host_settings(source: Source, hosts: Sequence[str]) -> dict[str, dict[str, Any]]:
    shared = _settings(source, ("settings",), source.values.get("settings", {}), {})
    found = {host: dict(shared) for host in hosts}
    with source.at("host_settings"):
        tables = parse_values.table(source.values.get("host_settings", {}), "host_settings")
        for host, own in tables.items():
            place = ("host_settings", host)
            with source.at(*place):
                found[parse_values.choice(host, "host", hosts)] = _settings(
                    source, place, own, shared
                )
    return found


def _settings(
    source: Source, place: Place, table: object, shared: Mapping[str, Any]
) -> dict[str, Any]:
    """Return `shared` with the settings of a table, or unchanged if they contradict each other."""
    own: dict[str, Any] = {}
    names = {one.name for one in dataclasses.fields(Settings)} - {*MANAGED, "agents"}
    with source.at(*place):
        for key, value in parse_values.table(table, ".".join(map(str, place))).items():
            with source.at(*place, key):
                if key in MANAGED:
                    raise UsageError(f"the setting {key!r} is chosen by the experiment's runner")
                make_settings({parse_values.choice(key, "setting", names): value})
                own[key] = value
    try:
        raft_config_of(make_settings({**shared, **own}))
    except UsageError as error:
        source.report((*place, next((key for key in own if key in str(error)), "")), str(error))
        return dict(shared)
    return {**shared, **own}
