/* SPDX-License-Identifier: GPL-2.0-or-later */
/*
 * diskserver: serves the writable disks of one QEMU node over NBD, as the patches of ubd do for a UML node.
 *
 *     diskserver HELD DISK... -- PROGRAM [ARGUMENT...]
 *
 * It forks one server for each DISK, and then executes PROGRAM, so all of them are in one process group. When that
 * group is empty, no write of the node is in progress. Each server keeps the descriptor HELD open.
 *
 * A DISK is KIND,SOCKET,FILE,OTHER,SYNCS. The three in the middle are descriptors, and SYNCS is 0 if a flush need not
 * reach the host's disk. These are the kinds:
 *
 *     plain    FILE is the disk.
 *     changes  FILE has the written sectors at their offsets, and then a map with a byte for each sector, which is 0
 *              until that sector is written. All other sectors come from OTHER.
 *     cached   FILE is the disk. OTHER gets the former data of each write until the next flush, so that the supervisor
 *              can undo these writes after a crash.
 *     locks    The disk has one sector, which carries a struct ssi_host_lock for a byte of FILE.
 *
 * A write waits while the host's file system is full, because GFS2 would withdraw after an error.
 */
#define _GNU_SOURCE
#include <dirent.h>
#include <endian.h>
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/ssi.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

enum { SECTOR = 512, PAGE = 4096, MOST_BYTES = 32 << 20, UNDO_BYTES = 64 << 20, FULL_US = 200000 };

/* The NBD protocol: the handshake without options, and simple replies. */
enum { NBD_READ, NBD_WRITE, NBD_DISCONNECT, NBD_FLUSH, NBD_TRIM };
enum { NBD_OPT_EXPORT_NAME = 1, NBD_HAS_FLAGS = 1, NBD_SEND_FLUSH = 4, NBD_SEND_TRIM = 32 };
enum { NBD_REQUEST_MAGIC = 0x25609513, NBD_REPLY_MAGIC = 0x67446698 };

struct __attribute__((packed)) nbd_choice {
	uint32_t flags;
	uint64_t magic;
	uint32_t option, length;
};

struct __attribute__((packed)) nbd_export {
	uint64_t size;
	uint16_t flags;
	uint8_t zeros[124];
};

struct __attribute__((packed)) nbd_request {
	uint32_t magic;
	uint16_t flags, type;
	uint64_t cookie, offset;
	uint32_t length;
};

struct nbd_reply {
	uint32_t magic, error;
	uint64_t cookie;
};

enum kind { PLAIN, CHANGES, CACHED, LOCKS, KINDS };

static const char *const KIND_NAMES[KINDS] = { "plain", "changes", "cached", "locks" };

struct disk {
	enum kind kind;
	int socket, file, other, syncs;
	uint64_t size;
	struct ssi_uml_undo_log undo;
	struct ssi_host_lock lock;
};

static size_t lesser(size_t one, size_t other)
{
	return one < other ? one : other;
}

/* -- the files. These functions return false after an error. -------------------------------------------------- */

static bool read_at(int file, void *data, size_t length, uint64_t offset)
{
	for (size_t done = 0; done < length;) {
		ssize_t count = pread(file, (char *)data + done, length - done, (off_t)(offset + done));
		if (count <= 0)
			return false;
		done += (size_t)count;
	}
	return true;
}

static bool write_at(int file, const void *data, size_t length, uint64_t offset)
{
	for (size_t done = 0; done < length;) {
		ssize_t count = pwrite(file, (const char *)data + done, length - done, (off_t)(offset + done));
		if (count >= 0)
			done += (size_t)count;
		else if (errno == ENOSPC || errno == EDQUOT)
			usleep(FULL_US);
		else
			return false;
	}
	return true;
}

/* Other nodes write to the same file, so each read consults the map. */
static bool read_changed(const struct disk *disk, char *data, size_t length, uint64_t offset)
{
	static char map[MOST_BYTES / SECTOR];
	size_t sectors = length / SECTOR;

	if (!read_at(disk->file, map, sectors, disk->size + offset / SECTOR))
		return false;
	for (size_t first = 0, end = 0; first < sectors; first = end) {
		while (end < sectors && map[end] == map[first])
			end++;
		int file = map[first] ? disk->file : disk->other;
		if (!read_at(file, data + first * SECTOR, (end - first) * SECTOR, offset + first * SECTOR))
			return false;
	}
	return true;
}

static bool mark_changed(const struct disk *disk, size_t length, uint64_t offset)
{
	static char ones[MOST_BYTES / SECTOR];

	memset(ones, 1, length / SECTOR);
	return write_at(disk->file, ones, length / SECTOR, disk->size + offset / SECTOR);
}

static bool set_undo_used(struct disk *disk, uint64_t used)
{
	disk->undo.used = used;
	return write_at(disk->other, &disk->undo, sizeof disk->undo, 0);
}

static bool save_former(struct disk *disk, size_t length, uint64_t offset)
{
	struct {
		struct ssi_uml_undo_entry head;
		char data[PAGE];
	} entry;

	/* A disk may write its cache at any time. */
	if (disk->undo.used > UNDO_BYTES && !set_undo_used(disk, 0))
		return false;
	uint64_t used = disk->undo.used;
	for (size_t done = 0; done < length; done += PAGE) {
		entry.head.offset = offset + done;
		entry.head.length = lesser(PAGE, length - done);
		size_t size = sizeof entry.head + entry.head.length;
		if (!read_at(disk->file, entry.data, entry.head.length, entry.head.offset) ||
		    !write_at(disk->other, &entry, size, sizeof disk->undo + used))
			return false;
		used += size;
	}
	return set_undo_used(disk, used);
}

static void lock_byte(struct disk *disk, const char *data)
{
	memcpy(&disk->lock, data, sizeof disk->lock);
	struct flock lock = { .l_type = (short)disk->lock.type, .l_start = disk->lock.offset, .l_len = 1 };
	disk->lock.error = fcntl(disk->file, F_SETLK, &lock) ? errno : 0;
}

static bool read_disk(const struct disk *disk, char *data, size_t length, uint64_t offset)
{
	if (disk->kind == CHANGES)
		return read_changed(disk, data, length, offset);
	if (disk->kind != LOCKS)
		return read_at(disk->file, data, length, offset);
	memset(data, 0, length);
	memcpy(data, &disk->lock, sizeof disk->lock);
	return true;
}

static bool write_disk(struct disk *disk, const char *data, size_t length, uint64_t offset)
{
	if (disk->kind == LOCKS) {
		lock_byte(disk, data);
		return true;
	}
	if (disk->kind == CACHED && !save_former(disk, length, offset))
		return false;
	/* The data come before the map: a server that is killed in between loses only this write. */
	return write_at(disk->file, data, length, offset) &&
	       (disk->kind != CHANGES || mark_changed(disk, length, offset));
}

/* A discard is only advice. Other kinds of disks would have to keep the former data. */
static void discard(const struct disk *disk, size_t length, uint64_t offset)
{
	if (disk->kind == PLAIN)
		fallocate(disk->file, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, (off_t)offset, (off_t)length);
}

static bool flush_disk(struct disk *disk)
{
	if (disk->kind == CACHED && !set_undo_used(disk, 0))
		return false;
	return !disk->syncs || !fdatasync(disk->file);
}

/* -- the connection. A server exits when QEMU has closed it. -------------------------------------------------- */

static void receive(const struct disk *disk, void *data, size_t length)
{
	for (size_t done = 0; done < length;) {
		ssize_t count = recv(disk->socket, (char *)data + done, length - done, MSG_WAITALL);
		if (count <= 0)
			exit(EXIT_SUCCESS);
		done += (size_t)count;
	}
}

static void transmit(const struct disk *disk, const void *data, size_t length)
{
	for (size_t done = 0; done < length;) {
		ssize_t count = send(disk->socket, (const char *)data + done, length - done, MSG_NOSIGNAL);
		if (count < 0)
			exit(EXIT_SUCCESS);
		done += (size_t)count;
	}
}

static void negotiate(const struct disk *disk)
{
	static const char greeting[18] = "NBDMAGICIHAVEOPT";
	struct nbd_choice choice;
	struct nbd_export export = { htobe64(disk->size),
				     htobe16(NBD_HAS_FLAGS | NBD_SEND_FLUSH | NBD_SEND_TRIM),
				     { 0 } };

	transmit(disk, greeting, sizeof greeting);
	receive(disk, &choice, sizeof choice);
	if (be32toh(choice.option) != NBD_OPT_EXPORT_NAME || choice.length)
		errx(EXIT_FAILURE, "the client has not asked for the default export");
	transmit(disk, &export, sizeof export);
}

static bool is_inside(const struct disk *disk, size_t length, uint64_t offset)
{
	return length && !(length % SECTOR) && !(offset % SECTOR) && offset <= disk->size &&
	       length <= disk->size - offset;
}

/* Returns the error for the reply. */
static uint32_t carry_out(struct disk *disk, uint16_t type, char *data, size_t length, uint64_t offset)
{
	if (type == NBD_FLUSH)
		return flush_disk(disk) ? 0 : EIO;
	if (!is_inside(disk, length, offset))
		return EINVAL;
	if (type == NBD_READ)
		return read_disk(disk, data, length, offset) ? 0 : EIO;
	if (type == NBD_WRITE)
		return write_disk(disk, data, length, offset) ? 0 : EIO;
	if (type != NBD_TRIM)
		return EINVAL;
	discard(disk, length, offset);
	return 0;
}

static _Noreturn void serve(struct disk *disk)
{
	static struct {
		struct nbd_reply head;
		char data[MOST_BYTES];
	} reply;

	negotiate(disk);
	for (;;) {
		struct nbd_request request;
		receive(disk, &request, sizeof request);
		uint16_t type = be16toh(request.type);
		uint64_t offset = be64toh(request.offset);
		size_t length = be32toh(request.length);
		if (be32toh(request.magic) != NBD_REQUEST_MAGIC || (length > MOST_BYTES && type != NBD_TRIM))
			errx(EXIT_FAILURE, "the client has sent an invalid request");
		if (type == NBD_DISCONNECT)
			exit(EXIT_SUCCESS);
		if (type == NBD_WRITE)
			receive(disk, reply.data, length);

		uint32_t error = carry_out(disk, type, reply.data, length, offset);
		reply.head = (struct nbd_reply){ htobe32(NBD_REPLY_MAGIC), htobe32(error), request.cookie };
		transmit(disk, &reply, sizeof reply.head + (type == NBD_READ && !error ? length : 0));
	}
}

/* -- the start ------------------------------------------------------------------------------------------------ */

static struct disk open_disk(const char *argument)
{
	struct disk disk = { .kind = PLAIN };
	struct stat status;
	char name[8];

	if (sscanf(argument, "%7[a-z],%d,%d,%d,%d", name, &disk.socket, &disk.file, &disk.other, &disk.syncs) != 5)
		errx(EXIT_FAILURE, "%s: not a disk", argument);
	while (strcmp(name, KIND_NAMES[disk.kind]))
		if (++disk.kind == KINDS)
			errx(EXIT_FAILURE, "%s: unknown kind of disk", argument);
	if (fstat(disk.file, &status))
		err(EXIT_FAILURE, "%s", argument);
	uint64_t sectors = (uint64_t)status.st_size / (disk.kind == CHANGES ? SECTOR + 1 : SECTOR);
	disk.size = disk.kind == LOCKS ? SECTOR : sectors * SECTOR;
	return disk;
}

/* The switch and the supervisor must see the end of the node's wires when QEMU exits. */
static void close_others(const struct disk *disk, int held)
{
	DIR *directory = opendir("/proc/self/fd");

	if (!directory)
		err(EXIT_FAILURE, "/proc/self/fd");
	for (const struct dirent *entry; (entry = readdir(directory));) {
		int fd = atoi(entry->d_name);
		bool is_own = fd == disk->socket || fd == disk->file || fd == disk->other;
		if (!is_own && fd != held && fd != STDERR_FILENO && fd != dirfd(directory))
			close(fd);
	}
	closedir(directory);
}

int main(int argc, char **argv)
{
	int next = 2;

	for (; next < argc && strcmp(argv[next], "--"); next++) {
		struct disk disk = open_disk(argv[next]);
		pid_t server = fork();
		if (server < 0)
			err(EXIT_FAILURE, "fork");
		if (!server) {
			close_others(&disk, atoi(argv[1]));
			serve(&disk);
		}
		close(disk.socket);
		close(disk.file);
		close(disk.other);
	}
	if (next + 1 >= argc)
		errx(EXIT_FAILURE, "usage: diskserver HELD DISK... -- PROGRAM [ARGUMENT...]");
	execvp(argv[next + 1], argv + next + 1);
	err(EXIT_FAILURE, "%s", argv[next + 1]);
}
