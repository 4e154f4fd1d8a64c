"""The argument parser and help text of the `quorate` command.

Every subcommand accepts `--json`. Those that contact a host also accept `--admin`, `--ca`,
`--token` and `--timeout`.
"""

import argparse
import os
import re
from collections.abc import Sequence
from functools import partial
from typing import Any, NoReturn
lazy import textwrap  # only the help needs it

from quorate.consistency.check.model_names import MODELS
from quorate.hosts.cli import backup_arguments, cert_arguments
from quorate.hosts.cli import commands as declared
from quorate.hosts.operations import table
from quorate.hosts.settings.path_arguments import path_string

ADMIN_DEFAULT = "127.0.0.1:7501"

GROUPS = {
    "set up a cluster": "demo host certs",
    "read and write data": "kv txn store topic",
    "run agents and work": "agent chat run queue",
    "coordinate processes": (
        "names whereis register unregister lock locks elections shards lease limit breaker"
    ),
    "monitor and diagnose": "health status statistics clients reachability partition check",
    "maintain the cluster": "member hosts transfer upgrade disk",
    "back up and recover": "backup restore resume recover snapshot snapshots",
}
"""The sections of `quorate --help`, and their commands."""

EPILOG = """\
chaos tests, which inject faults and check the results: quorate chaos --help
benchmarks, which measure latency and throughput: quorate bench --help
exit codes: 0 done, 1 refused or unavailable, 2 wrong usage
environment: QUORATE_ADMIN (addresses of admin APIs), QUORATE_TOKEN (the bearer token),
QUORATE_CA (the CA file for HTTPS)
"""

CHECK_EPILOG = "\n".join(
    (
        "models:",
        *(f"  {name:9}  {promise}" for name, promise in MODELS.items()),
        "exit codes: 0 held, 1 broken, 2 wrong usage or malformed history, 3 unknown",
    )
)

Subparsers = Any
"""The result of `add_subparsers`, whose class is private in argparse."""
ALSO_SPELT: dict[tuple[str, ...], tuple[str, ...]] = {
    ("kv", "delete"): ("kv", "del"),
    ("store", "delete"): ("store", "del"),
    ("lock", "list"): ("locks",),
}
"""Aliases that match the names of the Python methods."""


class Parser(argparse.ArgumentParser):
    """The parser of all commands. Its errors show no token."""

    def __init__(self, formatter_class: Any = argparse.HelpFormatter, **options: Any) -> None:
        # argparse would import shutil to find the terminal's width.
        super().__init__(formatter_class=partial(formatter_class, width=_columns() - 2), **options)

    def error(self, message: str) -> NoReturn:
        """Exit with a usage error, hiding any word that is long enough to be a misplaced token."""
        given, *choices = message.partition("(choose from")
        super().error(re.sub(r"(?<=[ '=])(?!--)[^\s']{16,}", "***", given) + "".join(choices))


def _columns() -> int:
    given = os.environ.get("COLUMNS", "")
    if given.isdecimal() and int(given):
        return int(given)
    try:
        return os.get_terminal_size().columns or 80
    except OSError, ValueError:
        return 80


def parse(words: Sequence[str]) -> argparse.Namespace:
    """Parse a command line. Raises `SystemExit`, as argparse does."""
    if not ("--" in words and words[0] == "lock"):  # A lock may be called "list".
        words = [*ALSO_SPELT.get(tuple(words[:2]), words[:2]), *words[2:]]
    return build(*words[:2]).parse_args(words)


def build(only: str | None = None, verb: str | None = None) -> argparse.ArgumentParser:
    """Build the parser. If `only` names a command, omit all other commands and verbs."""
    parser = Parser(
        prog="quorate",
        usage="%(prog)s [-h] [--version] COMMAND ...",
        description="Run and manage a quorate cluster.",
        epilog=EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--version", action="store_true", help="print the version and exit")
    made = parser.add_subparsers(
        prog="quorate", dest="command", metavar="COMMAND", help=argparse.SUPPRESS
    )
    # Building every command takes longer than most commands run.
    for names, add in (
        (["host"], _host),
        *(([one], partial(declared.add, ask=_ask, name=one, verb=verb)) for one in table.COMMANDS),
        (["chat"], _chat),
        (["restore", "recover"], partial(backup_arguments.add, add_command=_add)),
        (["certs"], partial(cert_arguments.add, add_command=_add)),
        (["check"], _check),
        (["demo"], _demo),
    ):
        if only is None or only in names:
            add(made)
    if only is None:
        _group_help(parser, made)
    return parser if made.choices or only == "--version" else build()


def _group_help(parser: argparse.ArgumentParser, commands: Subparsers) -> None:
    """List the commands under `GROUPS`, as text, because argparse cannot group subcommands."""
    indent = " " * (max(map(len, commands.choices)) + 2)
    wrapper = textwrap.TextWrapper(max(_columns() - 4, 2 * len(indent)), subsequent_indent=indent)
    for title, names in GROUPS.items():
        rows = (
            name.ljust(len(indent)) + commands.choices[name].description for name in names.split()
        )
        parser.add_argument_group(title, "\n".join(map(wrapper.fill, rows)))


def _add(commands: Subparsers, name: str, about: str, **options: Any) -> argparse.ArgumentParser:
    command = commands.add_parser(name, help=about, description=about, **options)
    command.add_argument("--json", action="store_true", help="print JSON")
    return command


def _ask(commands: Subparsers, name: str, about: str) -> argparse.ArgumentParser:
    asking = _add(commands, name, about)
    asking.add_argument(
        "--admin",
        metavar="[https://]HOST:PORT,...",
        help=(
            "admin API addresses; unreachable ones are skipped (default: $QUORATE_ADMIN, or "
            f"{ADMIN_DEFAULT})"
        ),
    )
    _add_path(asking, "--ca", "use HTTPS and trust this CA file (PEM; default: $QUORATE_CA)")
    asking.add_argument("--token", help="the admin API's bearer token (default: $QUORATE_TOKEN)")
    asking.add_argument(
        "--timeout",
        type=float,
        default=5.0,
        metavar="SECONDS",
        help="request timeout (default: %(default)g)",
    )
    return asking


def _host(commands: Subparsers) -> None:
    host = _add(commands, "host", "run a host until it receives SIGTERM or SIGINT")
    host.add_argument(
        "words",
        nargs="*",
        metavar="drain ID",
        help="move all agents off a host instead, through the API at --admin (see `quorate hosts`)",
    )
    host.add_argument("--timeout", type=float, default=30.0, help=argparse.SUPPRESS)
    host.add_argument(
        "--agents",
        action="append",
        default=[],
        metavar="MODULE:CLASS",
        help="an agent class that this host runs (repeatable); * allows any requested class",
    )
    host.add_argument(
        "--label",
        action="append",
        default=[],
        metavar="NAME=VALUE",
        help="a label for this host (repeatable)",
    )
    host.add_argument("--id", help="the host ID, made of a-z 0-9 . _ -")
    _add_path(host, "--data", "the data folder; each host needs its own", "FOLDER")
    host.add_argument(
        "--listen",
        metavar="HOST:PORT",
        help="the address on which to accept connections from peers",
    )
    host.add_argument(
        "--advertise",
        metavar="HOST:PORT",
        help=(
            "the address that peers connect to, if the host is behind NAT or listens on "
            "0.0.0.0 or [::]"
        ),
    )
    host.add_argument(
        "--peer",
        action="append",
        default=[],
        metavar="ID=HOST:PORT",
        help=(
            "a host of the new cluster (repeatable; this host may be omitted), or a single "
            "dns:NAME:PORT for all hosts"
        ),
    )
    host.add_argument(
        "--founders",
        type=int,
        help="with dns:, the number of hosts that bootstrap the cluster (default: 3)",
    )
    host.add_argument(
        "--command-version-max",
        type=int,
        metavar="N",
        help="postpone an upgrade: use no command version above N until it is finalized",
    )
    host.add_argument(
        "--join",
        nargs="*",
        action="extend",
        metavar="HOST:PORT",
        help="ask the members at these peer addresses to add this host, or else wait to be added",
    )
    host.add_argument(
        "--leave-on-stop",
        action="store_true",
        help="leave the cluster at a graceful stop, and rejoin at the next start",
    )
    host.add_argument(
        "--found",
        action="store_true",
        help=(
            "bootstrap the cluster without the peers that do not answer; if one of them "
            "holds the cluster's data, this creates a second cluster"
        ),
    )
    host.add_argument(
        "--restored",
        action="store_true",
        help=(
            "the data folder was restored from a volume snapshot or a disk image: do not "
            "vote until caught up (pass this for one start only)"
        ),
    )
    host.add_argument(
        "--cluster", help="the cluster name; hosts with a different name are rejected"
    )
    secret = host.add_mutually_exclusive_group()
    secret.add_argument("--secret", help="shared secret, for loopback (visible to `ps`)")
    _add_path(secret, "--secret-file", "read the shared secret from a file")
    _add_path(host, "--tls-cert", "this host's certificate (PEM)")
    _add_path(host, "--tls-key", "this host's private key (PEM)")
    _add_path(host, "--tls-ca", "the CA that signs the peers' certificates (PEM)")
    host.add_argument(
        "--admin", metavar="HOST:PORT", help="the address on which to serve the admin API"
    )
    token = host.add_mutually_exclusive_group()
    token.add_argument("--token", help="the admin API's bearer token (visible to `ps`)")
    for role in ("admin", "operate", "application", "read"):
        _add_path(
            token if role == "admin" else host,
            f"--{role}-token-file",
            f"a file with tokens of the role `{role}`",
        )
    _add_path(host, "--admin-tls-cert", "the admin API's certificate (PEM)")
    _add_path(host, "--admin-tls-key", "the admin API's private key (PEM)")
    host.add_argument(
        "--log-level",
        type=str.lower,
        choices=("debug", "info", "warning", "error"),
        default="info",
        help="log level of quorate and of the packages of --agents (default: info)",
    )
    host.add_argument(
        "--admin-tls-proxy",
        action="store_true",
        help="allow plain HTTP beyond loopback, because a proxy provides TLS",
    )
    host.add_argument(
        "--audit-data-writes",
        action="store_true",
        help="record ordinary writes in the audit log, beside administrative changes",
    )
    host.add_argument(
        "--log-format",
        choices=("text", "json"),
        default="text",
        help="format of the log on standard error (default: text)",
    )
    _add_path(host, "--config", "a TOML settings file; command line options override it")


def _add_path(options: Any, flag: str, about: str, metavar: str = "FILE") -> None:
    """Add an option that names a file or a folder to a parser or a group."""
    options.add_argument(flag, type=path_string, metavar=metavar, help=about)


def _chat(commands: Subparsers) -> None:
    chat = _ask(commands, "chat", "talk to a chat agent, starting it if it does not exist")
    chat.add_argument("name")
    chat.add_argument(
        "--model", help="the model of a new chat, such as anthropic:claude-sonnet-5-5"
    )
    chat.add_argument("--instructions", metavar="TEXT", help="the instructions of a new chat")
    _add_path(
        chat, "--data", "run a single host in this folder instead of contacting a cluster", "FOLDER"
    )


def _check(commands: Subparsers) -> None:
    about = "check a recorded history against a consistency model"
    formatter = argparse.RawDescriptionHelpFormatter
    check = _add(commands, "check", about, epilog=CHECK_EPILOG, formatter_class=formatter)
    check.add_argument(
        "history", help="a file with one JSON event per line, or - for standard input"
    )
    check.add_argument("--model", required=True, metavar="NAME", help="one of the models below")
    check.add_argument(
        "--steps",
        type=int,
        metavar="N",
        help="give up with the verdict unknown after N search steps",
    )
    check.add_argument(
        "--bound-ms", type=float, metavar="MS", help="staleness model: maximum age of a read"
    )
    check.add_argument(
        "--bound-versions",
        type=int,
        metavar="N",
        help="staleness model: maximum number of versions that a read may lag",
    )
    check.add_argument(
        "--clock-error-ms",
        type=float,
        default=0.0,
        metavar="MS",
        help="staleness model: clock error to tolerate (default: 0)",
    )
    check.add_argument(
        "--remove-wins",
        action="store_true",
        help="crdt model: a removed element never returns (2P set)",
    )


def _demo(commands: Subparsers) -> None:
    about = "run three hosts, kill the leader under load, and verify every acknowledged write"
    demo = _add(commands, "demo", about)
    demo.add_argument(
        "--seconds",
        type=float,
        default=5.0,
        help="seconds of load before the leader is killed (default: 5)",
    )
    _add_path(demo, "--data", "keep the hosts' files here", "FOLDER")
    demo.add_argument(
        "--plain", action="store_true", help="print plain lines instead of the live view"
    )
