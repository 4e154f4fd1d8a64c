"""Distinguishes a file from its copies by its inode number and creation time.

This detects a copy into new files, and `rollback_detection.py` detects a copy over the old ones. A
restored image of a whole disk has the same marks. Only the hosts that remember what it acknowledged
can detect that.
"""

from pathlib import Path

from quorate.core.system import platform


def file_mark(path: Path) -> str:
    """Return an existing file's mark. The creation time is 0 if the system lacks it."""
    return f"{path.stat().st_ino:x}.{platform.birth_time_ns(path):x}"
