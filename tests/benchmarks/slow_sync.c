// A preloaded library that delays each sync by DELAY_NS, as a network volume does.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <time.h>

#define DELAYED(name)                                                \
    int name(int file) {                                             \
        nanosleep(&(struct timespec){.tv_nsec = DELAY_NS}, nullptr); \
        return ((int (*)(int))dlsym(RTLD_NEXT, #name))(file);        \
    }

DELAYED(fsync)
DELAYED(fdatasync)
