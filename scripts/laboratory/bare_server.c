/* A server that only reads, syncs and answers. It shows what this machine allows any durable broker.
 *
 *     bare_server PORT FILE
 *
 * It listens on 127.0.0.1. In each cycle it reads from all ready connections, writes their bytes to FILE, and syncs
 * once. Each of these connections then gets the number of its bytes, as a big-endian integer of 32 bits.
 * FILE is a ring that is filled in advance, like a spare WAL file, so that no sync has to write metadata. */
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#define BLOCK_BYTES 4096
#define RING_BYTES (64 << 20)
#define READY_MAX 256
#define READ_BYTES_MAX BLOCK_BYTES

struct answer {
    int connection;
    uint32_t size_bytes;
};

static char commit[READY_MAX * READ_BYTES_MAX];

static long checked(long result, const char *call) {
    if (result < 0) {
        perror(call);
        exit(1);
    }
    return result;
}

static void write_all(int file, size_t size_bytes, off_t position) {
    for (size_t done = 0; done < size_bytes;)
        done += checked(pwrite(file, commit + done, size_bytes - done, position + done), "pwrite");
}

static int filled_ring(const char *path) {
    int file = checked(open(path, O_WRONLY | O_CREAT | O_TRUNC, 0600), path);
    for (off_t position = 0; position < RING_BYTES; position += BLOCK_BYTES)
        write_all(file, BLOCK_BYTES, position);
    checked(fsync(file), "fsync");
    return file;
}

/* Connections inherit TCP_NODELAY from it. */
static int listening_on(int port) {
    struct sockaddr_in loopback = {.sin_family = AF_INET, .sin_port = htons(port)};
    int listener = checked(socket(AF_INET, SOCK_STREAM, 0), "socket"), on = 1;
    loopback.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    checked(setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on), "SO_REUSEADDR");
    checked(setsockopt(listener, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on), "TCP_NODELAY");
    checked(bind(listener, (struct sockaddr *)&loopback, sizeof loopback), "bind");
    checked(listen(listener, SOMAXCONN), "listen");
    return listener;
}

static void watch(int poller, int descriptor) {
    struct epoll_event event = {.events = EPOLLIN, .data.fd = descriptor};
    checked(epoll_ctl(poller, EPOLL_CTL_ADD, descriptor, &event), "epoll_ctl");
}

/* Waits for requests, and reads them into `commit`. Returns the number of answers that they need. */
static int receive(int poller, int listener, struct answer *answers, size_t *commit_bytes) {
    struct epoll_event events[READY_MAX];
    int event_count = epoll_wait(poller, events, READY_MAX, -1), count = 0;
    for (int index = 0; index < event_count; index++) {
        int connection = events[index].data.fd;
        if (connection == listener) {
            watch(poller, checked(accept(listener, NULL, NULL), "accept"));
            continue;
        }
        ssize_t size_bytes = recv(connection, commit + *commit_bytes, READ_BYTES_MAX, 0);
        if (size_bytes <= 0) {
            close(connection);
            continue;
        }
        answers[count++] = (struct answer){connection, htonl(size_bytes)};
        *commit_bytes += size_bytes;
    }
    return count;
}

/* Each commit begins a new block, so that it never writes a block of an earlier one again. */
static void store(int file, size_t commit_bytes) {
    static off_t position;
    size_t padded_bytes = (commit_bytes + BLOCK_BYTES - 1) / BLOCK_BYTES * BLOCK_BYTES;
    if (position + padded_bytes > RING_BYTES)
        position = 0;
    write_all(file, padded_bytes, position);
    checked(fdatasync(file), "fdatasync");
    position += padded_bytes;
}

int main(int argument_count, char **arguments) {
    if (argument_count != 3) {
        fputs("usage: bare_server PORT FILE\n", stderr);
        return 2;
    }
    int file = filled_ring(arguments[2]), listener = listening_on(atoi(arguments[1]));
    int poller = checked(epoll_create1(0), "epoll_create1");
    watch(poller, listener);
    for (;;) {
        struct answer answers[READY_MAX];
        size_t commit_bytes = 0;
        int count = receive(poller, listener, answers, &commit_bytes);
        if (count)
            store(file, commit_bytes);
        for (int index = 0; index < count; index++)
            send(answers[index].connection, &answers[index].size_bytes, sizeof(uint32_t), MSG_NOSIGNAL);
    }
}
