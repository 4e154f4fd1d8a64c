"""Delays every sync of the processes under test, as a cloud disk would. Needs Linux and `cc`."""

import os
import subprocess
import tempfile
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

SOURCE = """#include <fcntl.h>
#include <sys/syscall.h>
#include <unistd.h>
int fsync(int fd) { usleep(DELAY_US); return syscall(SYS_fsync, fd); }
int fdatasync(int fd) { usleep(DELAY_US); return syscall(SYS_fdatasync, fd); }
ssize_t pwrite(int fd, const void *data, size_t size, off_t at) {
    if (fcntl(fd, F_GETFL) & O_DSYNC) usleep(DELAY_US);
    return syscall(SYS_pwrite64, fd, data, size, at);
}
typeof(pwrite) pwrite64 __attribute__((alias("pwrite")));
"""


@contextmanager
def slow_syncs(delay_ms: int) -> Generator[None]:
    """Add `delay_ms` to each sync and `O_DSYNC` write of the processes that start in the block."""
    with tempfile.TemporaryDirectory() as folder:
        Path(folder).chmod(0o755)  # PostgreSQL may run as another user
        library = f"{folder}/slow_syncs.so"
        flags = ["-shared", "-fPIC", f"-DDELAY_US={1000 * delay_ms}", "-o", library]
        subprocess.run(["cc", *flags, "-xc", "-"], input=SOURCE, text=True, check=True, umask=0o22)
        with patch.dict(os.environ, LD_PRELOAD=library):
            yield
