"""Code that is shared by the tests of this folder."""

import resource

GROWTH_BYTES_MAX = 64 << 20


def rss_bytes() -> int:
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024
