import random
import time


class Values:
    def same_u32(self, n: int) -> int:
        return n

    def same_in_result(self, n: int) -> int:
        return n

    def show_s64(self, n: int) -> str:
        return str(n)

    def show_first(self, numbers: list[int]) -> str:
        return str(numbers[0])

    def show_mended(self, n: int) -> str:
        return str(n)

    def minus_five(self) -> int:
        return -5

    def three_hundred(self) -> int:
        return 300

    def half_a_pair(self) -> str:
        return "\ud800"

    def chance(self) -> str:
        return str(random.random())

    def time_now(self) -> str:
        return str(time.time())

    def prints(self) -> str:
        print("hello")
        return "printed"

    def imports_late(self) -> str:
        import colorsys

        return colorsys.__name__
