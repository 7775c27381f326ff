"""Type checks for the SDK's arguments.

Python converts too readily: `bytes(8)` is eight zero bytes and `True` is an integer. These checks
raise instead, so that a wrong argument never reaches the store.
"""

Bytes = bytes | bytearray | memoryview | str


def wrong_type(what: str, expected: str, given: object) -> TypeError:
    return TypeError(f"{what} must be {expected}, not {type(given).__name__}")


def to_bytes(what: str, given: Bytes) -> bytes:
    """Returns a byte string as it is, and text as UTF-8."""
    if isinstance(given, str):
        return given.encode()
    if isinstance(given, (bytes, bytearray, memoryview)):
        return bytes(given)
    raise wrong_type(what, "bytes or str", given)


def to_int(what: str, given: int, least: int, greatest: int) -> int:
    if not isinstance(given, int) or isinstance(given, bool):
        raise wrong_type(what, "int", given)
    if not least <= given <= greatest:
        raise OverflowError(f"{what} is {given}; the range is {least} to {greatest}")
    return given


def to_bool(what: str, given: bool) -> bool:
    if not isinstance(given, bool):
        raise wrong_type(what, "bool", given)
    return given
