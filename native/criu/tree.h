/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * Recreates those objects of a process tree that CRIU would restore wrongly (src/ssi/node/migration/tree).
 *
 * CRIU would insist on a terminal's old number, and give the terminal only to the session's leader. It would also
 * remove a Unix socket's file, and make a new one as root.
 */
#ifndef SSI_TREE_H
#define SSI_TREE_H

#include "ssi-hooks.h"

#pragma GCC visibility push(hidden)
bool is_tree(void);
/* Tells ssid of a task that CRIU has just forked. Fails if the restore is over. */
CR_PLUGIN_HOOK__TASK_FORKED_t report_fork;
/* Gives a new session its terminal, if it has one. */
CR_PLUGIN_HOOK__SESSION_CREATED_t take_terminal;
/* Only a member of the session can give the terminal to a group, and only once the group exists. */
CR_PLUGIN_HOOK__GROUP_JOINED_t take_foreground;
CR_PLUGIN_HOOK__KEEP_UNIX_FILE_t keep_socket_files;
/* Binds a Unix socket to the file that it had. */
CR_PLUGIN_HOOK__BIND_UNIX_SK_t rebind;
/* Listens with the IDs that the clients are to see. */
CR_PLUGIN_HOOK__LISTEN_UNIX_SK_t listen_as_server;
#pragma GCC visibility pop

#endif
