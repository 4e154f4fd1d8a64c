"""Merges the options of `quorate host` with its settings file. Options override the file.

`hosts/settings/config.py` validates the values.
"""

import argparse
import os
from typing import Any, cast

from quorate.core.errors import ConfigError
from quorate.core.wire.auth import SharedSecret
from quorate.hosts.settings.config import SECRETS, load_toml
from quorate.hosts.settings.roles import ROLES, read_secret_file, read_token_file
from quorate.hosts.settings.text_files import decode_utf8, not_utf8
from quorate.hosts.settings.value_checks import refuse_credentials

PLAIN = (
    "id",
    "data",
    "listen",
    "advertise",
    "cluster",
    "secret",
    "admin",
    "founders",
    "command_version_max",
)
TLS = {
    "tls": {"tls_cert": "certificate", "tls_key": "key", "tls_ca": "authority"},
    "admin_tls": {"admin_tls_cert": "certificate", "admin_tls_key": "key"},
}


def gather(args: argparse.Namespace) -> dict[str, Any]:
    """Return `id`, `data` and the host's keyword arguments. Raises `ConfigError`."""
    given = {name: value for name in PLAIN if (value := getattr(args, name)) is not None}
    values = (load_toml(args.config) if args.config else {}) | given
    for name in ("leave_on_stop", "found", "restored", "admin_tls_proxy", "audit_data_writes"):
        if getattr(args, name):
            values[name] = True
    if args.join is not None:
        values["join"] = ",".join(args.join) if args.join else True
    if args.secret_file:
        values["secret"] = read_secret(args.secret_file)
    _gather_tokens(args, values)
    for setting, options in TLS.items():
        files = {name: getattr(args, option) for option, name in options.items()}
        if any(files.values()):
            values[setting] = {name: path for name, path in files.items() if path}
    if args.agents:
        values["agents"] = args.agents
    if args.label:
        values["labels"] = dict(map(label, args.label))
    if len(args.peer) == 1 and args.peer[0].startswith("dns:"):
        values["peers"] = args.peer[0]
    elif args.peer:
        values["peers"] = dict(map(peer, args.peer))
    for name in ("id", "data"):
        if not values.get(name):
            raise ConfigError(f"a host needs --{name} (or {name} in the --config file)")
    _count_itself(values)
    return values


def _gather_tokens(args: argparse.Namespace, values: dict[str, Any]) -> None:
    """Merge the tokens. An option overrides only the file's token for the same role."""
    for setting in ("admin_tokens", "admin_token_files"):
        if not isinstance(values.get(setting, {}), dict):
            raise ConfigError(f"{args.config}: {setting} must be a table, by role")
    table = next((name for name in ("admin_tokens", "admin_token_files") if name in values), "")
    tokens = cast("dict[str, Any]", values.pop("admin_tokens", {}))
    files = cast("dict[str, Any]", values.pop("admin_token_files", {}))
    given = {} if args.token is None else {"admin": args.token}
    paths = _token_files(args)
    for role, path in paths.items():  # read now, because a pipe can be read only once
        given[role] = read_token_file(path).strip()
    tokens |= given
    if "admin" in given:
        values["admin_token"] = tokens.pop("admin")
    files = {role: path for role, path in files.items() if role not in given}
    files |= {role: path for role, path in paths.items() if os.path.isfile(path)}
    if files:
        values["admin_token_files"] = files
    if tokens:
        values["admin_tokens"] = tokens
    elif table and not files and "admin_token" not in values:
        raise ConfigError(
            f"{args.config}: {table} is empty, which would leave the admin API open: add a "
            "token, or remove the table"
        )


def _token_files(args: argparse.Namespace) -> dict[str, str]:
    return {role: path for role in ROLES if (path := getattr(args, f"{role}_token_file"))}


def secret_files(args: argparse.Namespace) -> list[str]:
    """Return the files named by these options that contain a secret."""
    files = [args.secret_file, *_token_files(args).values()]
    if args.config and any(name in load_toml(args.config) for name in SECRETS):
        files.append(args.config)
    return [path for path in files if path]


def _count_itself(values: dict[str, Any]) -> None:
    """Add this host to `peers`, because the command line may omit it."""
    peers = values.get("peers")
    if isinstance(peers, dict) and peers and values["id"] not in peers and not values.get("join"):
        if "listen" not in values:
            raise ConfigError(
                "with --peer a host needs --listen too, so that its peers can reach it"
            )
        peers[values["id"]] = values.get("advertise") or values["listen"]


def label(text: str) -> tuple[str, str]:
    """Parse `zone=north` into a pair."""
    name, equals, value = text.partition("=")
    if not (name and equals):
        raise ConfigError(f"--label {text!r}: expected name=value, for example zone=north")
    return name, value


def peer(text: str) -> tuple[str, str]:
    """Parse `b=127.0.0.1:7402` into a pair."""
    refuse_credentials(text, "--peer")
    name, equals, address = text.partition("=")
    if not (name and equals and address):
        raise ConfigError(f"--peer {text!r}: expected id=host:port, for example b=127.0.0.1:7402")
    return name, address


def read_secret(path: str) -> str:
    """Return a secret file's stripped text, or its hex if it is binary. Raises `ConfigError`."""
    data = read_secret_file(path, "secret")
    # Text in a wider encoding must not pass for random bytes, which have few zeros.
    if data.count(0) > len(data) / 4:
        raise not_utf8(f"the secret file {path}")
    try:
        text = decode_utf8(data).strip()
    except UnicodeDecodeError:
        SharedSecret(data)  # Rejects a secret that is too short.
        return data.hex()
    if not text:
        raise ConfigError(f"the secret file {path} is empty")
    return text
