"""Reads settings and secret files in any Unicode encoding that an editor may have used.

Bytes from a legacy code page cannot be decoded reliably, so they are accepted only where they have
no effect, as in comments. An error gives the line number but never the line, which may contain a
secret.
"""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, Any, Final

from quorate.core.errors import ConfigError

if TYPE_CHECKING:
    from pathlib import Path

FILE_BYTES_MAX: Final = 1 << 20
TOKEN_CHARS_MIN: Final = 16
ENCODINGS: Final = (
    (rb"\xff\xfe\0\0|[^\0]\0\0\0", "utf-32-le"),
    (rb"\0\0\xfe\xff|\0\0\0[^\0]", "utf-32-be"),
    (rb"\xff\xfe|[^\0]\0[^\0]\0", "utf-16-le"),
    (rb"\xfe\xff|\0[^\0]\0[^\0]", "utf-16-be"),
)
"""Encodings by the start of a file, which is a byte order mark or ASCII text."""
NO_TEXT: Final = "[\udc80-\udcff]"
CAUSES: Final = (
    (f"{NO_TEXT}|\0", "is not UTF-8: save the file as UTF-8"),
    ("[\u2018-\u201f\xab\xbb]", 'has typographic quotes: write "'),
    ("[\xa0\u2000-\u200f\u202f\u3000\ufeff]", "has an unusual or invisible space: retype it"),
    ("^```", "is a Markdown code fence: delete it"),
    (r'"[^"]*\\', "has a backslash between double quotes: write 'single quotes'"),
    (r"^\s*[\w-]+\s*:", "has a colon: write name = value"),
    (
        r"=\s*[A-Za-z/.~]|=\s*[\d.]+:",
        "has a bare word: put strings in quotes, and write booleans as true or false",
    ),
)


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


def encoding_of(data: bytes) -> str:
    """Return the encoding of text that starts with these bytes."""
    return next((name for start, name in ENCODINGS if re.match(start, data)), "utf-8")


def text_of(data: bytes) -> str:
    """Decode text, drop its byte order mark and normalize line ends. Bad bytes match `NO_TEXT`."""
    try:
        text = data.decode(encoding_of(data))
    except UnicodeDecodeError:
        text = data.decode("utf-8", "surrogateescape")
    return re.sub("\r\n?", "\n", text.lstrip("\ufeff").removesuffix("\x1a"))


def read_toml(path: str | Path) -> tuple[dict[str, Any], list[str]]:
    """Return a TOML file's values, and the names in its table headers. Raises `ConfigError`."""
    import tomllib  # Commands that only decode their input start faster without it.

    what = f"the settings file {path}"
    text = text_of(read_bytes(path, what))
    try:
        values = tomllib.loads(text)
    except (ValueError, RecursionError) as error:
        raise ConfigError(f"{what} is not TOML: {error}{likely_cause(text, error)}") from error
    for name, value in values.items():
        if re.search(NO_TEXT, json.dumps([name, value], ensure_ascii=False, default=str)):
            raise ConfigError(
                f"{what} is not UTF-8, and {name!r} has a character that depends on its code "
                "page: save the file as UTF-8"
            )
    return values, re.findall(r"""(?m)^\s*\[\s*["']?([\w-]+)""", text)


def likely_cause(text: str, error: Exception) -> str:
    """Return the end of a message that explains a TOML syntax error, or an empty string."""
    at = re.search(r"at line (\d+)", str(error))
    line = text.split("\n")[int(at[1]) - 1] if at else ""
    return next((f"; that line {why}" for sign, why in CAUSES if re.search(sign, line)), "")


def token_lines(text: str) -> list[tuple[str, str]]:
    """Return (token, name) for each line of a token file that is not a comment."""
    lines: list[tuple[str, str]] = re.findall(r"(\S+)[ \t]*(.*\S|)", text)
    # The only token of a file has always been allowed to start with "#".
    if len(lines) == 1 and len(lines[0][0]) >= TOKEN_CHARS_MIN:
        return lines
    return [line for line in lines if not line[0].startswith("#")]
