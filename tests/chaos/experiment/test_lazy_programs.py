"""An experiment takes the user's program as it is, also with lazy imports."""

import json
import os
import subprocess
import sys

import pytest

from quorate.chaos.experiment.attach import SETTINGS_VARIABLE
from quorate.chaos.experiment.module_state import ModuleState

pytestmark = pytest.mark.processes


def test_a_client_is_redirected_if_all_imports_are_lazy(tmp_path):
    settings = {"plant": None, "admins": "127.0.0.1:1", "connects": str(tmp_path / "connects")}
    program = "import quorate; quorate.connect('127.0.0.1:2')"
    environment = {**os.environ, SETTINGS_VARIABLE: json.dumps(settings)}
    command = [sys.executable, "-X", "lazy_imports=all", "-c", program]
    subprocess.run(command, env=environment, check=True, timeout=120)
    assert (tmp_path / "connects").exists()


def test_a_lazy_import_of_a_missing_module_is_not_a_changed_variable(tmp_path, monkeypatch):
    (tmp_path / "lazy_checks.py").write_text("lazy import not_installed\nviolations = []\n")
    monkeypatch.syspath_prepend(tmp_path)
    state = ModuleState(["lazy_checks"])
    sys.modules["lazy_checks"].violations.append("two holders")
    assert state.take_changed() == [("lazy_checks", "violations")]
