/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * nosyslog: loaded into dlm_controld, which also writes its whole log to a file of the ramdisk.
 *
 * The C library's syslog() blocks when the reader of /dev/log blocks. That reader may be writing to
 * the root, and the root waits for dlm_controld. If /dev/log has no reader, syslog() writes to the
 * console, where people work.
 */
#include <stdarg.h>
#include <syslog.h>

void __syslog_chk(int priority, int flag, const char *format, ...);

void __syslog_chk(int priority, int flag, const char *format, ...)
{
	(void)priority;
	(void)flag;
	(void)format;
}

void syslog(int priority, const char *format, ...)
{
	(void)priority;
	(void)format;
}

void vsyslog(int priority, const char *format, va_list words)
{
	(void)priority;
	(void)format;
	(void)words;
}
