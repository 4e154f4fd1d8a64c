"""Back ends for other frameworks, each an optional extra. They use only quorate's public API."""

from collections.abc import Collection, Generator
from contextlib import contextmanager

from quorate.core.system.lazy_imports import load_deferred_imports  # tidy-ok: not cluster logic


@contextmanager
def requires_extra(module: str, *, extra: str, packages: Collection[str]) -> Generator[None]:
    """Say which extra to install if an import in the block fails for lack of it.

    Args:
        module: The module that the user imports, such as "quorate.celery".
        extra: The extra that the module needs.
        packages: The top-level packages that the extra installs and the block imports.

    Raises:
        ModuleNotFoundError: One of `packages` is missing. Other errors pass unchanged.
    """
    try:
        yield
        load_deferred_imports()
    except ModuleNotFoundError as error:
        if (error.name or "").partition(".")[0] not in packages:
            raise
        raise ModuleNotFoundError(
            f'{module} requires {error.name}: in quorate\'s checkout, run pip install ".[{extra}]"',
            name=error.name,
        ) from error
