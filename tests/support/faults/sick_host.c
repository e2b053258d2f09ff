/* Disks and names that hang. With this library in LD_PRELOAD, files in the directory SICK_HOST delay calls:
 *
 *     syncs             syncs
 *     writes            syncs and writes at a position, so not the text log
 *     NAME.localhost    look-ups of that name, which then fail. Without the file, it is 127.0.0.1
 *
 * A call waits for as many milliseconds as its file has bytes, or until the file is removed. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <limits.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

#define POLL_MS 20
#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

/* Returns whether the file still exists. */
static int delay(const char *name) {
    char path[PATH_MAX];
    struct stat file;
    snprintf(path, sizeof path, "%s/%s", getenv("SICK_HOST"), name);
    for (long waited_ms = 0; stat(path, &file) == 0; waited_ms += POLL_MS) {
        if (waited_ms >= file.st_size)
            return 1;
        long left_ms = file.st_size - waited_ms;
        usleep((left_ms < POLL_MS ? left_ms : POLL_MS) * 1000);
    }
    return 0;
}

static void delay_sync(void) {
    delay("writes");
    delay("syncs");
}

int fsync(int descriptor) {
    delay_sync();
    return REAL(fsync)(descriptor);
}

int fdatasync(int descriptor) {
    delay_sync();
    return REAL(fdatasync)(descriptor);
}

ssize_t pwrite64(int descriptor, const void *data, size_t size, off64_t position) {
    delay("writes");
    return REAL(pwrite64)(descriptor, data, size, position);
}

/* Python calls this one for os.pwritev. */
ssize_t pwritev64v2(int descriptor, const struct iovec *buffers, int count, off64_t position, int flags) {
    if (flags & RWF_DSYNC)
        delay_sync();
    else
        delay("writes");
    return REAL(pwritev64v2)(descriptor, buffers, count, position, flags);
}

int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    if (name && strstr(name, ".localhost") && !(hints && hints->ai_flags & AI_NUMERICHOST)) {
        if (delay(name))
            return EAI_AGAIN;
        name = "127.0.0.1";
    }
    return REAL(getaddrinfo)(name, service, hints, found);
}
