"""Misplaced settings, shell syntax and stray secrets work as meant or are refused, without echo."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

import quorate
from quorate.bench.__main__ import main as bench
from quorate.chaos.cli.main import main as chaos
from quorate.core.errors import ConfigError
from quorate.hosts.backup.recovering import survey
from quorate.hosts.backup.restoring import hosts_of, restore
from quorate.hosts.cli.main import main
from quorate.hosts.cli.parser import parse
from quorate.hosts.cli.settings import gather

TOKEN = "hush-0123456789-abcdef"
TABLES = ["labels", "capacity", "peers", "dial", "tls", "admin_tls", "admin_tokens", "security"]
BAD_PATHS = ["", " ", "-", "${DATA}/a", "$DATA/a", "a-$HOSTNAME", "%APPDATA%\\a", "~nobody-here/a"]


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    return tmp_path / "home"


def host_from(text: str, *words: str) -> quorate.Host:
    Path("host.toml").write_text(f'id = "a"\ndata = "a"\n{text}\n')
    values = gather(parse(["host", "--config", "host.toml", *words]))
    return quorate.Host(values.pop("id"), **values)


@pytest.mark.parametrize("table", TABLES)
@pytest.mark.parametrize(
    "line",
    [
        *(
            f'{key} = "{TOKEN}"'
            for key in ("admin_token", "secret", "admin-tokn", "SECRT", "token")
        ),
        f'admin_tokens.read = "{TOKEN}"',
        'admin_token_file = "t"',
        'admin = "192.168.100.10:7501"',
        'cluster = "shop"',
        'data = "/srv/a"',
        "timeout_s = 3",
        'timeout_s = "3"',
        "join = true",
        'agents = ["shop:Cart"]',
    ],
)
def test_a_setting_below_a_header_is_refused(table: str, line: str) -> None:
    with pytest.raises(ConfigError, match=r"move \S+ above the first table") as refused:
        host_from(f"[{table}]\n{line}")
    assert TOKEN not in str(refused.value)


def test_entries_that_only_share_a_name_with_a_setting_are_kept() -> None:
    labels = {"admin": "ann", "data": "ssd", "tls": "yes", "token": "ring", "cluster": "blue"}
    lines = "".join(f'{name} = "{value}"\n' for name, value in labels.items())
    tables = f'[capacity]\nagents = 9\n[dial]\ndata = "b:1"\n[admin_tokens]\nadmin = "{TOKEN}"'
    settings = host_from(f"[labels]\n{lines}{tables}", "--cluster", "shop").settings
    assert (settings.labels, settings.capacity) == (labels, {"agents": 9})
    assert host_from('labels = { cluster = "blue" }').settings.labels == {"cluster": "blue"}


def test_a_long_path_of_a_tls_key_is_not_taken_for_a_secret() -> None:
    files = 'certificate = "a.pem"\nkey = "certificates/host-a.key"\nauthority = "ca.pem"'
    assert host_from(f"[tls]\n{files}").settings.tls.key == "certificates/host-a.key"


@pytest.mark.parametrize(
    "settings",
    [
        {"labels": {"admin_token": TOKEN}},
        {"labels": {"database": f"postgres://ann:{TOKEN}@db/shop"}},
        {"labels": {"a": TOKEN, "b": 1}},
        {"capacity": {"a": TOKEN}},
        {"dial": {"b": TOKEN}},
        {"peers": {"a": f":{TOKEN}@a:1"}},
        {"peers": f"dns:{TOKEN}@a:1"},
        {"admin": f"http://:{TOKEN}@127.0.0.1:0"},
        {"admin": {"token": TOKEN}},
        {"admin_token": [TOKEN]},
        {"tls": quorate.TlsFiles("a.pem", f"-----BEGIN {TOKEN}", "ca.pem")},
    ],
)
def test_a_stray_secret_is_refused_without_being_shown(settings: dict[str, Any]) -> None:
    with pytest.raises(ConfigError) as refused:
        quorate.Host("a", data="a", **settings)
    assert TOKEN not in str(refused.value)


@pytest.mark.parametrize(
    "words",
    [
        f"status --tokn {TOKEN}",
        f"status --tokn={TOKEN}",
        f"--token {TOKEN} status",
        f"status --admin http://:{TOKEN}@127.0.0.1:1",
        f"status --admin 127.0.0.1:1?token={TOKEN}",
        f"host --id a --data a --admin-token {TOKEN}",
    ],
)
def test_a_command_does_not_show_a_stray_token(words: str, capsys: Any) -> None:
    with pytest.raises(SystemExit, match="2"):
        raise SystemExit(main(words.split()))
    assert TOKEN not in capsys.readouterr().err


def test_a_client_does_not_show_the_token_of_a_url() -> None:
    with pytest.raises(ConfigError) as refused:
        quorate.connect(f"http://:{TOKEN}@127.0.0.1:1")
    assert TOKEN not in str(refused.value)
    link = pytest.importorskip("quorate.hosts.adapters.celery.link")
    assert TOKEN not in repr(link.parse(f"quorate://:{TOKEN}@127.0.0.1:1"))
    with pytest.raises(ConfigError, match="percent-encode"):
        link.parse(f"quorate://:{TOKEN}/rest@127.0.0.1:1")


@pytest.mark.parametrize(
    "text", ["${A_TOKEN}", "${A:-b}", "$A_TOKEN", "%TOKEN%", "$(cat t)", "{{ t }}"]
)
def test_an_unexpanded_variable_is_refused(text: str) -> None:
    tables = {"admin_tokens": {"read": text}, "labels": {"zone": text}}
    for name, value in {"admin_token": text, "secret": text, "cluster": text, **tables}.items():
        with pytest.raises(ConfigError, match="does not expand"):
            quorate.Host("a", data="a", **{name: value})


def test_a_random_token_may_contain_shell_characters() -> None:
    quorate.Host("a", data="a", admin_token="x$AB9%CDE%q{7}$k2Lm~")


@pytest.mark.parametrize("path", BAD_PATHS)
def test_every_path_keyword_refuses_a_bad_path(path: str) -> None:
    for call in (
        lambda: quorate.Host("a", data=path),
        lambda: quorate.Host.open(path, host_id="a"),
        lambda: quorate.Host("a", data="a", tls=quorate.TlsFiles("a.pem", path, "ca.pem")),
        lambda: quorate.Cluster.local(1, folder=path),
        lambda: quorate.connect(ca=path),
        lambda: restore(path, check=True),
        lambda: hosts_of([path]),
        lambda: survey(path),
    ):
        with pytest.raises(ConfigError, match=r"give (a path|the value|the full path)"):
            call()


@pytest.mark.parametrize("path", ["", "${DATA}/a"])
@pytest.mark.parametrize(
    ("command", "words"),
    [
        *((main, f"host --{flag}") for flag in ("admin-token-file", "secret-file", "config")),
        *((main, words) for words in ("host --tls-ca", "certs init --dir", "backup", "restore")),
        *((main, words) for words in ("recover --data", "status --ca", "demo --data")),
        (chaos, "run --folder"),
        (chaos, "suite --page"),
        (bench, "run --json"),
        (bench, "compare a.json"),
        (bench, "tradeoffs --out"),
    ],
)
def test_every_path_flag_refuses_a_bad_path(
    command: Any, words: str, path: str, capsys: Any
) -> None:
    with pytest.raises(SystemExit, match="2"):
        command([*words.split(), path])
    assert "the path" in capsys.readouterr().err


def test_an_empty_ca_variable_does_not_turn_tls_off(monkeypatch: Any, capsys: Any) -> None:
    monkeypatch.setenv("QUORATE_CA", "")
    assert main(["status", "--admin", "127.0.0.1:1"]) == 2
    assert "QUORATE_CA is empty" in capsys.readouterr().err


def test_a_tilde_is_the_home_folder(home: Path) -> None:
    host = host_from('tls = { certificate = "~/c", key = "~/k", authority = "~/a" }', "--data=~/a")
    assert (host.data, host.settings.tls.key) == (home / "a", str(home / "k"))
    assert quorate.Host.open("~/a").data == hosts_of(["~/a"])[0].folder == home / "a"


@pytest.mark.parametrize("path", ["~/a", "${DATA}/a"])
def test_a_folder_that_an_earlier_release_named_literally_stays_in_use(path: str) -> None:
    Path(path).mkdir(parents=True)
    with pytest.warns(UserWarning, match="literal name"):
        assert quorate.Host("a", data=path).data == Path(path).absolute()
