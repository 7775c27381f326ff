// The minimal C library that the bindings need, for an instance that serves a single call.
//
// Running out of memory traps, which faults the call and discards its writes. Only the most recent
// allocation can be freed or grown in place. Out of scope: math, files, printf and the rest of
// libc.
#include <stdlib.h>
#include <string.h>

enum { ALIGNMENT = 8, PAGE_BYTES = 64 << 10 };

// The end of static data, defined by the linker. Only its address is meaningful.
extern char __heap_base;

static char *newest = &__heap_base;
static char *next = &__heap_base;

void abort(void) {
    __builtin_trap();
}

// Reserves memory starting at `newest`.
static void *extend(size_t size) {
    size_t room = __builtin_wasm_memory_size(0) * PAGE_BYTES - (size_t)newest;
    if (size > room) {
        size_t pages = (size - room - 1) / PAGE_BYTES + 1;
        if (__builtin_wasm_memory_grow(0, pages) == (size_t)-1) abort();
    }
    next = newest + size;
    return newest;
}

void *malloc(size_t size) {
    newest = (char *)(((size_t)next + ALIGNMENT - 1) & -ALIGNMENT);
    return extend(size);
}

void *realloc(void *block, size_t size) {
    if (block == NULL) return malloc(size);
    if (block == newest) return extend(size);
    // The old size is unknown, so the copy may run past the block, up to the end of used memory.
    size_t used = next - (char *)block;
    return memcpy(malloc(size), block, size < used ? size : used);
}

void free(void *block) {
    if (block == newest) next = newest;
}

int memcmp(const void *left, const void *right, size_t size) {
    const unsigned char *l = left, *r = right;
    for (size_t at = 0; at < size; at++) {
        if (l[at] != r[at]) return l[at] < r[at] ? -1 : 1;
    }
    return 0;
}

size_t strlen(const char *text) {
    size_t length = 0;
    while (text[length] != 0) length++;
    return length;
}
