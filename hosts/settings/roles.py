"""Defines the roles of the admin API and validates their tokens.

Each role includes the previous one. `read` changes nothing. `application` changes data, agents,
runs and queues. `operate` also changes hosts, the leader and cluster-wide settings. `admin` also
changes the membership and takes backups, which contain the cluster's keys. No error message from
this module contains a token.
"""

import os
import re
from collections.abc import Container, Mapping
from dataclasses import dataclass, field
from typing import Final, Literal

from quorate.core.errors import ConfigError, Forbidden
from quorate.hosts.settings.text_files import TOKEN_CHARS_MIN, decode_text, read_bytes, token_lines

Role = Literal["read", "application", "operate", "admin"]
ROLES: Final[tuple[Role, ...]] = ("read", "application", "operate", "admin")


@dataclass(frozen=True, slots=True)
class Token:
    """A bearer token. Its string form identifies it in logs."""

    secret: bytes = field(repr=False)
    role: Role
    name: str = field(default="", compare=False)

    def __str__(self) -> str:
        name = f" {self.name!r}" if self.name else ""
        return f"the token{name} of {self.role}"


def demand(needed: Role, given: Role, what: str) -> None:
    """Raise `Forbidden` unless the role `given` includes the role `needed`."""
    if ROLES.index(given) < ROLES.index(needed):
        raise Forbidden(f"{what} needs the role {needed!r}, but the token has the role {given!r}")


def tokens_by_role(admin_token: str | None, tokens: Mapping[str, str]) -> dict[str, str]:
    """Combine the settings `admin_token` and `admin_tokens`. Raises `ConfigError`."""
    by_role = dict(tokens)
    if admin_token is not None and by_role.setdefault("admin", admin_token) != admin_token:
        raise ConfigError("admin_token and admin_tokens both give the token of 'admin': keep one")
    return by_role


def parse_tokens(texts: Mapping[str, str], from_files: Container[str] = ()) -> list[Token]:
    """Validate the tokens of all roles. Raises `ConfigError`.

    The text of a role is one token, or the contents of a file if the role is in `from_files`.
    """
    tokens: list[Token] = []
    for role, text in texts.items():
        if role not in ROLES:  # the unknown key is not shown, because it may be a token
            raise ConfigError(f"the keys of a token setting must be roles: {', '.join(ROLES)}")
        for secret, name in token_lines(text) if role in from_files else [(text, "")]:
            if len(secret) < TOKEN_CHARS_MIN or not secret.isprintable() or " " in secret:
                raise ConfigError(
                    f"the {role} token must be at least {TOKEN_CHARS_MIN} printable characters, "
                    "no spaces: secrets.token_urlsafe(32) makes one"
                )
            # Otherwise swapped columns would make a name the token, and log the real one.
            if any(len(word) >= len(secret) for word in name.split()):
                raise ConfigError(
                    f"write each {role} token first, and then a name that is shorter than the token"
                )
            tokens.append(Token(secret.encode(), role, name))
    if len({token.secret for token in tokens}) < len(set(tokens)):
        raise ConfigError("two roles have the same token: give each its own")
    return tokens


def read_token_file(path: str) -> str:
    """Return the text of a token file. Raises `ConfigError`."""
    return decode_text(read_secret_file(path, "token"), f"the token file {path}")


def read_secret_file(path: str, kind: str) -> bytes:
    """Return the contents of a file with a secret or with tokens. Raises `ConfigError`."""
    # `--admin-token TOKEN` is an abbreviation of `--admin-token-file`, so the path may be a secret.
    if (
        len(path) >= TOKEN_CHARS_MIN
        and not re.match(r"[/.]|\w:", path)
        and not os.path.exists(path)
    ):
        raise ConfigError(f"the {kind} file cannot be read: expected a path that exists")
    return read_bytes(path, f"the {kind} file {path}")
