/* SPDX-License-Identifier: GPL-2.0-or-later */
/* Reads and writes small files in /proc, and in RAM, where the next I/O proxy finds them if this one is killed. */
#include "ioproxy.h"

#include <sys/mman.h>

void *map_file(const char *path, size_t size)
{
	const int fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
	void *place = fd < 0 || ftruncate(fd, (off_t)size) ?
			      MAP_FAILED :
			      mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);

	if (place == MAP_FAILED) {
		(void)fprintf(stderr, "porter: %s: %s\n", path, strerror(errno));
		exit(1);
	}
	close(fd);
	return place;
}

ssize_t read_file(const char *path, void *room, size_t size)
{
	const int fd = open(path, O_RDONLY | O_CLOEXEC);
	const ssize_t got = fd < 0 ? -1 : read(fd, room, size);

	close_one(fd);
	return got;
}

bool write_file(const char *path, const struct iovec *parts, int count)
{
	const int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
	size_t size = 0;
	bool is_written;

	for (int i = 0; i < count; i++)
		size += parts[i].iov_len;
	is_written = fd >= 0 && writev(fd, parts, count) == (ssize_t)size;
	return fd >= 0 && !close(fd) && is_written;
}

bool mark_file(const char *path)
{
	const int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);

	close_one(fd);
	return fd >= 0;
}

bool read_about(pid_t pid, const char *file, char *text, size_t size)
{
	char path[40];
	ssize_t got;

	(void)snprintf(path, sizeof(path), "/proc/%d/%s", pid, file);
	got = read_file(path, text, size - 1);
	text[got < 0 ? 0 : got] = 0;
	return got > 0;
}

const char *read_stat(pid_t pid)
{
	static char text[512];
	const char *end = read_about(pid, "stat", text, sizeof(text)) ? strrchr(text, ')') : NULL;

	return end && end[1] ? end + 2 : NULL;
}
