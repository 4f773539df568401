/* answers: what heartbeats cost when nothing of a broker is in the way.
 *
 *   answers HEX      listens on a free port of 127.0.0.1, prints it, and answers whatever one read brings with these bytes
 *
 * One thread, one `read` and one `write` a request; it never looks at what came. */
#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <unistd.h>

enum { EVENTS = 256, BYTES = 4096 };

static void watch(int poll, int socket) {
    struct epoll_event event = {.events = EPOLLIN | EPOLLET, .data.fd = socket};
    epoll_ctl(poll, EPOLL_CTL_ADD, socket, &event);
}

int main(int count, char **words) {
    unsigned char answer[BYTES], request[BYTES];
    if (count != 2 || strlen(words[1]) > 2 * BYTES) return fprintf(stderr, "answers HEX\n"), 2;
    ssize_t bytes = strlen(words[1]) / 2;
    for (ssize_t at = 0; at < bytes; at++) sscanf(words[1] + 2 * at, "%2hhx", answer + at);
    struct sockaddr_in at = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t length = sizeof at;
    int listener = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0), poll = epoll_create1(0), one = 1;
    if (bind(listener, (void *)&at, length) || listen(listener, 4096) || getsockname(listener, (void *)&at, &length)) return perror("listen"), 1;
    printf("%d\n", ntohs(at.sin_port));
    fflush(stdout);
    watch(poll, listener);
    for (struct epoll_event events[EVENTS];;)
        for (int ready = epoll_wait(poll, events, EVENTS, -1); ready-- > 0;) {
            int socket = events[ready].data.fd;
            if (socket != listener) {
                if (read(socket, request, BYTES) <= 0 || write(socket, answer, bytes) != bytes) close(socket);
                continue;
            }
            while ((socket = accept(listener, NULL, NULL)) >= 0) {
                setsockopt(socket, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
                watch(poll, socket);
            }
        }
}
