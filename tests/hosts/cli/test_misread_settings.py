"""Misplaced settings, shell syntax and stray secrets work as meant or are refused, without echo."""

import asyncio
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import quorate
from quorate.bench.__main__ import main as bench
from quorate.chaos.cli.main import main as chaos
from quorate.core.errors import ConfigError
from quorate.hosts.cli.main import main
from quorate.hosts.cli.parser import parse
from quorate.hosts.cli.settings import gather
from quorate.hosts.node.backup.recover import survey
from quorate.hosts.node.backup.restore import hosts_of, restore
from quorate.hosts.node.datadir.folder import LOG
from tests.hosts.cli.support import Shell, in_shell
from tests.scenarios import run_real

pytestmark = pytest.mark.processes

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
        *(f'{key} = "{TOKEN}"' for key in ("admin_token", "secret", "admin-tokn", "SCERET")),
        f'admin_tokens.read = "{TOKEN}"',
        'token = "short"',
        'secret_file = "/etc/secret"',
    ],
)
def test_a_secret_below_a_header_is_refused(table: str, line: str) -> None:
    with pytest.raises(ConfigError, match=r"move \S+ above the first table") as refused:
        host_from(f"[{table}]\n{line}")
    assert TOKEN not in str(refused.value)


@pytest.mark.parametrize("table", TABLES)
@pytest.mark.parametrize(
    "line",
    [
        'admin = "192.168.100.10:7501"',
        'cluster = "shop"',
        'data = "/srv/a"',
        "timeout_s = 3",
        'timeout_s = "3"',
        "join = true",
        'agents = ["shop:Cart"]',
    ],
)
def test_another_setting_below_a_header_is_reported(table: str, line: str) -> None:
    advice = r"move \S+ above the first table"
    if table in ("labels", "capacity", "peers", "dial"):
        with pytest.warns(UserWarning, match=advice), suppress(ConfigError):  # for a wrong type
            host_from(f"[{table}]\n{line}")
    else:
        with pytest.raises(ConfigError, match=advice):
            host_from(f"[{table}]\n{line}")


@pytest.mark.filterwarnings("ignore:.*above the first table")
@pytest.mark.parametrize(
    ("table", "name", "value"),
    [
        *(("labels", name, "prod") for name in ("cluster", "id", "data", "admin", "tls", "agents")),
        *(("capacity", name, 5) for name in ("agents", "token", "secret")),
        *(
            (table, name, "127.0.0.1:1")
            for table in ("peers", "dial")
            for name in ("data", "token")
        ),
    ],
)
def test_a_label_resource_or_peer_may_be_named_like_a_setting(table: str, name: str, value) -> None:
    host = host_from(f'listen = "127.0.0.1:2"\n[{table}]\n{name} = {value!r}')
    assert getattr(host.settings, table)[name] == value


def test_the_role_admin_is_not_taken_for_the_setting() -> None:
    assert host_from(f'[admin_tokens]\nadmin = "{TOKEN}"').settings.admin_tokens == {"admin": TOKEN}


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("admin_open", "no"),
        ("admin_token_required", "yes"),
        ("tls_secret", "quorate-tls-production"),
        ("db_secret", "quorate-db-production"),
        ("eos_token", "<|end_of_the_text|>"),
        ("image", "oci://app:1.2@sha256:abcdef0123456789"),
        ("currency", "$USD"),
        ("template", "${name}"),
    ],
)
def test_a_harmless_label_is_accepted_below_a_header(name: str, text: str) -> None:
    assert host_from(f'[labels]\n{name} = "{text}"').settings.labels == {name: text}


@pytest.mark.parametrize("name", ["cluster", "admin", "secret", "secrets"])
def test_any_label_is_accepted_inline_by_flag_and_in_python(name: str) -> None:
    text = "quorate-production"
    expect = partial(pytest.raises, ConfigError) if "secret" in name else pytest.warns
    with expect(match=f"write labels = {{ {name} = "):
        host_from(f'[labels]\n{name} = "{text}"')
    for host in (
        host_from(f'labels = {{ {name} = "{text}" }}'),
        host_from("", "--label", f"{name}={text}"),
        quorate.Host("a", data="a", labels={name: text}),
    ):
        assert host.settings.labels == {name: text}


@pytest.mark.runner(run=run_real)
async def test_the_own_entry_in_peers_may_be_empty() -> None:
    async with quorate.Host("a", data="a", peers={"a": ""}, listen="127.0.0.1:0") as host:
        await host.ready(30)


def test_a_long_path_of_a_tls_key_is_not_taken_for_a_secret() -> None:
    files = 'certificate = "a.pem"\nkey = "certificates/host-a.key"\nauthority = "ca.pem"'
    assert host_from(f"[tls]\n{files}").settings.tls.key == "certificates/host-a.key"


@pytest.mark.parametrize(
    "settings",
    [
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
    link = pytest.importorskip("quorate.hosts.adapters.celery.client_connection")
    assert TOKEN not in repr(link.parse(f"quorate://:{TOKEN}@127.0.0.1:1"))
    with pytest.raises(ConfigError, match="percent-encode"):
        link.parse(f"quorate://:{TOKEN}/rest@127.0.0.1:1")


@pytest.mark.parametrize("text", ["${A_TOKEN}", "x-${a}", "${A:-b}", "$A_TOKEN", "%TOKEN%"])
def test_a_placeholder_is_refused(text: str) -> None:
    tokens = {"admin_token": text, "admin_tokens": {"read": text}}
    for name, value in {"secret": text, "cluster": text, **tokens}.items():
        with pytest.raises(ConfigError, match="does not expand"):
            quorate.Host("a", data="a", **{name: value})


@pytest.mark.parametrize("name", ["secret", "cluster"])
def test_a_placeholder_that_a_cluster_uses_only_causes_a_warning(name: str) -> None:
    text = "${HUSH_CLUSTER_VALUE}"
    Path("a", LOG).mkdir(parents=True)
    with pytest.warns(UserWarning, match=f"{name} contains a variable") as warned:
        assert getattr(quorate.Host("a", data="a", **{name: text}).settings, name) == text
    assert "HUSH" not in str(warned[0].message)
    with pytest.raises(ConfigError, match="does not expand"):
        quorate.Host("a", data="a", admin_token=text)


@pytest.mark.parametrize(
    "text",
    [
        "x$AB9%CDE%q{7}$k2Lm~",
        "correct-$horse-battery-staple",
        "$uper-long-cluster-secret-1",
        "Xk3{{aB9}}q7Lm2pZr8vT",
        "my-$ECRET-admin-token-123",
        "q7Lm$(aB9)2pZr${k!}8vT",
    ],
)
def test_a_secret_may_contain_shell_characters(text: str) -> None:
    quorate.Host("a", data="a", secret=text, admin_token=text, admin_tokens={"read": text + "r"})


def test_an_empty_ca_keyword_selects_tls_with_the_authorities_of_the_system() -> None:
    quorate.connect("127.0.0.1:1", ca="")
    with pytest.raises(ConfigError, match="use https://"):
        quorate.connect("http://127.0.0.1:1", ca="")


@pytest.mark.parametrize("path", BAD_PATHS)
def test_every_path_keyword_refuses_a_bad_path(path: str) -> None:
    for call in (
        lambda: quorate.Host("a", data=path),
        lambda: quorate.Host.open(path, host_id="a"),
        lambda: quorate.Host("a", data="a", tls=quorate.TlsFiles("a.pem", path, "ca.pem")),
        lambda: quorate.Cluster.local(1, folder=path),
        lambda: quorate.connect(ca=path or " "),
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


@pytest.mark.runner(run=in_shell, forward=["capsys"])
async def test_an_empty_variable_counts_as_unset(
    shell: Shell, host: quorate.Host, /, monkeypatch: Any, capsys: Any
) -> None:
    monkeypatch.setattr("quorate.hosts.cli.dispatch.ADMIN_DEFAULT", host.admin_address)
    monkeypatch.setenv("QUORATE_ADMIN", "")
    monkeypatch.setenv("QUORATE_CA", "")
    assert await asyncio.to_thread(main, ["kv", "put", "k", "1", "--token", TOKEN]) == 0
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


@pytest.mark.runner(run=run_real)
async def test_a_label_cannot_publish_a_token_of_the_host() -> None:
    with pytest.raises(ConfigError, match="labels are public") as refused:
        host_from(f'admin = "127.0.0.1:0"\nadmin_token = "{TOKEN}"', "--label", f"note={TOKEN}")
    assert TOKEN not in str(refused.value)
    async with quorate.Host("a", data="a", admin="127.0.0.1:0", admin_token=TOKEN) as host:
        await host.ready(30)
        with pytest.raises(quorate.UsageError, match="labels are public"):
            await host.request("hosts.set_labels", id="a", labels={"note": TOKEN})


def test_an_empty_table_of_tokens_does_not_open_the_admin_api() -> None:
    with pytest.raises(ConfigError, match="admin_tokens is empty"):
        host_from('admin = "127.0.0.1:0"\n[admin_tokens]')
