# SPDX-License-Identifier: GPL-2.0-or-later
"""`longjob`, which runs a job with periodic checkpoints and resumes it after a crash.

command.py is the user's command, and runner.py is the job runner. All of this package runs in the
user environment, as the job's user. See docs/internals/checkpoint.md.
"""
