/* SPDX-License-Identifier: GPL-2.0-or-later */
/* The headers that most files include, directly or not. */
#include <linux/module.h>
#include <linux/fs.h>
#include <linux/mm.h>
#include <linux/slab.h>
#include <linux/sched/signal.h>
#include <linux/uaccess.h>
#include <linux/device.h>
#include <linux/pagemap.h>
#include <linux/seq_file.h>
#include <linux/file.h>
#include <linux/poll.h>
#include <linux/memcontrol.h>
#include <linux/security.h>
#include <linux/blkdev.h>
#include <linux/proc_fs.h>
