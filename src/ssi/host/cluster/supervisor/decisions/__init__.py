# SPDX-License-Identifier: GPL-2.0-or-later
"""The supervisor's state machine. No module here does I/O, reads a clock or waits.

`state` defines the data, `machine` takes a step, and `effects` lists what a step can ask for.
`rules` contains all that depends on the kind of cluster.
"""
