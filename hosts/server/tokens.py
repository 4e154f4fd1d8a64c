"""Authenticates bearer tokens, and reloads the token files while the host runs.

Invariants:
- A token works only while its file lists it. An invalid file adds no token, and a missing or
  unreadable file changes nothing.
- The settings alone decide whether the API is open. Empty files admit nobody, also after a restart.
- No stream or client connection outlasts its token. Other requests in progress are answered.
"""

import hmac
import logging
import os
from collections.abc import Callable, Generator, Mapping
from contextlib import contextmanager

from quorate.core.errors import ConfigError
from quorate.hosts.settings.roles import Token, parse_tokens, read_token_file
from quorate.hosts.settings.text_files import token_lines

log = logging.getLogger("quorate.admin")


class Tokens:
    """The tokens that one admin API accepts. Raises `ConfigError` if any is invalid.

    Args:
        fixed: One token for each role.
        files: The path of a token file for each role, which replaces that role's fixed token.

    Attributes:
        is_open: Whether the API needs no token.
        problems: What is wrong with each faulty file, by its path.
    """

    def __init__(self, fixed: Mapping[str, str], files: Mapping[str, str]) -> None:
        self._last_read = {role: read_token_file(path) for role, path in files.items()}
        self.files = {role: os.path.abspath(path) for role, path in files.items()}
        self._texts = {**fixed, **self._last_read}
        """The last valid text of each role."""
        self._revoked: dict[str, set[str]] = {}
        """For each role whose file is invalid, the secrets of `_texts` that it no longer lists."""
        self.accepted = parse_tokens(self._texts, files)
        self.is_open = not self._texts
        self.problems: dict[str, str] = {}
        self._streams: dict[Callable[[], None], Token] = {}
        for role, path in self.files.items():
            _warn_if_empty(path, self._texts[role])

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
                # A start accepts such a token, as it always has.
                if any(secret.startswith("#") for secret, _ in token_lines(self._texts[role])):
                    raise ConfigError('its only line starts with "#", but is in use as a token')
                self.problems.pop(path, None)
            except ConfigError as error:
                if path not in self.problems:
                    log.warning("the token file %s is faulty: %s", path, error)
                self.problems[path] = str(error)

    def _reload(self, role: str, path: str) -> None:
        if not os.path.isfile(path):  # opening a pipe would block the event loop
            raise ConfigError("it is missing, or is not a regular file")
        text, previous = read_token_file(path), self._last_read[role]
        self._last_read[role] = text
        # A file may be half-written, so wait for two equal reads.
        if text != previous or (text == self._texts[role] and role not in self._revoked):
            return
        former, listed = dict(token_lines(self._texts[role])), dict(token_lines(text))
        self._revoked[role] = former.keys() - listed
        try:
            # Otherwise the last comment, or "#" followed by a leaked token, would become a token.
            if any(secret.startswith("#") for secret in listed.keys() - former):
                raise ConfigError("its only line is a comment: delete that line")
            parse_tokens({**self._texts, role: text}, self.files)
            self._texts[role] = text
            del self._revoked[role]
            log.info("reloaded the token file %s", path)
            _warn_if_empty(path, text)
        finally:
            self.accepted = [
                token
                for token in parse_tokens(self._texts, self.files)
                if token.secret.decode() not in self._revoked.get(token.role, ())
            ]
            for disconnect, token in list(self._streams.items()):
                if token not in self.accepted:
                    disconnect()


def _warn_if_empty(path: str, text: str) -> None:
    if not token_lines(text):
        log.warning("the token file %s has no token, so nobody has its role", path)
