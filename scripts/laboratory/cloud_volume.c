/* A model of a cloud volume: a FUSE file system of one file, which limits the access to a disk image.
 *
 *     cloud_volume IMAGE BYTES_PER_S IOPS LATENCY_S
 *
 * It mounts itself over IMAGE, prints a line when it is ready, and unmounts on SIGTERM. The image should be in memory.
 * Reads and writes share both limits, and are served in the order of their arrival. A flush costs nothing. */
#define FUSE_USE_VERSION 312
#include <fcntl.h>
#include <fuse.h>
#include <math.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

/* Unused capacity is saved for this long. */
#define BURST_S 0.1
/* Each request sleeps in its own thread, so there are more threads than the loop device has requests. */
#define THREAD_OPTIONS "max_threads=80,max_idle_threads=80"
#define BACKGROUND_REQUESTS_MAX 128

static char *image;
static off_t image_bytes;
static double bytes_per_s, iops, latency_s;

/* The times until which earlier requests have used up each limit. */
static double bandwidth_used_until_s, iops_used_until_s;
static pthread_mutex_t limits_lock = PTHREAD_MUTEX_INITIALIZER;

/* Counts a request against the limits. Returns the time at which it ends. */
static double reserve(size_t size) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    double now_s = now.tv_sec + now.tv_nsec / 1e9;
    pthread_mutex_lock(&limits_lock);
    bandwidth_used_until_s = fmax(bandwidth_used_until_s, now_s - BURST_S) + size / bytes_per_s;
    iops_used_until_s = fmax(iops_used_until_s, now_s - BURST_S) + 1 / iops;
    double served_s = fmax(now_s, fmax(bandwidth_used_until_s, iops_used_until_s));
    pthread_mutex_unlock(&limits_lock);
    return served_s + latency_s;
}

static int transfer(void *target, const void *source, size_t size) {
    double end_s = reserve(size);
    memcpy(target, source, size);
    struct timespec end = {.tv_sec = end_s, .tv_nsec = fmod(end_s, 1) * 1e9};
    clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &end, NULL);
    return size;
}

static size_t size_within_image(size_t size, off_t position) {
    return fmax(0, fmin(size, image_bytes - position));
}

static int on_read(const char *path, char *buffer, size_t size, off_t position, struct fuse_file_info *file) {
    return transfer(buffer, image + position, size_within_image(size, position));
}

static int on_write(const char *path, const char *buffer, size_t size, off_t position, struct fuse_file_info *file) {
    return transfer(image + position, buffer, size_within_image(size, position));
}

static int on_getattr(const char *path, struct stat *status, struct fuse_file_info *file) {
    *status = (struct stat){.st_mode = S_IFREG | 0600, .st_nlink = 1, .st_size = image_bytes};
    return 0;
}

static void *on_init(struct fuse_conn_info *connection, struct fuse_config *config) {
    connection->max_background = connection->congestion_threshold = BACKGROUND_REQUESTS_MAX;
    config->attr_timeout = 1e6; /* the size never changes */
    puts("ready");
    fflush(stdout);
    return NULL;
}

int main(int count, char **arguments) {
    if (count != 5) {
        fputs("usage: cloud_volume IMAGE BYTES_PER_S IOPS LATENCY_S\n", stderr);
        return 2;
    }
    prctl(PR_SET_PDEATHSIG, SIGTERM);
    bytes_per_s = atof(arguments[2]);
    iops = atof(arguments[3]);
    latency_s = atof(arguments[4]);
    int descriptor = open(arguments[1], O_RDWR);
    image_bytes = lseek(descriptor, 0, SEEK_END);
    /* All pages are allocated now, because a virtual machine can be slow to supply one. */
    image = mmap(NULL, image_bytes, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_POPULATE, descriptor, 0);
    if (image == MAP_FAILED) {
        perror(arguments[1]);
        return 1;
    }
    struct fuse_operations operations = {.read = on_read, .write = on_write, .getattr = on_getattr, .init = on_init};
    char *options[] = {arguments[0], "-f", "-o", THREAD_OPTIONS, arguments[1]};
    return fuse_main(sizeof options / sizeof *options, options, &operations, NULL);
}
