"""Items that steps emit reach every reader once, whatever happens to the emitting host."""

import asyncio

import pytest

import quorate
from quorate.hosts.runs import output
from tests.hosts.runs.hosts import one_on_b, pause, standing


class Teller(quorate.Agent):
    @quorate.durable
    async def story(self, on_b, elsewhere, voices=1):
        async def speak(voice):
            words = [f"{voice}{word}" for word in (on_b if self.host_id == "b" else elsewhere)]
            for word in words:
                await quorate.emit(word)
                await pause(0.1)
            return words

        return await asyncio.gather(*(quorate.step(f"say/{n}", speak, n) for n in range(voices)))

    @quorate.durable
    async def flood(self, count, size):
        async def speak():
            for number in range(count):
                await quorate.emit([number, "x" * size])

        await quorate.step("flood", speak)


@pytest.mark.parametrize(
    ("second", "voices", "takes_back"),
    [("abcdefghij", 1, False), ("abXYZ", 1, True), ("ab", 1, True), ("abXYZ", 3, True)],
)
async def test_a_reader_ends_with_the_output_of_the_last_attempt(second, voices, takes_back):
    async with one_on_b(Teller) as (cluster, teller):
        args = "abcdefghij", second, voices
        call, read = teller.options(request_id="s").story(*args), []
        async for piece in call:
            read.append(piece)
            if call.cursor == 5 * voices:
                await cluster.kill("b")
        said = await call
        assert said[0] == [f"0{word}" for word in second]
        assert [[w for w in standing(read) if w[0] == str(n)] for n in range(voices)] == said
        assert any(isinstance(piece, quorate.TakenBack) for piece in read) == takes_back
        other = cluster.hosts["c"].agents.get("one")
        for after in (0, 3, len(read)):
            again = other.options(request_id="s", after=after).story(*(("", "") if after else args))
            assert [piece async for piece in again] == read[after:]


async def test_many_pieces_take_few_writes_and_too_many_are_refused(monkeypatch):
    monkeypatch.setattr(output, "RUN_BYTES_MAX", 200_000)

    async with one_on_b(Teller) as (cluster, teller):
        machine = cluster.hosts["a"].runtime.group.machine
        before = machine.revision
        assert [number async for number, _ in teller.flood(10_000, 1)] == list(range(10_000))
        assert machine.revision - before < 20
        call = teller.flood(5, 90_000)
        with pytest.raises(quorate.LimitExceeded, match="limit of 200000 emitted bytes"):
            async for _ in call:
                pass
        assert call.cursor == 2
        with pytest.raises(quorate.UsageError, match="only inside a quorate"):
            await quorate.emit("x")
