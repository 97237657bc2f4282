"""The monitor for terminals: `ssi top` on the host, `cluster top` in a node."""
