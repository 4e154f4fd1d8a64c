"""Code that is shared by the tests of this folder."""

import quorate


async def is_free(limit, amount):
    try:
        await limit.take(amount, wait=False)
    except quorate.Overloaded:
        return False
    return True
