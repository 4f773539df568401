/* floor: what three copies cost when nothing of a broker is in the way.
 *
 *   floor DIR SECONDS 3|1    writes DIR/floor.{0,1,2} (removed at the end), prints one line of JSON for each variant
 *
 * A client sends requests of 180 bytes to a leader. The leader passes on what one read brought to two followers, appends
 * it to its own file and syncs that; each follower appends, syncs and answers. Once the leader and one of them have it on
 * the disk, the client is answered. Four processes over loopback, three files; the client is charged to nobody.
 * With 1 the leader keeps it to itself.
 *
 * ping: one request at a time; round trip
 * sparse: the same 300 times a second
 * busy: 200 under way */
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum { REQUEST = 180, REPLY = 60, UNDER_WAY = 200, BUFFER = 1 << 16 };
static char buffer[BUFFER], folder[4000];
static int is_alone;

static void must(int ok, const char *what) {
    if (!ok) { perror(what); exit(1); }
}

static double now(void) {
    struct timespec at;
    clock_gettime(CLOCK_MONOTONIC, &at);
    return at.tv_sec + at.tv_nsec / 1e9;
}

static int put(int to, const char *from, size_t bytes) {
    while (bytes > 0) {
        ssize_t sent = write(to, from, bytes);
        if (sent <= 0) return 0;
        from += sent, bytes -= sent;
    }
    return 1;
}

static int get(int from, char *to, size_t bytes) {
    while (bytes > 0) {
        ssize_t came = read(from, to, bytes);
        if (came <= 0) return 0;
        to += came, bytes -= came;
    }
    return 1;
}

/* Two ends of a connection over loopback. */
static void connected(int ends[2]) {
    struct sockaddr_in at = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t length = sizeof at;
    int listener = socket(AF_INET, SOCK_STREAM, 0), one = 1;
    must(bind(listener, (void *)&at, length) == 0 && listen(listener, 1) == 0, "listen");
    must(getsockname(listener, (void *)&at, &length) == 0, "getsockname");
    ends[0] = socket(AF_INET, SOCK_STREAM, 0);
    must(connect(ends[0], (void *)&at, length) == 0, "connect");
    ends[1] = accept(listener, NULL, NULL);
    must(ends[1] >= 0, "accept");
    for (int end = 0; end < 2; end++) setsockopt(ends[end], IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
    close(listener);
}

static int file_of(int node) {
    char path[4096];
    snprintf(path, sizeof path, "%s/floor.%d", folder, node);
    int file = open(path, O_CREAT | O_TRUNC | O_WRONLY, 0644);
    must(file >= 0, path);
    return file;
}

static void keep(int file, size_t bytes) {
    must(put(file, buffer, bytes) && fdatasync(file) == 0, "write and sync");
}

/* Answers with how many bytes it has in all. */
static void follow(int leader, int node) {
    int file = file_of(node);
    unsigned long long have = 0;
    for (ssize_t came; (came = read(leader, buffer, BUFFER)) > 0;) {
        keep(file, came);
        have += came;
        if (!put(leader, (char *)&have, sizeof have)) return;
    }
}

static void lead(int client, int followers[2]) {
    int file = file_of(0);
    unsigned long long sent = 0, have[2] = {0, 0}, answered = 0;
    char reply[BUFFER];
    memset(reply, 7, sizeof reply);
    for (ssize_t came; (came = read(client, buffer, BUFFER)) > 0;) {
        for (int each = 0; each < 2 && !is_alone; each++) must(put(followers[each], buffer, came), "send to a follower");
        keep(file, came);
        sent += came;
        while (!is_alone && have[0] < sent && have[1] < sent) {
            struct pollfd ready[2] = {{followers[0], POLLIN, 0}, {followers[1], POLLIN, 0}};
            must(poll(ready, 2, -1) > 0, "poll");
            for (int each = 0; each < 2; each++)
                if (ready[each].revents) must(get(followers[each], (char *)&have[each], sizeof *have), "a follower's answer");
        }
        size_t whole = sent / REQUEST - answered;
        answered += whole;
        if (!put(client, reply, whole * REPLY)) return;
    }
}

static int by_value(const void *a, const void *b) {
    double difference = *(const double *)a - *(const double *)b;
    return difference < 0 ? -1 : difference > 0;
}

static void variant(const char *name, int under_way, int rate, double seconds) {
    int client[2], links[2][2];
    pid_t nodes[3];
    connected(client), connected(links[0]), connected(links[1]);
    for (int node = 0; node < 3; node++) {
        must((nodes[node] = fork()) >= 0, "fork");
        if (nodes[node] != 0) continue;
        close(client[0]);
        for (int each = 0; each < 2; each++) {
            if (node != each + 1) close(links[each][1]);
            if (node != 0) close(links[each][0]);
        }
        int followers[2] = {links[0][0], links[1][0]};
        if (node == 0) lead(client[1], followers);
        else close(client[1]), follow(links[node - 1][1], node);
        _exit(0);
    }
    close(client[1]);
    for (int each = 0; each < 2; each++) close(links[each][0]), close(links[each][1]);
    size_t room = 1 << 21, done = 0, sent = 0, partial = 0;
    double *trips = malloc(room * sizeof *trips), begin = now(), written[UNDER_WAY];
    while (done < room && now() - begin < seconds) {
        double early = rate ? (double)done / rate - (now() - begin) : 0;
        if (early > 0) usleep(early * 1e6);
        for (; sent < done + under_way; sent++) {
            written[sent % UNDER_WAY] = now();
            must(put(client[0], buffer, REQUEST), "send");
        }
        ssize_t came = read(client[0], buffer, BUFFER);
        must(came > 0, "reply");
        for (partial += came; partial >= REPLY; partial -= REPLY, done++) trips[done] = (now() - written[done % UNDER_WAY]) * 1e3;
    }
    double spent = 0;
    shutdown(client[0], SHUT_RDWR), close(client[0]);
    for (int node = 0; node < 3; node++) {
        struct rusage used;
        wait4(nodes[node], NULL, 0, &used);
        spent += used.ru_utime.tv_sec + used.ru_stime.tv_sec + (used.ru_utime.tv_usec + used.ru_stime.tv_usec) / 1e6;
    }
    qsort(trips, done, sizeof *trips, by_value);
    printf("{\"name\":\"%s\",\"requests\":%zu,\"cpu_us_per_request\":%.1f,\"p50_ms\":%.4f,\"p99_ms\":%.4f}\n", name, done, spent * 1e6 / done,
           trips[done / 2], trips[done * 99 / 100]);
    fflush(stdout);
    free(trips);
}

int main(int count, char **words) {
    if (count != 4) return fprintf(stderr, "floor DIR SECONDS 3|1\n"), 2;
    snprintf(folder, sizeof folder, "%s", words[1]);
    double seconds = atof(words[2]);
    is_alone = atoi(words[3]) == 1;
    variant("ping", 1, 0, seconds);
    variant("sparse", 1, 300, seconds);
    variant("busy", UNDER_WAY, 0, seconds);
    for (int node = 0; node < 3; node++) {
        char path[4096];
        snprintf(path, sizeof path, "%s/floor.%d", folder, node);
        unlink(path);
    }
    return 0;
}
