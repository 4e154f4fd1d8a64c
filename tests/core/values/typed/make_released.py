"""Prints `released.json`: the bytes that a release stores for the values in `cases.py`.

Run it with the release first on the path, and a copy of this folder in the release's `tests/`:

    python -m tests.core.values.typed.make_released > released.json
"""

import json
from contextlib import suppress

from quorate.core.errors import UsageError
from quorate.core.values import codec
from tests.core.values.typed.cases import EQUAL

if __name__ == "__main__":
    stored = {}
    for name, (value, _) in EQUAL.items():
        with suppress(UsageError):
            stored[name] = codec.encode_value(value).hex()
    print(json.dumps(stored, indent=1))
