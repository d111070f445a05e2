/* A library for LD_PRELOAD that makes the disk slow. slow_disk.py builds it, and defines READ_US and SYNC_US. */
#define _GNU_SOURCE
#include <errno.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static void wait_us(long us) {
    int saved = errno;
    struct timespec left = {us / 1000000, us % 1000000 * 1000};
    while (us && nanosleep(&left, &left) && errno == EINTR) {
    }
    errno = saved;
}

/* The kernel counts the blocks that a thread fetches from a device. Sockets and the page cache add none. */
static long blocks_read(void) {
    struct rusage usage;
    getrusage(RUSAGE_THREAD, &usage);
    return usage.ru_inblock;
}

static ssize_t slow_read(long call, int fd, void *buffer, size_t size, off64_t offset) {
    long before = blocks_read();
    ssize_t result = syscall(call, fd, buffer, size, offset);
    if (result > 0 && blocks_read() != before) wait_us(READ_US);
    return result;
}

static int slow_sync(long call, int fd) {
    wait_us(SYNC_US);
    return syscall(call, fd);
}

ssize_t read(int fd, void *to, size_t size) { return slow_read(SYS_read, fd, to, size, 0); }
ssize_t pread(int fd, void *to, size_t size, off_t at) { return slow_read(SYS_pread64, fd, to, size, at); }
ssize_t pread64(int fd, void *to, size_t size, off64_t at) { return slow_read(SYS_pread64, fd, to, size, at); }
int fsync(int fd) { return slow_sync(SYS_fsync, fd); }
int fdatasync(int fd) { return slow_sync(SYS_fdatasync, fd); }
