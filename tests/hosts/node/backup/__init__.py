"""Tests of disaster recovery: the backup file, restoring it, and recovering from one survivor."""

import pytest

pytest.register_assert_rewrite("tests.hosts.node.backup.features")
