"""A token works only while its file lists it, and an API with a token file is never open."""

import pytest

from quorate.hosts.server.tokens import Tokens

OLD, NEW, ADMIN = (f"the-long-secret-of-{word}" for word in ("yesterday", "today", "the-admin"))


@pytest.fixture
def file(tmp_path):
    (tmp_path / "tokens").write_text(f"{OLD} old\n")
    return tmp_path / "tokens"


@pytest.fixture
def tokens(file):
    return Tokens({"admin": ADMIN}, {"read": str(file)})


def settle(tokens):
    for _ in range(5):
        tokens.on_tick()
    return [token.secret.decode() for token in tokens.accepted if token.role == "read"]


@pytest.mark.parametrize(
    ("text", "secrets"),
    [
        (NEW, [NEW]),
        (f"{NEW} shop-january-2027\n", [NEW]),
        (f"{NEW} a name of several words, which is longer than the token\r\n", [NEW]),
        (f"#{OLD} old\n{NEW} new\n", [NEW]),
        ("", []),
        ("\n", []),
        ("# revoked\n", []),
    ],
)
def test_a_valid_file_is_used_also_after_a_restart(file, tokens, text, secrets):
    file.write_text(text)
    assert settle(tokens) == secrets and not tokens.problems
    restarted = Tokens({}, {"read": str(file)})
    assert settle(restarted) == secrets and not restarted.is_open


@pytest.mark.parametrize("kept", [[], [OLD]])
@pytest.mark.parametrize("rest", [f"{NEW}\nshort\n", f"{ADMIN}\n", f"a-name-before-it {NEW}\n"])
def test_an_invalid_file_revokes_but_adds_nothing(file, tokens, rest, kept, caplog):
    file.write_text("\n".join([*kept, rest]))
    assert settle(tokens) == kept and list(tokens.problems) == [str(file)]
    file.unlink()
    assert settle(tokens) == kept and tokens.find(ADMIN).role == "admin"
    assert "long-secret" not in caplog.text + str(tokens.problems)
    file.write_text(f"{OLD} old\n")
    assert settle(tokens) == [OLD] and not tokens.problems


@pytest.mark.parametrize(
    "rest", [f"#{OLD} old\n", "#################### tokens\n", "#revoked-2027-01-04\n"]
)
def test_a_comment_that_remains_alone_does_not_become_a_token(file, tokens, rest):
    file.write_text(f"#################### tokens\n{OLD} old\n")
    assert settle(tokens) == [OLD]
    file.write_text(rest)
    assert settle(tokens) == [] and tokens.problems


def test_a_sole_token_that_looks_like_a_comment_works_from_the_start_and_is_reported(file):
    file.write_text(f"#{NEW}\n")
    tokens = Tokens({}, {"read": str(file)})
    assert settle(tokens) == [f"#{NEW}"] and "in use as a token" in tokens.problems[str(file)]


@pytest.mark.parametrize("text", [None, "x" * (2 << 20)], ids=["missing", "unreadable"])
def test_a_file_that_cannot_be_read_revokes_nothing_and_is_logged_once(file, tokens, text, caplog):
    file.unlink()
    if text:
        file.write_text(text)
    assert settle(tokens) == [OLD] and tokens.problems
    assert caplog.text.count("is faulty") == 1


def test_reloading_one_file_revives_no_token_of_another(file, tmp_path):
    (other := tmp_path / "other").write_text(ADMIN)
    tokens = Tokens({}, {"read": str(file), "admin": str(other)})
    file.write_text("short")
    assert settle(tokens) == []
    other.write_text(NEW)
    assert settle(tokens) == [] and tokens.find(NEW)


def test_only_the_removal_of_its_token_ends_a_stream(file, tokens, caplog):
    ended = []
    with tokens.streaming(tokens.find(OLD), lambda: ended.append(True)):
        for text in ("", f"{NEW}\n", *[f"{NEW}\n{OLD} renamed\n"] * 2, f"{NEW}\n"):
            file.write_text(text)
            tokens.on_tick()
        assert tokens.find(NEW) and not ended and "is faulty" not in caplog.text
        tokens.on_tick()
        assert ended and not tokens.find(OLD)
