# SPDX-License-Identifier: GPL-2.0-or-later
"""A cluster's supervisor, in simulated time.

The state machine, its driver and the handlers of the control socket are the product's own code.
The hosts, the switch and the nodes, with corosync and dlm_controld, are models.
"""
