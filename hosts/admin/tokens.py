"""Authenticates bearer tokens, and reloads the token files while the host runs.

Invariants:
- A file that is unreadable, invalid or half-written leaves the former tokens of its role in use.
  An API that had tokens therefore never becomes open.
- No stream or client connection outlasts its token. Other requests in progress are answered.
"""

from __future__ import annotations

import hmac
import logging
import os
from collections.abc import Callable, Generator, Mapping
from contextlib import contextmanager

from quorate.core.errors import ConfigError
from quorate.hosts.settings.roles import Token, parse_tokens, read_token_file

log = logging.getLogger("quorate.admin")


class Tokens:
    """The tokens that one admin API accepts. Raises `ConfigError` if any is invalid.

    Args:
        fixed: One token for each role.
        files: The path of a token file for each role, which replaces that role's fixed token.
    """

    def __init__(self, fixed: Mapping[str, str], files: Mapping[str, str]) -> None:
        self._last_read = {role: read_token_file(path) for role, path in files.items()}
        self.files = {role: os.path.abspath(path) for role, path in files.items()}
        self._texts = {**fixed, **self._last_read}
        self.accepted = parse_tokens(self._texts, files)
        self._problems: dict[str, str] = {}
        self._streams: dict[Callable[[], None], Token] = {}

    def find(self, secret: str) -> Token | None:
        """Look a token up with constant-time comparisons. `secret` may hold undecodable bytes."""
        given = secret.encode("utf-8", "surrogateescape")
        matches = (token for token in self.accepted if hmac.compare_digest(given, token.secret))
        return next(matches, None)

    @contextmanager
    def streaming(self, token: Token, disconnect: Callable[[], None]) -> Generator[None]:
        """Call `disconnect` if `token` is removed, or gets another role, during the block."""
        self._streams[disconnect] = token
        try:
            yield
        finally:
            del self._streams[disconnect]

    def on_tick(self) -> None:
        """Reload the files that have changed, and log each problem once."""
        for role, path in self.files.items():
            try:
                self._reload(role, path)
                self._problems.pop(role, None)
            except ConfigError as error:
                if self._problems.get(role) != str(error):
                    log.warning("the former tokens of %s stay in use: %s", path, error)
                self._problems[role] = str(error)

    def _reload(self, role: str, path: str) -> None:
        if not os.path.isfile(path):  # opening a pipe would block the event loop
            raise ConfigError("it is missing, or is not a regular file")
        text, previous = read_token_file(path), self._last_read[role]
        self._last_read[role] = text
        # A file that ends after a whole line may still be growing, so wait for two equal reads.
        if text != previous or text == self._texts[role]:
            return
        if self._texts[role].endswith("\n") and not text.endswith("\n"):
            raise ConfigError("it may be half-written, because it does not end with a line break")
        self.accepted = parse_tokens({**self._texts, role: text}, self.files)
        self._texts[role] = text
        log.info("reloaded the token file %s", path)
        for disconnect, token in list(self._streams.items()):
            if token not in self.accepted:
                disconnect()
