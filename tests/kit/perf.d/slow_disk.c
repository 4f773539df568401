// slow_disk IMAGE LIMITS MOUNT_FILE: shows IMAGE as a file of limited speed, to back a loop device. ../slow_disk.py starts it.
// LIMITS holds `Limits` of that module as doubles, which may change at any time.
// It serves one request at a time, so stopping this process stalls the disk. It exits when it is unmounted.
#define FUSE_USE_VERSION 31
#include <errno.h>
#include <fcntl.h>
#include <fuse.h>
#include <math.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

static const double BURST_SECONDS = 0.010;
static volatile struct { double bytes, operations, sync, includes_reads; } *limits;
static int image;

static int result(long count) { return count < 0 ? -errno : count; }

static void throttle(size_t count) {
    static double bytes_due, operations_due;
    struct timespec clock;
    clock_gettime(CLOCK_MONOTONIC, &clock);
    double now = clock.tv_sec + clock.tv_nsec / 1e9;
    bytes_due = fmax(bytes_due, now - BURST_SECONDS) + count / limits->bytes;
    operations_due = fmax(operations_due, now - BURST_SECONDS) + 1 / limits->operations;
    double wait = fmax(bytes_due, operations_due) - now;
    if (wait > 0) usleep(wait * 1e6);
}

static int on_getattr(const char *path, struct stat *found, struct fuse_file_info *file) { return result(fstat(image, found)); }

static int on_open(const char *path, struct fuse_file_info *file) {
    file->direct_io = 1;
    return 0;
}

static int on_read(const char *path, char *bytes, size_t count, off_t at, struct fuse_file_info *file) {
    if (limits->includes_reads) throttle(count);
    return result(pread(image, bytes, count, at));
}

static int on_write(const char *path, const char *bytes, size_t count, off_t at, struct fuse_file_info *file) {
    throttle(count);
    return result(pwrite(image, bytes, count, at));
}

static int on_fsync(const char *path, int only_data, struct fuse_file_info *file) { return result(usleep(limits->sync * 1e6)); }

int main(int count, char **words) {
    static const struct fuse_operations operations = {.getattr = on_getattr, .open = on_open, .read = on_read, .write = on_write, .fsync = on_fsync};
    if (count != 4 || (image = open(words[1], O_RDWR)) < 0) return 2;
    if ((limits = mmap(NULL, sizeof *limits, PROT_READ, MAP_SHARED, open(words[2], O_RDONLY), 0)) == MAP_FAILED) return 2;
    words[1] = "-s", words[2] = "-f";
    return fuse_main(count, words, &operations, NULL);
}
