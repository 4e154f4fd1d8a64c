"""The tests that come with tooz, unchanged, against `TOOZ_TEST_URL`."""

import sys
import unittest
from types import SimpleNamespace

# They import other drivers only to ask whether it is one of those, whose clients are not here.
OTHERS = {"etcd3gw": "Etcd3", "ipc": "IPC", "memcached": "Memcached", "redis": "Redis"}
for module, name in OTHERS.items():
    sys.modules[f"tooz.drivers.{module}"] = SimpleNamespace(**{f"{name}Driver": type(name, (), {})})

if __name__ == "__main__":
    suites = ["tooz.tests.test_coordination", "tooz.tests.test_partitioner"]
    unittest.main(None, argv=["tooz", "-v", *suites])
