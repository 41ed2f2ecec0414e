/* Sets the wall clock of a program back by RELEASED_SECONDS_AGO. `check` preloads it into the programs that open released folders:
   the sessions in these end after a week, and a released program cannot be given another clock. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdlib.h>
#include <time.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    int (*real)(clockid_t, struct timespec *) = dlsym(RTLD_NEXT, "clock_gettime");
    int failed = real(clock, time);
    const char *ago = clock == CLOCK_REALTIME ? getenv("RELEASED_SECONDS_AGO") : NULL;
    if (!failed && ago) {
        time->tv_sec -= atoll(ago);
    }
    return failed;
}
