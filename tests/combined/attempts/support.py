"""Code that is shared by the tests of this folder."""

import asyncio

import pytest


async def pause(seconds):
    await asyncio.sleep(seconds)  # tidy-ok: virtual time


async def handle_a_failed_task_group():
    async def raises():
        raise OSError

    with pytest.raises(ExceptionGroup):
        async with asyncio.TaskGroup() as group:
            group.create_task(raises())


async def is_cancelled_after_a_task_group():
    await handle_a_failed_task_group()
    raise asyncio.CancelledError
