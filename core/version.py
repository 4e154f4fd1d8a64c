"""The versions of this release. Packaging also reads `VERSION`."""

from typing import Final

VERSION = "0.5.0"

COMMAND_VERSION: Final = 11
"""The newest version of the log's commands. `core/machine/commands.py` lists the versions."""

GUARDED_VERSION: Final = 8
"""From this command version on, a data folder records the version, and a release that does not
support it refuses the folder. The releases before it all store format 1.
"""
