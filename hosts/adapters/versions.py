"""Refuses an untested release of a framework whose private names quorate uses."""

from __future__ import annotations

from importlib import metadata


def require_version(distribution: str, *tested: str) -> None:
    """Check the installed release of a package. Call it before importing a private name.

    Args:
        distribution: The package's name on PyPI.
        *tested: The minor releases that quorate was tested with, oldest first, such as "5.7".

    Raises:
        ImportError: Another release is installed.
    """
    try:
        installed = metadata.version(distribution)
    except metadata.PackageNotFoundError:
        return  # the import that follows reports a missing package
    if ".".join(installed.split(".")[:2]) not in tested:
        raise ImportError(
            f"quorate uses private names of {distribution}, and supports only its release "
            f"{' or '.join(tested)}, not {installed}: upgrade quorate, or run "
            f'pip install "{distribution}=={tested[-1]}.*"'
        )
