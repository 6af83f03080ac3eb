// A library for LD_PRELOAD that moves the clocks of a process. The environment variables SYSTEM_STEP and SUSPEND_STEP name
// symbolic links, whose targets are numbers of seconds. A test can replace the links while the process runs.
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    int outcome = syscall(SYS_clock_gettime, clock, time);
    const char *link = clock == CLOCK_REALTIME ? getenv("SYSTEM_STEP") : clock == CLOCK_BOOTTIME ? getenv("SUSPEND_STEP") : NULL;
    char seconds[32] = {0};
    if (outcome == 0 && link && readlink(link, seconds, sizeof seconds - 1) > 0) {
        time->tv_sec += atol(seconds);
    }
    return outcome;
}
