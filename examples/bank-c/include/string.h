// The subset of <string.h> that the bindings need. With -mbulk-memory, copies and fills compile to
// inline instructions instead of library calls.
#ifndef BANK_STRING_H
#define BANK_STRING_H

#include <stddef.h>

static inline void *memcpy(void *restrict to, const void *restrict from, size_t size) {
    return __builtin_memcpy(to, from, size);
}

static inline void *memset(void *to, int byte, size_t size) {
    return __builtin_memset(to, byte, size);
}

int memcmp(const void *left, const void *right, size_t size);
size_t strlen(const char *text);

#endif
