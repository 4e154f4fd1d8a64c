"""The versions of this release. Packaging also reads `VERSION`."""

lazy from typing import Final  # it would take most of the time of `import quorate`

VERSION = "0.6.0"

COMMAND_VERSION: Final = 13
"""The newest version of the log's commands. `docs/internals/formats.md` lists the versions."""

PREVIOUS_RELEASE: Final = "0.5.0"
"""The oldest release whose hosts and clients can connect to this one."""

COMMAND_VERSION_MIN: Final = 12
"""The command version of `PREVIOUS_RELEASE`. A group is raised to it before it serves any call."""

SAFE_DEFAULTS_VERSION: Final = 12
"""From this command version on, writes carry their fences, and request IDs their fingerprints."""

CALL_RULES_VERSION: Final = 13
"""From this command version on, hosts record and send what the rules for calls need."""

GUARDED_VERSION: Final = 8
"""From this command version on, a data folder records the version, and a release that does not
support it refuses the folder. The releases before it all store format 1.
"""
