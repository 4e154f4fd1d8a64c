"""Installs the loopback guard in each Python process that a test starts."""

import loopback_guard

loopback_guard.install_in_child()
