/* With this library in LD_PRELOAD, a durable write takes 8 to 14 ms. Its bytes reach the page cache and the disk at
 * random moments of that time, and their first half may arrive alone. So writes overtake each other, and can be torn. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <sys/random.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

static unsigned below(unsigned limit) {
    unsigned number = 0;
    return getrandom(&number, sizeof number, 0) < 0 ? 0 : number % limit;
}

/* Python calls this one for os.pwritev. */
ssize_t pwritev64v2(int descriptor, const struct iovec *buffers, int count, off64_t position, int flags) {
    if (flags & RWF_DSYNC) {
        unsigned total_us = 8000 + below(6000), first_us = below(total_us), second_us = below(total_us - first_us);
        usleep(first_us);
        ssize_t size = syscall(SYS_pwritev2, descriptor, buffers, below(2) ? count : count / 2, position, 0L, 0);
        if (size > 1 && below(2))
            sync_file_range(descriptor, position, size / 2, SYNC_FILE_RANGE_WRITE);
        usleep(second_us);
        size = syscall(SYS_pwritev2, descriptor, buffers, count, position, 0L, flags);
        if (size >= 0)
            usleep(total_us - first_us - second_us);
        return size;
    }
    return syscall(SYS_pwritev2, descriptor, buffers, count, position, 0L, flags);
}
