"""Prepares the heap for the snapshot, so that the host can reuse an instance cheaply.

After a call, the host restores each page of memory that has been written. It drops the instance
instead if the memory has grown, or if there are too many such pages. Importing modules leaves small
free blocks on almost every page, and the allocator would use those first.
"""

# The free memory in the snapshot. This is as much as the host would restore.
_RESERVE_BYTES = 4 << 20

# A free block of this size is kept, because it has pages of its own.
_USEFUL_BYTES = 16 << 10

# The objects that occupy the smaller free blocks.
_fillers: list[object] = []


def prepare() -> None:
    """Leaves only large free blocks in the heap."""
    # The allocator takes the smallest block that fits, and goes beyond this one if none does.
    reserve = bytes(_RESERVE_BYTES)
    end = id(reserve)
    useful = _fill(_USEFUL_BYTES, end)
    for size in (4096, 1024, 256, 64, 16, 0):
        _fillers.append(_fill(size, end))
    del useful, reserve


def _fill(size: int, end: int) -> list[object]:
    """Allocates objects of about `size` bytes, until one is beyond the address `end`."""
    blocks: list[object] = []
    while not blocks or id(blocks[-1]) < end:
        blocks.append(bytes(size) if size else object())
    blocks.pop()
    return blocks
