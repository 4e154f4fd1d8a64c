"""No text tells a user to install one of this project's unpublished names from an index."""

import re

import pytest

from tests.tidy.source import ROOT, text_sources

BARE_NAME = re.compile(
    r"""(pip3?|pipx|uv\ tool|uv)\ (install|add)
        (\ +[^\s`#]+)*?\ +\\?["']?
        quorate([-_](cluster|native))?(?![\w./-])
        (?!(\[[^]]*\])?\ ?@)""",
    re.VERBOSE,
)


@pytest.mark.parametrize(
    ("arguments", "is_bare"),
    [
        ("quorate", True),
        ("-U celery 'quorate[celery]'", True),
        ('"quorate-cluster[{extra}]"', True),
        ("quorate-native==1.0", True),
        ('".[tls]"', False),
        ("./quorate/core/native", False),
        ("quorate_cluster-0.2.0-py3-none-any.whl", False),
        ('"quorate-cluster[tls] @ git+$REPOSITORY"', False),
    ],
)
def test_a_bare_name_is_recognized(arguments: str, is_bare: bool) -> None:
    assert bool(BARE_NAME.search(f"pip install {arguments}")) == is_bare


def test_no_text_installs_an_unpublished_name() -> None:
    texts = {source.path: "\n".join(source.lines) for source in text_sources()}
    for file in (*ROOT.glob("docs/**/*.md"), *ROOT.glob("examples/**/*")):
        if file.is_file():
            texts[str(file.relative_to(ROOT))] = file.read_text("utf-8", "replace")
    assert not [path for path, text in texts.items() if BARE_NAME.search(text)]
