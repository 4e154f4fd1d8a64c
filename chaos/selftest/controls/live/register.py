"""The register workload for plain PySyncObj.

The operations and checker are those of `workloads/register.py`. PySyncObj does not report log
positions, so the checker uses only the results.
"""

from typing import Any, ClassVar

from quorate.chaos.workloads.register import RegisterWorkload


class ControlRegister(RegisterWorkload):
    """The register workload without log positions."""

    name: ClassVar[str] = "control-register"

    def position(self, receipt: Any) -> dict[str, Any]:
        return {}
