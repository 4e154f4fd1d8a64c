"""An untested release of a framework causes a warning. One that lacks a needed name is refused."""

import runpy
import tomllib
import warnings
from importlib import import_module, metadata

import pytest

from quorate.hosts.adapters.versions import check_framework
from tests.tidy.source import ROOT

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _framework(tmp_path, monkeypatch):
    (folder := tmp_path / "framework-5.70.1.dist-info").mkdir()
    (folder / "METADATA").write_text("Name: framework\nVersion: 5.70.1\n")
    (tmp_path / "framework_that_needs_more.py").write_text("import its_missing_dependency")
    monkeypatch.syspath_prepend(tmp_path)


CHECKING_FILES = {
    "celery": "hosts/adapters/celery/private_api.py",
    "kombu": "hosts/adapters/celery/private_api.py",
    "langgraph-checkpoint": "quorate/langgraph.py",
    "openai-agents": "quorate/openai_agents.py",
    "py-key-value-aio": "hosts/adapters/key_value.py",
    "pydantic-ai-slim": "hosts/ai/private_api.py",
    "tooz": "quorate/tooz.py",
}


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize("tested", [("5.70", "5.70"), ("5.8", "5.100"), ("4.99", "6.0")])
def test_a_tested_release_is_accepted_quietly(tested):
    check_framework("framework", *tested, "json:JSONDecoder.decode")


@pytest.mark.parametrize("tested", [("5.6", "5.7"), ("5.71", "6.0")])
def test_another_release_causes_a_warning(tested):
    with pytest.warns(UserWarning, match=rf'5\.70\.1.*pip install "framework=={tested[1]}\.\*"'):
        check_framework("framework", *tested, "json:JSONDecoder.decode")


@pytest.mark.parametrize("name", ["json:JSONDecoder._gone", "json._gone:name"])
def test_a_missing_name_is_refused(name):
    with pytest.raises(ImportError, match=rf"needs {name}, which framework 5\.70\.1 lacks"):
        check_framework("framework", "5.70", "5.70", name)


def test_a_missing_dependency_is_not_blamed_on_the_framework():
    with pytest.raises(ModuleNotFoundError, match="its_missing_dependency"):
        check_framework("framework", "5.70", "5.70", "framework_that_needs_more:name")


@pytest.mark.parametrize(("distribution", "path"), CHECKING_FILES.items())
def test_an_adapter_warns_about_a_newer_release_but_not_the_locked_one(
    distribution, path, monkeypatch
):
    with warnings.catch_warnings():
        warnings.filterwarnings("error", "quorate is not tested")
        runpy.run_path(str(ROOT / path))
    version = metadata.version
    monkeypatch.setattr(
        metadata, "version", lambda name: "99.0rc1" if name == distribution else version(name)
    )
    with pytest.warns(UserWarning, match=f"not tested with {distribution} 99"):
        runpy.run_path(str(ROOT / path))


@pytest.mark.parametrize(
    ("distribution", "module", "cls", "name"),
    [
        ("celery", "celery.app.amqp", "AMQP", "_retry_publish"),
        ("py-key-value-aio", "key_value.aio.stores.base", "BaseStore", "_put_managed_entries"),
        (
            *("pydantic-ai-slim", "pydantic_ai.durable_exec"),
            *("BaseDurabilityCapability", "_model_request_operation"),
        ),
    ],
)
def test_an_adapter_notices_a_renamed_method(distribution, module, cls, name, monkeypatch):
    monkeypatch.delattr(getattr(import_module(module), cls), name)
    with pytest.raises(ImportError, match=f"{name}, which {distribution} .* lacks"):
        runpy.run_path(str(ROOT / CHECKING_FILES[distribution]))


def test_the_extras_of_the_adapters_have_no_upper_bound():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    for extra in ("ai", "celery", "key-value", "langgraph", "openai-agents", "tooz"):
        for requirement in project["optional-dependencies"][extra]:
            assert not any(operator in requirement for operator in ("<", "==", "~=")), requirement
