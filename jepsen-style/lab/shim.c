/* Preloaded into one node: its wall clock jumps and drifts, its syncs take long or fail, its disk stalls or is full.
   What is to happen stands in a file that all of its processes map (LAB_SHIM); monotonic time stays as it is. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

struct control {          /* as in shims.py */
    double offset_s;      /* added to wall time */
    double drift;         /* seconds gained in each second since `since_s` */
    double since_s;
    int sync_ms;          /* each sync takes so much longer */
    int sync_errno;       /* and fails with this, if it is not 0 */
    int space_errno;      /* of preallocating and writing past the end */
    int stalled;          /* syncs and positioned writes block while this is not 0 */
};

static const struct control none;
static volatile const struct control *control = &none;

__attribute__((constructor)) static void begin(void) {
    const char *path = getenv("LAB_SHIM");
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (file < 0) return;
    void *mapped = mmap(NULL, sizeof none, PROT_READ, MAP_SHARED, file, 0);
    if (mapped != MAP_FAILED) control = mapped;
    close(file);
}

#define REAL(name) ({ static __typeof__(&name) real; if (!real) real = dlsym(RTLD_NEXT, #name); real; })

int clock_gettime(clockid_t clock, struct timespec *now) {
    int status = REAL(clock_gettime)(clock, now);
    if (status == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
        double at = (double)now->tv_sec + (double)now->tv_nsec / 1e9;
        double moved = control->offset_s + control->drift * (control->drift != 0 ? at - control->since_s : 0);
        long long ns = now->tv_nsec + (long long)(moved * 1e9);
        long long carry = ns >= 0 ? ns / 1000000000 : -((999999999 - ns) / 1000000000);
        now->tv_sec += carry;
        now->tv_nsec = ns - carry * 1000000000;
    }
    return status;
}

int gettimeofday(struct timeval *restrict now, void *restrict zone) {
    struct timespec at;
    (void)zone;
    clock_gettime(CLOCK_REALTIME, &at);
    now->tv_sec = at.tv_sec;
    now->tv_usec = at.tv_nsec / 1000;
    return 0;
}

time_t time(time_t *result) {
    struct timespec at;
    clock_gettime(CLOCK_REALTIME, &at);
    if (result) *result = at.tv_sec;
    return at.tv_sec;
}

static void wait_for_disk(void) {
    while (control->stalled) usleep(5000);
}

static int sync_trouble(void) {
    wait_for_disk();
    if (control->sync_ms) usleep(control->sync_ms * 1000);
    errno = control->sync_errno;
    return control->sync_errno;
}

int fdatasync(int file) { return sync_trouble() ? -1 : REAL(fdatasync)(file); }
int fsync(int file) { return sync_trouble() ? -1 : REAL(fsync)(file); }

int posix_fallocate(int file, off_t offset, off_t length) {
    return control->space_errno ? control->space_errno : REAL(posix_fallocate)(file, offset, length);
}

int posix_fallocate64(int file, off64_t offset, off64_t length) { return posix_fallocate(file, offset, length); }

static int no_space(int file, off_t end) {
    if (!control->space_errno || end <= lseek(file, 0, SEEK_END)) return 0;
    errno = control->space_errno;
    return 1;
}

ssize_t pwrite(int file, const void *bytes, size_t count, off_t offset) {
    wait_for_disk();
    return no_space(file, offset + (off_t)count) ? -1 : REAL(pwrite)(file, bytes, count, offset);
}

ssize_t pwrite64(int file, const void *bytes, size_t count, off64_t offset) {
    wait_for_disk();
    return no_space(file, offset + (off_t)count) ? -1 : REAL(pwrite64)(file, bytes, count, offset);
}
