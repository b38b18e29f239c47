// Moves the wall clock of a process by CLOCK_AHEAD seconds. libfaketime would also move the agent's alarm.
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *now) {
    int result = syscall(SYS_clock_gettime, clock, now);
    if (result == 0 && clock == CLOCK_REALTIME) {
        now->tv_sec += atoll(getenv("CLOCK_AHEAD"));
    }
    return result;
}

// Makes each sync take SYNC_MS milliseconds longer.
int fdatasync(int file) {
    usleep(1000 * atoi(getenv("SYNC_MS")));
    return syscall(SYS_fdatasync, file);
}
