"""`quorate host`: options and the settings file become one set of values, and mistakes are
named."""

import asyncio
from pathlib import Path

import pytest

import quorate
from quorate.core.errors import ConfigError
from quorate.hosts.cli.parser import build
from quorate.hosts.cli.settings import gather, read_secret, secret_files

pytestmark = pytest.mark.slow

TOKEN = "a-token-of-enough-letters"


def gathered(*words: str) -> dict[str, object]:
    return gather(build().parse_args(["host", *words]))


def test_options_win_over_the_file(tmp_path: Path) -> None:
    file = tmp_path / "a.toml"
    file.write_text('id = "a"\ndata = "data/a"\nlisten = "127.0.0.1:7401"\nadmin = "127.0.0.1:1"\n')
    values = gathered("--config", str(file), "--admin", "127.0.0.1:2")
    assert values == {
        "id": "a",
        "data": "data/a",
        "listen": "127.0.0.1:7401",
        "admin": "127.0.0.1:2",
    }


def test_a_host_counts_itself_among_its_peers() -> None:
    values = gathered(
        *("--id", "a", "--data", "d", "--listen", "127.0.0.1:1", "--peer", "b=127.0.0.1:2")
    )
    assert values["peers"] == {"a": "127.0.0.1:1", "b": "127.0.0.1:2"}


def test_a_host_counts_itself_at_the_address_that_others_dial() -> None:
    words = ("--id", "a", "--data", "d", "--listen", "0.0.0.0:1", "--peer", "b=b.example:2")
    values = gathered(*words, "--advertise", "a.example:1")
    assert values["peers"] == {"a": "a.example:1", "b": "b.example:2"}
    assert (values["listen"], values["advertise"]) == ("0.0.0.0:1", "a.example:1")


def test_secrets_and_tls_come_from_files(tmp_path: Path) -> None:
    secret = tmp_path / "secret"
    secret.write_text("shared\n")
    values = gathered(
        *("--id", "a", "--data", "d", "--secret-file", str(secret), "--admin-token-file"),
        *(str(secret), "--tls-cert", "c.pem", "--tls-key", "k.pem", "--tls-ca", "ca.pem"),
        *("--admin-tls-cert", "admin.pem", "--admin-tls-key", "admin.key"),
    )
    assert values["secret"] == values["admin_token"] == "shared"
    assert values["tls"] == {"certificate": "c.pem", "key": "k.pem", "authority": "ca.pem"}
    assert values["admin_tls"] == {"certificate": "admin.pem", "key": "admin.key"}


def test_the_token_of_the_admin_api_is_also_taken_from_the_command_line() -> None:
    """The word that every other command uses guards the host that is given it."""
    assert gathered("--id", "a", "--data", "d", "--token", TOKEN)["admin_token"] == TOKEN
    assert gathered("--id", "a", "--data", "d", "--token", "")["admin_token"] == ""


@pytest.mark.parametrize(
    ("words", "why"),
    [
        ((), "--id"),
        (("--id", "a"), "--data"),
        (("--id", "a", "--data", "d", "--peer", "b"), "id=host:port"),
        (("--id", "a", "--data", "d", "--peer", "b=127.0.0.1:2"), "--listen"),
        (("--id", "a", "--data", "d", "--secret-file", "nowhere"), "cannot be read"),
        (("--config", "nowhere.toml"), "cannot be read"),
    ],
)
def test_a_mistake_is_named(words: tuple[str, ...], why: str) -> None:
    with pytest.raises(ConfigError, match=why):
        gathered(*words)


def test_an_unknown_key_in_the_file_is_named_with_what_was_meant(tmp_path: Path) -> None:
    file = tmp_path / "a.toml"
    file.write_text('id = "a"\ndata = "d"\nlisten_on = "127.0.0.1:7401"\n')
    with pytest.raises(ConfigError, match=r"listen_on.*listen"):
        gathered("--config", str(file))


def test_the_files_that_hold_a_secret_are_known(tmp_path: Path) -> None:
    for name, text in (("plain", ""), ("secrets", f'admin_token = "{TOKEN}"')):
        (tmp_path / name).write_text(text)
    words = ["host", "--secret-file", "s", "--admin-token-file", "t", "--config"]
    plain = build().parse_args([*words, str(tmp_path / "plain")])
    assert secret_files(plain) == ["s", "t"]
    secrets = build().parse_args([*words, str(tmp_path / "secrets")])
    assert secret_files(secrets) == ["s", "t", str(tmp_path / "secrets")]


@pytest.mark.parametrize("mark", ["", "\ufeff"])
def test_files_are_read_as_editors_save_them(tmp_path: Path, mark: str) -> None:
    file, token = tmp_path / "a.toml", tmp_path / "token"
    text = f'{mark}id = "a"\r\ndata = "Köln"\radmin_tokens = {{ read = "r", operate = "o" }}'
    file.write_bytes(text.encode())
    token.write_bytes(f"{mark}{TOKEN}\r\n".encode())
    values = gathered("--config", str(file), "--read-token-file", str(token))
    assert read_secret(str(token)) == TOKEN
    assert values.pop("admin_token_files") == {"read": str(token)}
    assert values == {"id": "a", "data": "Köln", "admin_tokens": {"read": TOKEN, "operate": "o"}}


@pytest.mark.parametrize("option", ["--config", "--read-token-file", "--secret-file"])
@pytest.mark.parametrize("mark", ["", "\ufeff"])
@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"])
def test_a_file_in_another_encoding_is_refused_by_name(
    tmp_path: Path, encoding: str, mark: str, option: str
) -> None:
    file = tmp_path / "wide"
    file.write_bytes(f"{mark}{TOKEN}\r\n".encode(encoding))
    with pytest.raises(ConfigError, match="is not UTF-8 text: convert it") as refused:
        gathered("--id", "a", "--data", "d", option, str(file))
    assert str(file) in str(refused.value)


@pytest.mark.parametrize(
    ("line", "why"),
    [
        ('secret = "hush, Köln"'.encode("cp1252"), "not UTF-8 text"),
        ("secret = “hush”".encode(), "not TOML.*line 2"),
        (b"secret = hush", "not TOML.*line 2"),
        (b"data = 7", "data must be a quoted string"),
        pytest.param(b"data = " + b"[" * 5000, "not TOML", id="deep"),
    ],
)
def test_a_file_is_refused_with_the_cause(tmp_path: Path, line: bytes, why: str) -> None:
    (tmp_path / "a").write_bytes(b'id = "a"\n' + line + b"\n")
    with pytest.raises(ConfigError, match=why) as refused:
        gathered("--config", str(tmp_path / "a"))
    assert "hush" not in str(refused.value).replace(str(tmp_path), "")


@pytest.mark.parametrize("start", [b"\0", b"\xff\xfe", b"\xfe\xff", b"\xef\xbb\xbf"])
def test_a_secret_may_be_random_bytes(tmp_path: Path, start: bytes) -> None:
    file, data = tmp_path / "secret", start + bytes(range(121, 152))
    file.write_bytes(data)
    assert read_secret(str(file)) == data.hex()
    file.write_bytes(data[-10:])
    with pytest.raises(ConfigError, match=r"has 10 bytes.*token_urlsafe"):
        read_secret(str(file))


def test_a_folder_that_cannot_be_made_is_named(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    for folder in ("file", "file/a", "x" * 300):
        with pytest.raises(quorate.StorageFailed, match=folder):
            asyncio.run(quorate.Host.open(tmp_path / folder, host_id="a").start())
