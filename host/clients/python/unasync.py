"""Writes the client for programs that wait from the one for asyncio: `python3 unasync.py [--check]`.

The two differ in words alone. A test runs this with `--check`.
"""

import re
import sys
from pathlib import Path

PACKAGE = Path(__file__).parent / "python" / "aspen"

WORDS = [
    (r"The client for asyncio\.", "The client for programs that wait. Written by `unasync.py` from `_async.py`."),
    (r"It belongs to the event loop in which it connected\.", "Any thread may use it."),
    (r"Awaitable\[T\]", "T"),
    (r"AsyncGenerator, Awaitable, Callable,", "Callable, Generator,"),
    (r"AsyncGenerator\[Item, None\]", "Generator[Item, None, None]"),
    (r"StopAsyncIteration", "StopIteration"),
    (r"\n    aclose = close\n", ""),
    (r"_a(iter|next|enter|exit)_", r"_\1_"),
    (r"\bAsync(\w+)", r"\1"),
    (r"\basync (def|for|with)\b", r"\1"),
    (r"\bawait ", ""),
]


def main() -> int:
    text = (PACKAGE / "_async.py").read_text()
    for word, other in WORDS:
        text = re.sub(word, other, text)
    target = PACKAGE / "_client.py"
    if "--check" in sys.argv:
        if target.read_text() == text:
            return 0
        print(f"{target.name} is not what `python3 unasync.py` writes")
        return 1
    target.write_text(text)
    return 0


if __name__ == "__main__":
    sys.exit(main())
