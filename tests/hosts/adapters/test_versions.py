"""An untested release of a framework is refused with the command that installs a tested one."""

import pytest

from quorate.hosts.adapters.versions import require_version


@pytest.fixture(autouse=True)
def _framework(tmp_path, monkeypatch):
    (folder := tmp_path / "framework-5.70.1.dist-info").mkdir()
    (folder / "METADATA").write_text("Name: framework\nVersion: 5.70.1\n")
    monkeypatch.syspath_prepend(tmp_path)


def test_only_a_tested_minor_release_is_accepted():
    require_version("framework", "5.70", "6.0")
    with pytest.raises(ImportError, match=r'not 5\.70\.1.*pip install "framework==5\.7\.\*"'):
        require_version("framework", "5.6", "5.7")
