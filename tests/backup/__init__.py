"""The way back: the backup file, what is made of it, and a survivor that goes on."""

import pytest

pytest.register_assert_rewrite("tests.backup.features")
