// Shows a file as one that takes 3,000 writes a second and 1 ms per sync, to back a loop device: slow_disk IMAGE MOUNT_FILE.
// It serves one request at a time, and exits when it is unmounted.
#define FUSE_USE_VERSION 31
#include <errno.h>
#include <fcntl.h>
#include <fuse.h>
#include <time.h>
#include <unistd.h>

static const long WRITE_US = 1000000 / 3000, BURST_US = 10000, SYNC_US = 1000;
static int image;

static int result(long count) { return count < 0 ? -errno : count; }

static int on_getattr(const char *path, struct stat *found, struct fuse_file_info *file) { return result(fstat(image, found)); }

static int on_open(const char *path, struct fuse_file_info *file) {
    file->direct_io = 1;
    return 0;
}

static int on_read(const char *path, char *bytes, size_t count, off_t at, struct fuse_file_info *file) {
    return result(pread(image, bytes, count, at));
}

static int on_write(const char *path, const char *bytes, size_t count, off_t at, struct fuse_file_info *file) {
    static long due;
    struct timespec clock;
    clock_gettime(CLOCK_MONOTONIC, &clock);
    long now = clock.tv_sec * 1000000 + clock.tv_nsec / 1000;
    due = (due > now - BURST_US ? due : now - BURST_US) + WRITE_US;
    if (due > now) usleep(due - now);
    return result(pwrite(image, bytes, count, at));
}

static int on_fsync(const char *path, int only_data, struct fuse_file_info *file) { return result(usleep(SYNC_US)); }

int main(int count, char **words) {
    static const struct fuse_operations operations = {.getattr = on_getattr, .open = on_open, .read = on_read, .write = on_write, .fsync = on_fsync};
    if (count != 3 || (image = open(words[1], O_RDWR)) < 0) return 2;
    words[1] = "-s";
    return fuse_main(count, words, &operations, NULL);
}
