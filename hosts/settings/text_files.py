"""Reads settings, token and experiment files, which must be UTF-8.

An error never shows a file's contents, which may include a secret.
"""

import io
import re
from typing import TYPE_CHECKING, Any, Final
lazy import tomllib  # Commands that only decode their input start faster without it.

from quorate.core.errors import ConfigError

if TYPE_CHECKING:
    from pathlib import Path

FILE_BYTES_MAX: Final = 1 << 20
TOKEN_CHARS_MIN: Final = 16


def read_bytes(path: str | Path, what: str) -> bytes:
    """Read a small file. Raises `ConfigError` with a message that starts with `what`."""
    try:
        with open(path, "rb") as file:
            data = file.read(FILE_BYTES_MAX + 1)
    except OSError as error:
        raise ConfigError(f"{what} cannot be read: {error.strerror}") from error
    if len(data) > FILE_BYTES_MAX:
        raise ConfigError(
            f"{what} has more than {FILE_BYTES_MAX} bytes: check that it is the right file"
        )
    return data


def decode_text(data: bytes, what: str) -> str:
    """Decode a file, without its byte order mark and with Unix line ends. Raises `ConfigError`."""
    try:
        text = decode_utf8(data)
    except UnicodeDecodeError:
        raise not_utf8(what) from None
    if "\0" in text:  # ASCII text in a wider encoding is valid UTF-8
        raise not_utf8(what)
    return text


def decode_utf8(data: bytes) -> str:
    """Like `decode_text`, but allows NUL characters. Raises `UnicodeDecodeError`."""
    return io.StringIO(data.decode("utf-8-sig"), newline=None).read()


def not_utf8(what: str) -> ConfigError:
    """Return the error for input in another encoding."""
    return ConfigError(f"{what} is not UTF-8 text: convert it to UTF-8")


def read_toml(path: str | Path) -> tuple[dict[str, Any], list[str]]:
    """Return a TOML file's values, and the names in its table headers. Raises `ConfigError`."""
    what = f"the settings file {path}"
    text = decode_text(read_bytes(path, what), what)
    try:
        values = tomllib.loads(text)
    except (ValueError, RecursionError) as error:
        raise ConfigError(f"{what} is not TOML: {error}") from error
    return values, re.findall(r"""(?m)^\s*\[\s*["']?([\w-]+)""", text)


def token_lines(text: str) -> list[tuple[str, str]]:
    """Return (token, name) for each line of a token file that is not a comment."""
    lines: list[tuple[str, str]] = re.findall(r"(\S+)[ \t]*(.*\S|)", text)
    # The only token of a file has always been allowed to start with "#".
    if len(lines) == 1 and len(lines[0][0]) >= TOKEN_CHARS_MIN:
        return lines
    return [line for line in lines if not line[0].startswith("#")]
