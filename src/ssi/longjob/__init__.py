# SPDX-License-Identifier: GPL-2.0-or-later
"""`longjob`: a job with periodic checkpoints. All of it runs in the userland, as the job's user."""
