/* A disk that hangs, for a process with this library in LD_PRELOAD. Syncs wait while the file exists that SYNCS_HANG
 * names. Syncs and writes wait while that of WRITES_HANG exists. */
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

static int exists(const char *variable) { return access(getenv(variable), F_OK) == 0; }

static void wait_for_disk(int is_sync) {
    while (exists("WRITES_HANG") || (is_sync && exists("SYNCS_HANG")))
        usleep(20 * 1000);
}

int fsync(int descriptor) {
    wait_for_disk(1);
    return syscall(SYS_fsync, descriptor);
}

int fdatasync(int descriptor) {
    wait_for_disk(1);
    return syscall(SYS_fdatasync, descriptor);
}

ssize_t pwrite64(int descriptor, const void *data, size_t size, off64_t position) {
    wait_for_disk(0);
    return syscall(SYS_pwrite64, descriptor, data, size, position);
}

ssize_t pwritev64v2(int descriptor, const struct iovec *buffers, int count, off64_t position, int flags) {
    wait_for_disk(flags & RWF_DSYNC);
    return syscall(SYS_pwritev2, descriptor, buffers, count, position, 0L, flags);
}
