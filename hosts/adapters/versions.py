"""Checks that the installed release of a framework has what its adapter needs."""

import re
import warnings
from importlib import metadata
from pkgutil import resolve_name


def check_framework(distribution: str, oldest: str, newest: str, *private_names: str) -> None:
    """Warn about an untested release of a package, and refuse one that lacks a needed name.

    Call it before importing a private name. A missing public name fails the import by itself.

    Args:
        distribution: The package's name on PyPI.
        oldest: The oldest minor release that quorate was tested with, such as "5.7".
        newest: The newest one.
        *private_names: What the adapter calls or overrides, each as "module:Class.attribute".

    Raises:
        ImportError: The installed release lacks one of `private_names`.
    """
    try:
        installed = metadata.version(distribution)
    except metadata.PackageNotFoundError:
        return  # the import that follows reports a missing package
    remedy = f'upgrade quorate, or run pip install "{distribution}=={newest}.*"'
    for name in private_names:
        try:
            resolve_name(name)
        except (ImportError, AttributeError) as error:
            # A missing dependency of the framework is not a missing name.
            if isinstance(error, ImportError) and not name.startswith(error.name or ""):
                raise
            text = f"quorate needs {name}, which {distribution} {installed} lacks: {remedy}"
            raise ImportError(text) from error
    if not _minor(oldest) <= _minor(installed) <= _minor(newest):
        text = f"quorate is not tested with {distribution} {installed}. If it fails, {remedy}"
        warnings.warn(text, stacklevel=2)


def _minor(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)[:2]]
