"""Token files are reloaded, unless they are invalid or half-written."""

import pytest

from quorate.hosts.admin.tokens import Tokens

OLD, NEW, ADMIN = (f"the-long-secret-of-{word}" for word in ("yesterday", "today", "the-admin"))


@pytest.fixture
def file(tmp_path):
    (tmp_path / "tokens").write_text(f"{OLD} old\n")
    return tmp_path / "tokens"


@pytest.fixture
def tokens(file):
    return Tokens({"admin": ADMIN}, {"read": str(file)})


@pytest.mark.parametrize(
    "text",
    [None, "", "\n", NEW[:18], f"{NEW}\nshort\n", f"{ADMIN}\n", f"a-name-before-the-token {NEW}\n"],
)
def test_a_bad_file_keeps_the_former_tokens_and_is_logged_once(file, tokens, text, caplog):
    before = tokens.accepted
    file.unlink()
    if text is not None:
        file.write_text(text)
    for _ in range(5):
        tokens.on_tick()
    assert tokens.accepted == before
    assert caplog.text.count("stay in use") == 1 and "long-secret" not in caplog.text
    file.write_text(f"#{OLD} old\n{NEW} new\n")
    tokens.on_tick()
    tokens.on_tick()
    assert list(map(str, tokens.accepted)) == ["the token of admin", "the token 'new' of read"]


def test_only_the_removal_of_its_token_ends_a_stream(file, tokens, caplog):
    ended = []
    with tokens.streaming(tokens.find(OLD), lambda: ended.append(True)):
        for text in ("", f"{NEW}\n", *[f"{NEW}\n{OLD} renamed\n"] * 2, f"{NEW}\n"):
            file.write_text(text)
            tokens.on_tick()
        assert tokens.find(NEW) and not ended and "stay in use" not in caplog.text
        tokens.on_tick()
        assert ended and not tokens.find(OLD)
