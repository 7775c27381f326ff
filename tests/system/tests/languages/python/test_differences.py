"""The rows of the Python section of docs/reference/guest-differences.md."""

import ast
import time
import unittest
from typing import Any

from aspen_guest import Err
from aspen_guest.testing import Fault, Harness

RANDOM_SOURCES = """[
    random.random(), random.Random().random(), UNSEEDED.random(), random.SystemRandom().random(),
    context.random().random(), os.urandom(8), secrets.token_hex(), uuid.uuid4().hex,
    uuid.uuid7().hex, (random.seed(), random.random())]""".replace("\n", "")


class DifferencesTest(unittest.TestCase):
    def setUp(self) -> None:
        self.shard = Harness()

    def value(self, code: str) -> Any:
        return ast.literal_eval(self.shard.call("evaluate", code))

    def check_values(self, cases: dict[str, Any]) -> None:
        for code, expected in cases.items():
            with self.subTest(code):
                self.assertEqual(self.value(code), expected)

    def check_faults(self, cases: dict[str, str], function: str = "evaluate") -> None:
        for code, cause in cases.items():
            with self.subTest(code), self.assertRaisesRegex(Fault, cause):
                self.shard.call(function, code)

    def test_interpreter_is_a_32_bit_python_3_14(self) -> None:
        self.check_values({"sys.version_info[:2]": (3, 14), "struct.calcsize('l')": 4})
        self.check_faults({"random.sample(range(10**10), 3)": "^OverflowError"})

    def test_module_state_is_reset_for_every_call(self) -> None:
        for _ in range(2):
            self.assertEqual(self.value("CALLS.append(1)\nlen(CALLS)"), 1)
        self.assertAlmostEqual(self.value("BUILD_TIME"), time.time(), delta=86400)

    def test_standard_library_lazy_imports_work(self) -> None:
        self.check_values(
            {
                "datetime.datetime.strptime('2026-12-26', '%Y-%m-%d').day": 26,
                "time.strptime('Dec 2026', '%b %Y').tm_mon": 12,
                "collections.Counter('abb').most_common(1)": [("b", 2)],
                "uuid.uuid5(uuid.NAMESPACE_DNS, 'python.org').hex[:8]": "886313e1",
                "'a'.encode('utf-16-le'), b'\\xff\\xfea\\0'.decode('utf-16')": (b"a\0", "a"),
                "'€'.encode('cp1252')": b"\x80",
                "7**20000 // 3**9000 % 1000": 7**20000 // 3**9000 % 1000,
                "sqlite3.connect(':memory:').execute('select 1 + 1').fetchone()": (2,),
            }
        )

    def test_output_goes_to_the_call_log(self) -> None:
        self.value("print('a', 1)\nprint('b\\nc', file=sys.stderr)\nprint('d', end='')")
        self.assertEqual(self.shard.log, ["a 1", "b", "c", "d"])
        self.value("logging.warning('low stock')")
        self.assertEqual(self.shard.log, ["WARNING:root:low stock"])
        self.value("logging.basicConfig(format='%(asctime)s')\nlogging.error('')")
        self.assertEqual(self.shard.log, ["1970-01-01 00:00:00,000"])
        self.value("warnings.warn('old', stacklevel=2)")
        self.assertRegex(self.shard.log[0], r"probes.py:\d+: UserWarning: old")
        self.value("try: run('1 / 0')\nexcept Exception: logging.exception('caught')\n0")
        self.assertEqual(self.shard.log[-1], "ZeroDivisionError: division by zero")

    def test_clocks_return_the_timestamp_of_the_entry(self) -> None:
        self.shard.time_ms = 1_800_000_000_123
        self.check_values(
            {
                "time.time(), time.monotonic(), time.perf_counter()": (1_800_000_000.123,) * 3,
                "time.time_ns()": 1_800_000_000_123_000_000,
                "time.strftime('%F %T'), time.gmtime().tm_year": ("2027-01-15 08:00:00", 2027),
                "time.ctime(), time.asctime()": ("Fri Jan 15 08:00:00 2027",) * 2,
                "str(datetime.datetime.now())": "2027-01-15 08:00:00.123000",
                "str(datetime.datetime.utcnow())": "2027-01-15 08:00:00.123000",
                "str(datetime.datetime.now(datetime.UTC))": "2027-01-15 08:00:00.123000+00:00",
                "str(datetime.datetime.now().astimezone().utcoffset())": "0:00:00",
                "str(datetime.date.today())": "2027-01-15",
            }
        )
        self.check_faults({"time.sleep(1)": "sleep is not available"})

    def test_time_zone_must_be_loaded_at_the_top_level(self) -> None:
        self.check_values({"datetime.datetime.now(EAST).hour": 9})
        self.check_faults({"zoneinfo.ZoneInfo('West')": "^PermissionError.*West"})

    def test_random_values_derive_from_the_entry(self) -> None:
        first, second = self.value(RANDOM_SOURCES), self.value(RANDOM_SOURCES)
        self.assertEqual(len({*first, *second}), 2 * len(first))
        self.shard = Harness(cross_shard=True)
        self.assertEqual(self.value(RANDOM_SOURCES), first)
        self.assertEqual(self.value("len({context.random().random() for _ in range(5)})"), 5)

    def test_generator_with_an_explicit_seed_is_deterministic(self) -> None:
        self.assertEqual(self.value("SEEDED.random()"), self.value("random.Random(7).random()"))

    def test_unavailable_os_feature_raises_a_clear_exception(self) -> None:
        self.check_faults(
            {
                "import colorsys\n0": "^ModuleNotFoundError.*add `import colorsys` at the top",
                "try: import plugin\nexcept ImportError: pass\n0": "add `import plugin` at the top",
                "'a'.encode('koi8-r')": "^LookupError.*koi8-r",
                "open('rates.csv')": "^PermissionError.*rates.csv.*no files",
                "os.listdir('.')": "^PermissionError.*os.listdir",
                "sqlite3.connect('a.db')": "^PermissionError.*a.db",
                "import _socket\n_socket.socket()": "^PermissionError.*no network",
                "input()": "^EOFError",
            }
        )
        self.assertFalse(self.value("os.path.exists('/')"))
        self.assertEqual(self.value("try: import absent\nexcept ImportError: pass\n0"), 0)

    def test_system_call_of_c_code_aborts(self) -> None:
        query = "sqlite3.connect(':memory:').execute('select current_date').fetchone()"
        self.check_faults({query: "^aborted in function"})

    def test_coroutine_that_is_never_awaited_faults(self) -> None:
        self.check_faults({"async def debit(): pass\ndebit()\n0": "debit was never awaited"})

    def test_json_depth_limit_matches_the_other_sdks(self) -> None:
        nested = "store.put_json('k', eval('[' * {0} + ']' * {0}))"
        self.value(nested.format(127))
        self.check_faults({nested.format(128): "more than 127 levels"})

    def test_sqlite_random_function_is_deterministic(self) -> None:
        query = "sqlite3.connect(':memory:').execute('select random()').fetchone()"
        self.assertEqual(self.value(query), self.value(query))

    def test_exception_is_the_cause_of_the_fault_and_has_a_traceback(self) -> None:
        code = "try: {}['a']\nexcept KeyError: 1 / 0\n0"
        self.check_faults({code: r"^ZeroDivisionError at probes.py:\d+: division by zero"})
        self.assertIn("KeyError: 'a'", self.shard.log)
        self.assertRegex("\n".join(self.shard.log), r'File "probes.py", line \d+, in evaluate')
        self.check_faults(
            {
                "sys.exit(3)": "^SystemExit",
                "def f(): f()\nf()": "^RecursionError",
                "bytes(100 << 20)": "MemoryError",
                "raise Err('no result type')\n0": "^Err.*no result type",
                "raise ValueError('\\ud800')\n0": "^ValueError.*ud800",
                "for n in range(70): print(n)\n1 / 0": "^ZeroDivisionError",
            }
        )

    def test_result_of_another_type_faults_with_its_path(self) -> None:
        self.check_faults(
            {
                "300": "result of return_u8 is 300; the range is 0 to 255",
                "-2": "result of return_u8 is -2",
                "'seven'": "result of return_u8 must be int, not str",
                "True": "must be int, not bool",
            },
            "return_u8",
        )
        self.check_faults(
            {
                "Err('returned, not raised')": "result of return_unit must be None, not Err",
                "raise Err(7)\n0": "error of return_unit must be str, not int",
                "raise Err('\\ud800')\n0": "^UnicodeEncodeError",
            },
            "return_unit",
        )
        order = "wit_world.Order(1, 'ab', *[None] * 10)"
        self.check_faults({order: "return_order.from_ must be one character"}, "return_order")
        order = "wit_world.Order(1, 'a', 2**53 + 1, *[None] * 9)"
        self.check_faults({order: "unit_price is 9007199254740993"}, "return_order")

    def test_error_propagates_through_a_context_manager_and_may_be_a_subclass(self) -> None:
        for code in ["with managed(): raise Err('no')", "class No(Err): pass\nraise No('no')"]:
            with self.assertRaises(Err) as refused:
                self.shard.call("return_unit", code + "\n0")
            self.assertEqual(refused.exception.value, "no")
