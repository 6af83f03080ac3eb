// A library for LD_PRELOAD. Each fdatasync waits while the file exists that the environment variable HOLD_SYNCS names.

#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int file) {
    while (access(getenv("HOLD_SYNCS"), F_OK) == 0) {
        usleep(1000);
    }
    return syscall(SYS_fdatasync, file);
}
